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
const unavailable: RequestListener = (_, response) => response.writeHead(503).end()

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

it('repeats a request after a malformed response, and after any server error but 501', async () => {
  const write = () =>
    open().send('write a', (s3, limit) => s3.putObject({ Bucket: 'backups', Key: 'a', Body: 'x' }, limit))
  const failing =
    (status: number): RequestListener =>
    (_, response) =>
      response.writeHead(status).end(`error code: ${status}`)
  responses.push(...[507, 520, 524].map(failing), request => request.socket.end('garbage\r\n\r\n'))
  await write()
  assert.equal(responses.length, 0)
  responses.push(failing(501))
  await assert.rejects(write(), { reason: 'NotImplemented' })
})

it('reports an unknown host or missing credentials, but waits for them in a running job', async () => {
  for (const [facts, tries] of [
    [{ code: 'ENOTFOUND', syscall: 'getaddrinfo', $metadata: {} }, 8],
    [{ name: 'CredentialsProviderError' }, 1],
  ] as const) {
    let attempts = 0
    const request = async () => {
      if (++attempts <= 2 * tries) throw Object.assign(new Error('injected'), facts)
    }
    await assert.rejects(open().send('read a', request), /injected/)
    assert.equal(attempts, tries)
    await open()
      .patient(() => {})
      .send('read a', request)
    assert.equal(attempts, 2 * tries + 1)
  }
})

it('still retries after an outage in which many requests have failed', async () => {
  const requests = open()
  const write = () =>
    requests.send('write a', (s3, limit) => s3.putObject({ Bucket: 'backups', Key: 'a', Body: 'x' }, limit))
  const failing = 16
  responses.push(...Array.from({ length: 8 * failing }, () => unavailable))
  await Promise.all(Array.from({ length: failing }, () => assert.rejects(write(), /503/)))
  assert.equal(responses.length, 0)
  responses.push(unavailable)
  await write()
})

it('leaves no timer when it is canceled in the pause before a retry', async () => {
  const timers = () => process.getActiveResourcesInfo().filter(kind => kind === 'Timeout').length
  const [before, canceling] = [timers(), new AbortController()]
  responses.push((request, response) => {
    unavailable(request, response)
    setTimeout(() => canceling.abort(new Error('canceled')), 200).unref()
  })
  const requests = new BucketRequests('s3://backups', { retryMs: 20_000, signal: canceling.signal })
  await assert.rejects(
    requests.send('read a', (s3, limit) => s3.headObject({ Bucket: 'backups', Key: 'a' }, limit)),
    { message: 'canceled' },
  )
  assert.ok(timers() <= before)
})
