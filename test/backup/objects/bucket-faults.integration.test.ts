/** The bucket adapter against the failures that the documentation of S3 describes. */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, beforeEach, describe, it } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import { BucketStore } from '../../../src/backup/objects/bucket.ts'
import type { BucketOptions } from '../../../src/backup/objects/bucket-requests.ts'
import { partBytesOf } from '../../../src/backup/objects/bucket-upload.ts'
import { StorageError } from '../../../src/backup/objects/ports.ts'
import { Storage } from '../../../src/backup/objects/storage.ts'
import { freePort, temporaryDirectory } from '../../support/cluster-node.ts'
import {
  ignoringConditions,
  inTurn,
  losingResponse,
  passing,
  type Rule,
  S3Proxy,
  s3Error,
} from '../../support/s3-proxy.ts'
import {
  bucket,
  credentials,
  isolatedEnv,
  missingS3,
  S3Server,
  s3Env,
  useEnv,
} from '../../support/s3-server.ts'
import { get, put } from './contract.ts'

const mib = 2 ** 20
const large = Buffer.alloc(5 * mib + 1, 'large')

it('the parts of an upload are equal for the expected length, and grow only far beyond it', () => {
  const sumOf = (sizes: readonly number[]) => sizes.reduce((sum, bytes) => sum + bytes)
  for (const expectedBytes of [0, 40 * 1024 * mib, 1e11, 5e12]) {
    const sizes = Array.from({ length: 10_000 }, (_, i) => partBytesOf(i + 1, expectedBytes))
    assert.ok(sizes.every(bytes => bytes >= 5 * mib && bytes <= 5 * 1024 * mib))
    assert.ok(
      sumOf(sizes.filter(bytes => bytes === sizes[0])) >= Math.max(40 * 1024 * mib, 1.5 * expectedBytes),
    )
    assert.ok(sumOf(sizes) >= 9e11)
  }
})

