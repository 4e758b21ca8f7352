import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { resolve } from 'node:path'
import { describe, it } from 'node:test'
import { runHealthCheck } from '../support/health-check.ts'

describe('the health check of the image', () => {
  it('runs without a shell, so that a timeout kills it', () => {
    const dockerfile = readFileSync(resolve(import.meta.dirname, '../../Dockerfile'), 'utf8')
    assert.match(dockerfile, /^HEALTHCHECK .*\\\n +CMD \["node", "\/app\/dist\/health-check.js"\]$/m)
  })

  it('succeeds only while the node is serving, and ends by itself if the node hangs', async () => {
    let status: number | null = 200
    const server = createServer(({ url }, response) => {
      if (status !== null) response.writeHead(status).end(url)
    }).listen(0, '127.0.0.1')
    await once(server, 'listening')
    const check = runHealthCheck.bind(null, `127.0.0.1:${(server.address() as AddressInfo).port}`)
    const results = [await check()]
    status = 503
    results.push(await check())
    status = null
    results.push(await check())
    server.close()
    results.push(await check())
    assert.deepEqual(
      results.map(({ code, out }) => `${code} ${out.split(':')[0]}`),
      ['0 /readyz?quorum&voters', '1 /readyz?quorum&voters', '1 unreachable', '1 unreachable'],
    )
  })
})
