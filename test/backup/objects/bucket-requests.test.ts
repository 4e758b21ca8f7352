import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type RequestListener } from 'node:http'
import type { AddressInfo } from 'node:net'
import { after, before, it } from 'node:test'
import { BucketRequests } from '../../../src/backup/objects/bucket-requests.ts'
import { s3Error } from '../../support/s3-proxy.ts'
import { s3Env, useEnv } from '../../support/s3-server.ts'

const responses: RequestListener[] = []
const server = createServer((request, response) =>
  request.resume().on('end', () => (responses.shift() ?? (() => response.end()))(request, response)),
)
const open = () => new BucketRequests('s3://backups', { retryMs: 1 })

before(async () => {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  useEnv(s3Env(`http://127.0.0.1:${(server.address() as AddressInfo).port}`))
})
after(() => server.close().closeAllConnections())

it('repeats an upload that arrived incomplete, or whose error response did', async () => {
  const { status, body } = s3Error(400, 'IncompleteBody')
  responses.push(
    (_, response) => response.writeHead(status).end(body),
    (_, response) => response.writeHead(status).write('<Error><Co', () => response.destroy()),
  )
  await open().send('write a', (s3, limit) => s3.putObject({ Bucket: 'backups', Key: 'a', Body: 'x' }, limit))
  assert.equal(responses.length, 0)
})

it('reports an unknown host or missing credentials, but waits for them in a running job', async () => {
  for (const facts of [
    { code: 'ENOTFOUND', $metadata: { attempts: 8 } },
    { name: 'CredentialsProviderError' },
  ]) {
    let attempts = 0
    const request = async () => {
      if (++attempts < 3) throw Object.assign(new Error('injected'), facts)
    }
    await assert.rejects(open().send('read a', request), /injected/)
    assert.equal(attempts, 1)
    await open()
      .patient(() => {})
      .send('read a', request)
    assert.equal(attempts, 3)
  }
})