describe('a bucket behind a proxy', { skip: missingS3('minio') }, () => {
  const server = S3Server.shared('minio')
  const proxy = new S3Proxy()
  let [count, prefix] = [0, '']
  let store: BucketStore
  const open = (options: BucketOptions = {}, name = bucket) =>
    new BucketStore({ bucket: name, prefix }, { retryMs: 1, ...options })
  const countOf = (operation: string) => proxy.operations.filter(each => each === operation).length
  const failure = (pattern: RegExp) => (error: Error) => {
    assert.ok(error instanceof StorageError, error.stack)
    assert.match(error.message, pattern)
    assert.ok(!error.message.includes(credentials.secretAccessKey))
    return true
  }
  const assertNoUpload = async (name: string) => {
    const s3 = await server.client()
    const { Uploads = [] } = await s3.listMultipartUploads({ Bucket: bucket, Prefix: prefix + name })
    s3.destroy()
    assert.deepEqual(Uploads, [])
  }

  before(() => proxy.start(server.endpoint))
  after(() => proxy.stop())
  beforeEach(() => {
    useEnv(s3Env(proxy.endpoint))
    Object.assign(proxy, { rule: passing, operations: [] })
    prefix = `faults/${count++}/`
    store = open()
  })

  for (const [operation, content] of [
    ['PutObject', Buffer.from('small')],
    ['CompleteMultipartUpload', large],
  ] as const) {
    it(`recognizes its own object after the response to ${operation} is lost, but not an equal one of another writer`, async () => {
      for (const isCreated of [true, false]) {
        proxy.rule = inTurn(operation, losingResponse)
        assert.equal(await put(store, 'a', content), isCreated)
      }
      assert.equal(await get(store, 'a'), content.toString())
      await assertNoUpload('a')
    })

    it(`repeats ${operation} after 409, 500 and 503`, async () => {
      const errors = [s3Error(409, 'ConditionalRequestConflict'), s3Error(500, 'InternalError')]
      proxy.rule = inTurn(operation, ...errors, s3Error(503, 'SlowDown'), 'drop')
      assert.equal(await put(store, 'a', content), true)
      assert.equal(countOf(operation), 5)
      assert.equal(await get(store, 'a'), content.toString())
    })
  }

  it('does not take a 412 for the object of another writer if there is none', async () => {
    proxy.rule = inTurn('PutObject', s3Error(412, 'PreconditionFailed'))
    await assert.rejects(put(store, 'a', 'x'), failure(/412/))
  })

  it('does not take a 200 for a completed upload if it has an error, or no result', async () => {
    const error = s3Error(200, 'InternalError')
    const padded = { status: 200, body: String(error.body).replace('?>', '?>\n   \n') }
    const empty = [{ status: 200 }, { status: 200, body: '<?xml version="1.0" encoding="UTF-8"?>\n  ' }]
    proxy.rule = inTurn('CompleteMultipartUpload', error, padded, ...empty)
    assert.equal(await put(store, 'a', large), true)
    assert.equal(countOf('CompleteMultipartUpload'), 5)
    assert.equal((await store.read('a', 0, 1))?.objectBytes, large.length)
  })

  it('sends the same bytes again for a part that has failed', async () => {
    proxy.rule = inTurn('UploadPart', losingResponse, s3Error(503, 'SlowDown'))
    assert.equal(await put(store, 'a', large), true)
    assert.equal(await get(store, 'a'), large.toString())
  })

  it('leaves no parts of an upload that fails or is cancelled', async () => {
    proxy.rule = inTurn('UploadPart', passing, s3Error(403, 'AccessDenied'))
    await assert.rejects(put(store, 'a', large), failure(/cannot write a: 403 AccessDenied/))
    await assertNoUpload('a')

    const cancel = new AbortController()
    proxy.rule = inTurn('UploadPart', 'stall', () => {
      cancel.abort(new Error('cancelled'))
      return 'stall'
    })
    await assert.rejects(put(open({ signal: cancel.signal }), 'a', large), /cancelled/)
    await assertNoUpload('a')
    assert.equal(countOf('AbortMultipartUpload'), 2)
  })

  for (const operation of ['CreateMultipartUpload', 'UploadPart']) {
    it(`aborts a cancelled upload only after the response to ${operation}`, async () => {
      const cancel = new AbortController()
      let earlyAborts: number | undefined
      const slow: Rule = async (_, forward) => {
        const reply = await forward()
        cancel.abort(new Error('cancelled'))
        await pause(100)
        earlyAborts = countOf('AbortMultipartUpload')
        return reply
      }
      proxy.rule = inTurn(operation, slow, { status: 200 })
      await assert.rejects(put(open({ signal: cancel.signal }), 'a', large), /cancelled/)
      assert.deepEqual([earlyAborts, countOf('AbortMultipartUpload')], [0, 1])
      await assertNoUpload('a')
    })
  }

  it('repeats a read or a listing whose response stalls or is truncated', { timeout: 60_000 }, async () => {
    const content = 'content'.repeat(1_000)
    await put(store, 'a', content)
    const impatient = open({ silenceMsMax: 500 })
    const half =
      (halfway: 'drop' | 'stall'): Rule =>
      async (_, forward) => ({ ...(await forward()), halfway })
    proxy.rule = inTurn('GetObject', 'stall', half('stall'), half('drop'))
    assert.equal(await get(impatient, 'a'), content)
    proxy.rule = inTurn('ListObjectsV2', 'stall', half('stall'), half('drop'))
    assert.equal((await impatient.list('')).objects.length, 1)
  })

  it('never takes a failure for an absent object', async () => {
    await put(store, 'a', 'x')
    const page = '<html><body>not found</body></html>'
    for (const reply of [
      s3Error(503, 'SlowDown'),
      s3Error(403, 'AccessDenied'),
      { status: 404, body: page },
    ]) {
      proxy.rule = () => reply
      await assert.rejects(store.read('a', 0, 1), failure(new RegExp(`cannot read a: ${reply.status}`)))
      await assert.rejects(store.list(''), failure(new RegExp(`cannot list it: ${reply.status}`)))
    }
    proxy.rule = () => ({ status: 200, body: page })
    await assert.rejects(store.list(''), failure(/not a complete listing/))
    await assert.rejects(store.read('a', 5, 1), failure(/other bytes/))
  })

  it('follows short and empty pages of a listing', async () => {
    const object = (name: string) =>
      `<Contents><Key>${prefix}${name}</Key><Size>1</Size><LastModified>2026-01-01T00:00:00Z</LastModified></Contents>`
    const pages = [object('a'), '', object('b')]
    proxy.rule = ({ url }) => {
      const number = Number(url.searchParams.get('continuation-token'))
      const more = `<IsTruncated>${number < 2}</IsTruncated><NextContinuationToken>${number + 1}</NextContinuationToken>`
      return { status: 200, body: `<ListBucketResult>${more}${pages[number]}</ListBucketResult>` }
    }
    assert.deepEqual(await new Storage(store).names(), ['a', 'b'])
  })

  it('deletes objects one by one if a batch has failed for them, or is not supported', async () => {
    const errors = ['a', 'b'].map(
      name => `<Error><Key>${prefix}${name}</Key><Code>InternalError</Code></Error>`,
    )
    const partial = { status: 200, body: `<DeleteResult>${errors.join('')}</DeleteResult>` }
    for (const reply of [
      partial,
      s3Error(200, 'InternalError'),
      s3Error(403, 'AccessDenied'),
      s3Error(501, 'NotImplemented'),
    ]) {
      await Promise.all([put(store, 'a', ''), put(store, 'b', '')])
      proxy.rule = inTurn('DeleteObjects', reply)
      await store.remove(['a', 'b'])
      assert.deepEqual(await new Storage(store).names(), [])
    }
    proxy.rule = ({ operation }) => (operation === 'DeleteObjects' ? partial : s3Error(403, 'AccessDenied'))
    await assert.rejects(open().remove(['a', 'b']), failure(/cannot delete .: 403 AccessDenied/))
  })

  it('rejects a store that ignores If-None-Match', async () => {
    await new Storage(store).probe()
    proxy.rule = ignoringConditions
    await assert.rejects(new Storage(store).probe(), failure(/ignores "If-None-Match: \*"/))
    proxy.rule = inTurn('PutObject', s3Error(501, 'NotImplemented'))
    await assert.rejects(new Storage(store).probe(), failure(/rejects "If-None-Match: \*"/))
    assert.deepEqual(await new Storage(store).names(), [])
  })

  it('reports a missing bucket and wrong or missing credentials without retrying', async () => {
    const env = s3Env(proxy.endpoint)
    for (const [variables, name, pattern, requests] of [
      [env, 'absent', /404 NoSuchBucket/, 3],
      [
        { ...env, AWS_SECRET_ACCESS_KEY: `${credentials.secretAccessKey}!` },
        bucket,
        /SignatureDoesNotMatch/,
        3,
      ],
      [{ ...env, AWS_ACCESS_KEY_ID: 'unknown' }, bucket, /403 InvalidAccessKeyId/, 3],
      [isolatedEnv(proxy.endpoint), bucket, /there are no credentials.*AWS_ACCESS_KEY_ID/, 0],
    ] as const) {
      useEnv(variables)
      proxy.operations = []
      const store = open({}, name)
      await assert.rejects(put(store, 'a', 'x'), failure(pattern))
      await assert.rejects(store.read('a', 0, 1), failure(pattern))
      await assert.rejects(store.list(''), failure(pattern))
      assert.equal(proxy.operations.length, requests)
    }
  })

  it('names an endpoint that it cannot reach', async () => {
    const address = `127.0.0.1:${await freePort()}`
    useEnv(s3Env(`http://${address}`))
    await assert.rejects(store.list(''), failure(new RegExp(`ECONNREFUSED ${address}`)))
  })

  it('takes credentials from a profile', async () => {
    const file = join(temporaryDirectory(), 'credentials')
    const { accessKeyId, secretAccessKey } = credentials
    writeFileSync(
      file,
      `[vault]\naws_access_key_id=${accessKeyId}\naws_secret_access_key=${secretAccessKey}\n`,
    )
    useEnv({ ...isolatedEnv(proxy.endpoint), AWS_SHARED_CREDENTIALS_FILE: file, AWS_PROFILE: 'vault' })
    assert.equal(await put(store, 'a', 'x'), true)
  })

  it('reads the credentials again when the store rejects them', async () => {
    const file = join(temporaryDirectory(), 'credentials')
    const save = (id: string) =>
      writeFileSync(
        file,
        `[default]\naws_access_key_id=${id}\naws_secret_access_key=${credentials.secretAccessKey}\n`,
      )
    useEnv({ ...isolatedEnv(proxy.endpoint), AWS_SHARED_CREDENTIALS_FILE: file })
    for (const rejection of [
      s3Error(403, 'InvalidAccessKeyId'),
      s3Error(400, 'ExpiredToken'),
      { status: 401 },
    ]) {
      save('retired')
      proxy.rule = ({ headers }, forward) => {
        save(credentials.accessKeyId)
        return headers.authorization!.includes('retired') ? rejection : forward()
      }
      const store = open()
      const names = ['a', 'b', 'c'].map(name => name + rejection.status)
      assert.deepEqual(await Promise.all(names.map(name => put(store, name, 'x'))), [true, true, true])
    }
  })

  it('repeats a patient request through an outage, and sends no other part again', async () => {
    const notices: string[] = []
    const outage = Array.from({ length: 9 }, () => s3Error(503, 'SlowDown'))
    proxy.rule = inTurn('CompleteMultipartUpload', ...outage)
    assert.equal(
      await put(
        store.patient(why => notices.push(why)),
        'a',
        large,
      ),
      true,
    )
    assert.equal(countOf('UploadPart'), 2)
    assert.match(notices.join('\n'), /^.*cannot write a: 503 SlowDown: injected$/)
  })

  /** Returns the response of MinIO's STS, with temporary credentials that have only the manual's policy. */
  async function assumeDocumentedRole(): Promise<string> {
    const manual = readFileSync('docs/operations/backup-storage.md', 'utf8')
    const Policy = /```json\n(.*?)```/s.exec(manual)![1]!.replaceAll('acme-backups', bucket)
    const body = String(new URLSearchParams({ Action: 'AssumeRole', Version: '2011-06-15', Policy }))
    const { host, hostname, protocol } = new URL(server.endpoint)
    const request = { method: 'POST', protocol, hostname, path: '/', body }
    const signer = await (await server.client()).config.signer()
    const { headers } = await signer.sign(
      { ...request, headers: { host, 'content-type': 'application/x-www-form-urlencoded' } },
      { signingService: 'sts' },
    )
    return await (await fetch(server.endpoint, { method: 'POST', headers, body })).text()
  }

  it('works with a web identity whose role has only the documented policy', async () => {
    const role = (await assumeDocumentedRole()).replaceAll('AssumeRole', 'AssumeRoleWithWebIdentity')
    const file = join(temporaryDirectory(), 'token')
    writeFileSync(file, 'token-of-the-pod')
    useEnv({
      ...isolatedEnv(proxy.endpoint),
      AWS_WEB_IDENTITY_TOKEN_FILE: file,
      AWS_ROLE_ARN: 'arn:aws:iam::123456789012:role/backups',
    })
    proxy.rule = ({ operation, body }, forward) =>
      operation === 'POST' && body.includes('token-of-the-pod') ? { status: 200, body: role } : forward()
    await assert.rejects(put(store, 'a', 'outside of the prefix'), failure(/403 AccessDenied/))

    prefix = 'prod/'
    const allowed = open()
    await new Storage(allowed).probe()
    assert.deepEqual([await put(allowed, 'a', large), await put(allowed, 'a', large)], [true, false])
    await assertNoUpload('a')
    assert.deepEqual([(await get(allowed, 'a'))?.length, await get(allowed, 'b')], [large.length, null])
    await allowed.remove(['a', 'b'])
    assert.deepEqual(await new Storage(allowed).names(), [])
    // The denied request has asked for new credentials.
    assert.equal(countOf('POST'), 3)
  })
})
