import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http2'
import type { AddressInfo } from 'node:net'
import { resolve } from 'node:path'
import { describe, it } from 'node:test'
import {
  HealthCheckResponse,
  HealthCheckResponse_ServingStatus,
} from '../../src/gen/grpc/health/v1/health.ts'
import { runHealthCheck } from '../lib/health-check.ts'

const { SERVING, NOT_SERVING } = HealthCheckResponse_ServingStatus

describe('the health check of the image', () => {
  it('runs without a shell, so that a timeout kills it', () => {
    const dockerfile = readFileSync(resolve(import.meta.dirname, '../../Dockerfile'), 'utf8')
    assert.match(dockerfile, /^HEALTHCHECK .*\\\n +CMD \["node", "\/app\/dist\/health-check.js"\]$/m)
  })

  it('succeeds only while the node is serving, and ends by itself if the node hangs', async () => {
    let status: HealthCheckResponse['status'] | null = SERVING
    const server = createServer((_, response) => {
      if (status === null) return
      const message = HealthCheckResponse.encode({ status }).finish()
      response.end(Buffer.from([0, 0, 0, 0, message.length, ...message]))
    }).listen(0, '127.0.0.1')
    await once(server, 'listening')
    const check = runHealthCheck.bind(null, `127.0.0.1:${(server.address() as AddressInfo).port}`)
    const results = [await check()]
    status = NOT_SERVING
    results.push(await check())
    status = null
    results.push(await check())
    server.close()
    results.push(await check())
    assert.deepEqual(
      results.map(({ code, out }) => `${code} ${/^\w+/.exec(out)}`),
      ['0 SERVING', '1 NOT_SERVING', '1 UNREACHABLE', '1 UNREACHABLE'],
    )
  })
})
