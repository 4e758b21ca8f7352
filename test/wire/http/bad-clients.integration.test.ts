/** Slow, silent and malformed clients each cost a bounded time and do not affect other clients. */

import assert from 'node:assert/strict'
import { connect } from 'node:net'
import { after, before, describe, it } from 'node:test'
import { systemClock } from '../../../src/base/lib/clock.ts'
import { RejectionReporter } from '../../../src/base/net/rejections.ts'
import { text } from '../../../src/wire/http/exchange.ts'
import { Http1Protocol } from '../../../src/wire/http/http1.ts'
import { HttpService } from '../../../src/wire/http/service.ts'
import { Connections } from '../../../src/wire/shared/connections.ts'
import { Listener } from '../../../src/wire/shared/listener.ts'
import { connectionLimits, type ProtocolOptions } from '../../../src/wire/shared/options.ts'
import { until } from '../grpc/harness.ts'
import { openCredentials } from '../unauthenticated.ts'

const limits = { headersMsMax: 150, requestMsMax: 300, idleMsMax: 200, checkMs: 20 }

describe('the HTTP/1.1 port', () => {
  const rejections = new RejectionReporter(systemClock, () => {})
  const connections = new Connections({ ...connectionLimits, handshakeMsMax: 200 }, systemClock, rejections)
  const listener = new Listener(connections, () => openCredentials(), systemClock, null)
  const options = {
    onUnexpected: (error: unknown) => assert.fail(String(error)),
  } as unknown as ProtocolOptions
  const names = { allowed: [], advertised: () => [] }
  const service = new HttpService(
    [
      {
        method: 'POST',
        path: '/echo',
        summary: '',
        takes: ['text/plain'],
        need: 'anyone',
        serve: async request => text((await request.body(1_000)).toString()),
      },
    ],
    names,
    options,
  )
  const protocol = new Http1Protocol(service, 1_000, limits)
  let port: number
  before(async () => {
    port = await listener.listen('127.0.0.1', 0, [protocol])
  })
  after(() => {
    listener.close()
    protocol.close()
  })

  const open = (first: string, at = port) => {
    const client = { socket: connect(at, '127.0.0.1'), received: '', isClosed: false }
    client.socket.on('data', data => (client.received += data))
    client.socket.on('error', () => {})
    client.socket.on('close', () => (client.isClosed = true))
    client.socket.write(first)
    return client
  }
  const head = 'POST /echo HTTP/1.1\r\nhost: localhost\r\n'
  const whole = `${head}content-length: 2\r\n\r\nhi`

  it('closes a connection whose first request stays incomplete', async () => {
    for (const first of ['P', 'POST /echo', head]) {
      const client = open(first)
      await until('it is closed', () => client.isClosed, 1_500)
    }
  })

  it('closes a connection whose next request stays incomplete, and an idle one', async () => {
    const client = open(whole + head)
    await until('the answer', () => client.received.endsWith('hi'))
    await until('it is closed', () => client.isClosed, 1_500)
    const idle = open(whole)
    await until('it is closed', () => idle.received.endsWith('hi') && idle.isClosed, 1_500)
  })

  it('closes a connection whose body arrives too slowly', async () => {
    const client = open(`${head}content-length: 1000\r\n\r\n`)
    const drip = setInterval(() => client.socket.write('.'), 20)
    await until('it is closed', () => client.isClosed, 2_000)
    clearInterval(drip)
    assert.doesNotMatch(client.received, /200 OK/)
  })

  it('rejects a malformed request and keeps serving other clients', async () => {
    const others = [
      ...['GET / HTTP/1.1\r\n\0\r\n\r\n', 'GET / HTTP/1.1\r\nhost: a\r\nhost : b\r\n\r\n', '\r\n\r\n'],
      ...[
        `${head}content-length: 1\r\ntransfer-encoding: chunked\r\n\r\n0\r\n\r\n`,
        `${head}content-length: -1\r\n\r\n`,
      ],
      ...[`${head}transfer-encoding: chunked\r\n\r\nzz\r\n`, `GET /${'a'.repeat(9_000)}`, '\x16\x03\x01 tls'],
      `GET / HTTP/1.1\r\nx: ${'a'.repeat(70_000)}\r\n\r\n`,
    ].map(each => open(each))
    const good = open(whole)
    await until('the good one is answered', () => good.received.endsWith('hi'), 1_000)
    for (const each of others) {
      await until('it is closed', () => each.isClosed, 1_500)
      assert.doesNotMatch(each.received, /200 OK/)
    }
  })

  it('responds to the next request on an open connection while draining, and announces the close', async () => {
    const last = new Listener(connections, () => openCredentials(), systemClock, null)
    const client = open(whole, await last.listen('127.0.0.1', 0, [protocol]))
    await until('the first answer', () => client.received.endsWith('hi'))
    assert.match(client.received, /connection: keep-alive/i)
    client.received = ''
    const drained = last.drain()
    client.socket.write(whole)
    await drained
    await until('it is closed', () => client.isClosed)
    assert.match(client.received, /200 OK.*connection: close.*hi$/is)
    last.close()
  })

  it('retains nothing from these connections', async () => {
    await until('all are gone', () => connections.stats().connections === 0)
    assert.equal(connections.stats().calls_bytes, 0)
  })
})
