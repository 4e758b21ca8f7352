/** The subcommands with a bucket and a key. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { after, before, beforeEach, describe, it } from 'node:test'
import { noKeys } from '../../src/backup/objects/keys.ts'
import { openStorage } from '../../src/backup/objects/storage.ts'
import { type Client, connect } from '../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../src/testing.ts'
import { fetchStatus } from '../../src/tools/cli/core/calls.ts'
import { runCli } from '../../src/tools/cli/core/cli.ts'
import { Nodes } from '../../src/tools/cli/core/connection.ts'
import { Interrupted } from '../../src/tools/cli/core/shell.ts'
import { eventually } from '../support/cluster-harness.ts'
import { temporaryDirectory } from '../support/cluster-node.ts'
import { ignoringConditions, passing, S3Proxy, s3Error } from '../support/s3-proxy.ts'
import { bucket, missingS3, S3Server, s3Env, useEnv } from '../support/s3-server.ts'
import { fakeShell } from '../tools/cli/fake-cluster.ts'
import { contentOf, run, start, subcommands } from './archive/cli.ts'
import { put } from './objects/contract.ts'

const sigint = 2
const at = (name: string) => `s3://${bucket}/${name}`
const [oldSecret, newSecret] = [randomBytes(32).toString('hex'), randomBytes(32).toString('hex')]

function keyFlags(...lines: string[]): string[] {
  const path = join(temporaryDirectory(), 'backup.key')
  writeFileSync(path, lines.join('\n'))
  return ['--backup-key-file', path]
}

async function archivesOf({ addresses }: Cluster) {
  const nodes = new Nodes(addresses, 30_000, new AbortController().signal, null)
  return (await fetchStatus(nodes).finally(() => nodes.close())).archives
}

describe('the subcommands with a bucket and a key', { skip: missingS3('minio') }, () => {
  const server = S3Server.shared('minio')
  const proxy = new S3Proxy()
  let cluster: Cluster
  let client: Client
  let key: string[]
  let content: string[]
  const backUp = (name: string, ...flags: string[]) =>
    run(cluster, 'backup', at(name), '--full-speed', ...flags)
  const fails = async (pattern: RegExp, ...args: string[]) => {
    const { status, stdout, stderr } = await start(cluster, ...args).ended
    assert.match(stdout + stderr, pattern)
    assert.notEqual(status, 0)
  }

  before(async () => {
    useEnv(s3Env((await proxy.start(server.endpoint)).endpoint))
    key = keyFlags(oldSecret)
    cluster = await startCluster({ nodes: 1, shardCount: 4, settings: { message_timeout: '30s' } })
    client = await connect({ addresses: cluster.addresses, timeout: 60_000 })
    for (let i = 0; i < 20; i++) await client.set(`key:${i}`, randomBytes(100).toString('base64'))
    await client.streams.create('orders', { partitions: 2 })
    await client.produce('orders', { value: 'the first order' })
    content = await contentOf(cluster)
  })
  after(async () => {
    await client?.close()
    await cluster?.stop()
    proxy.stop()
  })
  beforeEach(() => {
    proxy.rule = passing
  })

  for (const format of ['physical', 'jsonl'])
    it(`back up in the ${format} format, verify and restore, and send no plaintext`, async () => {
      const uploads: Buffer[] = []
      proxy.rule = ({ operation, body }, forward) => {
        if (operation === 'PutObject') uploads.push(body)
        return forward()
      }
      await backUp(format, '--format', format, ...key)
      assert.ok(uploads.length > 4)
      assert.ok(
        uploads.every(body => body.toString('latin1', 0, 7) === 'RHCRYPT' && !body.includes('orders')),
      )
      assert.match(await run(null, 'backup', 'verify', at(format), ...key), /verified: 20 keys/)
      await client.run('FLUSHALL')
      await client.streams.delete('orders')
      await run(cluster, 'restore', at(format), ...key)
      assert.deepEqual(await contentOf(cluster), content)
    })

  it('restore without any space in TMPDIR, and check the space of JSON lines before they hold clients', async t => {
    const before = tmpdir()
    const undo = () => void Object.assign(process.env, { TMPDIR: before })
    t.after(undo)
    await client.run('FLUSHALL')
    // This file system has no free space, and accepts no files.
    process.env.TMPDIR = '/proc'
    await fails(/no space to prepare the restore, which needs/, 'restore', at('jsonl'), '--overwrite', ...key)
    assert.equal(await client.get('key:0'), null)
    await run(cluster, 'restore', at('physical'), '--overwrite', ...key)
    undo()
    assert.deepEqual(await contentOf(cluster), content)
  })

  it('resume a backup that the storage has interrupted', async () => {
    const shards: string[] = []
    let isFailing = true
    proxy.rule = async ({ operation, url }, forward) => {
      if (operation !== 'PutObject') return await forward()
      if (isFailing && url.pathname.endsWith('manifest.json')) return s3Error(403, 'AccessDenied')
      if (url.pathname.endsWith('.blocks')) shards.push(url.pathname)
      return await forward()
    }
    await fails(
      /cannot write manifest.json: 403 AccessDenied/,
      'backup',
      at('resumed'),
      '--full-speed',
      ...key,
    )
    await fails(/interrupted with 4 of 4 shards/, 'restore', at('resumed'), ...key)
    isFailing = false
    await backUp('resumed', ...key)
    assert.equal(shards.length, 4)
    assert.deepEqual(await contentOf(null, '--from', at('resumed'), ...key), content)
  })

  it('rotate the key, even with --since', async () => {
    const [both, onlyNew] = [keyFlags(newSecret, oldSecret), keyFlags(newSecret)]
    await backUp('before', ...key)
    await backUp('after', '--since', at('before'), ...both)
    assert.deepEqual(await contentOf(null, '--from', at('before'), ...both), content)
    assert.deepEqual(await contentOf(null, '--from', at('after'), ...onlyNew), content)
    await fails(/encrypted with the key \w+, but the key file has only/, 'restore', at('before'), ...onlyNew)
    await fails(/pass --backup-key-file/, 'restore', at('before'))
  })

  it('restore nothing if an object is altered, truncated, swapped or missing, or cannot be read', async () => {
    await backUp('damaged', ...key)
    const { store } = await openStorage(at('damaged'), { keys: noKeys })
    const stored = async (name: string) => (await store.read(name, 0, 2 ** 20))!.bytes
    const [name, other] = ['shard-0003.blocks', await stored('shard-0002.blocks')]
    const intact = await stored(name)
    const restore = ['restore', at('damaged'), '--overwrite', ...key]
    await client.run('FLUSHALL')
    for (const damaged of [
      Buffer.from(intact).fill(~intact[60]!, 60, 61),
      intact.subarray(0, -1),
      other,
      null,
    ]) {
      await store.remove([name])
      if (damaged !== null) await put(store, name, damaged)
      const error = /damaged\/shard-0003.blocks.*(altered, truncated, or swapped|it is missing)/
      await fails(error, 'backup', 'verify', at('damaged'), ...key)
      await fails(error, ...restore)
    }
    await put(store, name, intact)
    proxy.rule = ({ url }, forward) =>
      url.pathname.endsWith(name) ? s3Error(403, 'AccessDenied') : forward()
    await fails(/cannot read shard-0003.blocks: 403/, ...restore)
    assert.equal(await client.run('DBSIZE'), 0)

    let count = 0
    proxy.rule = async (_, forward) =>
      [s3Error(503, 'SlowDown'), { ...(await forward()), halfway: 'drop' as const }][count++ % 4] ?? forward()
    await run(cluster, ...restore)
    assert.deepEqual(await contentOf(cluster), content)
  })

  it('encrypt a backup in a pipe', async () => {
    const writing = start(cluster, 'backup', '-', '--full-speed', ...key)
    assert.equal((await writing.ended).status, 0)
    const archive = writing.shell.stdout.bytes()
    assert.ok(!archive.includes('orders'))
    const restore = async (...flags: string[]) => {
      const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses.join() }, false, Readable.from([archive]))
      await runCli(['restore', '-', '--overwrite', ...flags], shell, subcommands)
      return shell.stderr.text()
    }
    await client.run('FLUSHALL')
    assert.match(await restore(), /-\/manifest.json.*pass --backup-key-file/)
    await restore(...key)
    assert.deepEqual(await contentOf(cluster), content)
  })

  it('follow a cluster', async () => {
    const following = start(cluster, 'backup', at('followed'), '--follow', ...key)
    const { archiveId } = await eventually('the archive has a backup', 60_000, async () =>
      (await archivesOf(cluster)).find(({ state }) => state === 'covered'),
    )
    await client.set('key:0', 'after the backup')
    following.shell.controller.abort(new Interrupted(sigint))
    const { status, stderr } = await following.ended
    assert.equal(status, 0, stderr)
    const restored = await contentOf(null, '--from', at('followed'), '--at', 'latest', ...key)
    assert.deepEqual(restored, await contentOf(cluster))
    await run(null, 'backup', 'verify', at('followed'), ...key)
    await run(cluster, 'backup', 'unfollow', archiveId)
  })

  it('reject a store that ignores If-None-Match, and so does a node', async t => {
    proxy.rule = ignoringConditions
    await fails(/ignores "If-None-Match/, 'backup', at('careless'))
    await fails(/ignores "If-None-Match/, 'backup', at('careless'), '--follow')
    assert.deepEqual(await archivesOf(cluster), [])

    const settings = { backup_dir: at('careless'), backup_continuous: 'true' }
    const other = await startCluster({ nodes: 1, shardCount: 1, settings })
    t.after(() => other.stop())
    await eventually('the status has the reason', 60_000, async () => {
      const { stdout, stderr } = await start(other, 'status').ended
      assert.match(stdout + stderr, /ignores "If-None-Match/)
      return true
    })
  })
})
