/**
 * Malformed requests (RFC 9113, section 8.1.1): the call ends with PROTOCOL_ERROR, and other calls continue.
 * conformance.test.ts has more cases.
 */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import {
  block,
  Caller,
  callFrame,
  dataFrame,
  endHeaders,
  endStream,
  frame,
  resetFrame,
  types,
} from './caller.ts'

const whole = [':method', 'POST', ':scheme', 'http', ':path', '/', ':authority', 'a']
const without = (name: string) => {
  const at = whole.indexOf(name)
  return [...whole.slice(0, at), ...whole.slice(at + 2)]
}

const malformed: Record<string, readonly string[]> = {
  'a name with a space': [...whole, 'x name', 'v'],
  'a name with a colon': [...whole, 'x:name', 'v'],
  'a name that is not ASCII': [...whole, 'x-é', 'v'],
  'a name that is empty': [...whole, '', 'v'],
  'a value with a line’s end': [...whole, 'x', 'a\r\nb: c'],
  'a value with a zero byte': [...whole, 'x', 'a\0'],
  'a value that ends in a space': [...whole, 'x', 'a '],
  'two paths': [...whole, ':path', '/'],
  'two authorities': [...whole, ':authority', 'a'],
  'keep-alive': [...whole, 'keep-alive', '5'],
  'proxy-connection': [...whole, 'proxy-connection', 'close'],
  'transfer-encoding': [...whole, 'transfer-encoding', 'chunked'],
  upgrade: [...whole, 'upgrade', 'h2c'],
  'a content-length that is no number': [...whole, 'content-length', '-1'],
  'two content-lengths': [...whole, 'content-length', '1', 'content-length', '2'],
  'a tunnel with a path': [':method', 'CONNECT', ...without(':method')],
}

describe('a request', () => {
  for (const [description, list] of Object.entries(malformed))
    it(`with ${description} is malformed`, async () => {
      const caller = await Caller.greeted()
      const received = await caller.exchange(
        callFrame(1),
        frame(types.headers, endHeaders, 3, block(...list)),
        // This frame was still in transit.
        dataFrame(3, 'x', endStream),
        callFrame(5),
      )
      assert.deepEqual(received, ['reset 3 1'])
      assert.deepEqual(
        caller.served.map(({ closings }) => closings),
        [[], []],
      )
    })

  it('may have the headers that gRPC clients and proxies send', async () => {
    const more = [
      'te',
      'trailers',
      'content-type',
      'application/grpc',
      'user-agent',
      'grpc-go/1.60.0',
      'x-bin',
      'AA==',
    ]
    const caller = await Caller.greeted()
    assert.deepEqual(
      await caller.exchange(frame(types.headers, endHeaders, 1, block(...whole, ...more, 'x', ''))),
      [],
    )
    assert.equal(caller.served.length, 1)
  })

  it('must match its content-length', async () => {
    const start = (id: number, flags = 0) =>
      frame(types.headers, endHeaders | flags, id, block(...whole, 'content-length', '3'))
    const trailers = (id: number) => frame(types.headers, endHeaders | endStream, id, block('x', 'y'))
    const caller = await Caller.greeted()
    assert.deepEqual(await caller.exchange(start(1), dataFrame(1, 'a'), dataFrame(1, 'bc', endStream)), [])
    assert.equal(caller.served[0]!.completed, 1)
    assert.deepEqual(await caller.exchange(start(3, endStream)), ['reset 3 1'])
    assert.deepEqual(await caller.exchange(start(5), dataFrame(5, 'ab', endStream)), ['reset 5 1'])
    assert.deepEqual(await caller.exchange(start(7), dataFrame(7, 'ab'), dataFrame(7, 'cd', endStream)), [
      'reset 7 1',
    ])
    assert.deepEqual(await caller.exchange(start(9), dataFrame(9, 'ab'), trailers(9)), ['reset 9 1'])
    assert.deepEqual(
      caller.served.slice(1).map(({ completed, closings }) => [completed, closings]),
      [5, 7, 9].map(() => [0, [true]]),
    )
    assert.deepEqual(await caller.exchange(resetFrame(1)), [])
  })

  it('has no pseudo-headers in its trailers', async () => {
    const caller = await Caller.greeted()
    const trailers = frame(types.headers, endHeaders | endStream, 1, block(':path', '/'))
    assert.deepEqual(await caller.exchange(callFrame(1), trailers), ['reset 1 1'])
    assert.equal(caller.served[0]!.completed, 0)
  })
})
