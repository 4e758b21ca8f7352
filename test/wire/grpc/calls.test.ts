import assert from 'node:assert/strict'
import { type ClientHttp2Session, connect, type OutgoingHttpHeaders } from 'node:http2'
import { after, before, describe, it } from 'node:test'
import { deflateSync, gzipSync } from 'node:zlib'
import { status } from '@grpc/grpc-js'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { AtomicRequest, CommandRequest, CommandResponse } from '../../../src/base/gen/clusterpb/cluster.ts'
import { encodeMessage } from '../../../src/base/net/grpc/proto-io.ts'
import { grpcLimits } from '../../../src/wire/grpc/limits.ts'
import { assertTimely } from '../../support/elapsed.ts'
import { nothing, value } from './fake-service.ts'
import { type Harness, startServer, until } from './harness.ts'

interface CallResponse {
  readonly http: number
  readonly status: number
  readonly message: string
  readonly body: Buffer
  readonly fields: Readonly<Record<string, unknown>>
}

const request = Buffer.from(
  CommandRequest.encode(CommandRequest.create({ command: 'GET', key: 'k' })).finish(),
)

function framed(message: Buffer, flag = 0): Buffer {
  const prefix = Buffer.alloc(5)
  prefix[0] = flag
  prefix.writeUInt32BE(message.byteLength, 1)
  return Buffer.concat([prefix, message])
}

describe('a unary call over bare HTTP/2', () => {
  let h: Harness
  let session: ClientHttp2Session
  before(async () => {
    h = await startServer()
    session = connect(`http://${h.address}`)
  })
  after(async () => {
    session.destroy()
    await h.close()
  })

  /** Sends the parts one by one and ends the request. */
  const call = (parts: readonly Buffer[], more: OutgoingHttpHeaders = {}): Promise<CallResponse> =>
    new Promise((resolve, reject) => {
      const stream = session.request({
        ':method': 'POST',
        ':path': '/clusterpb.ClusterNode/RunCommand',
        'content-type': 'application/grpc',
        te: 'trailers',
        ...more,
      })
      const chunks: Buffer[] = []
      let seen: Record<string, unknown> = {}
      stream.on('response', headers => (seen = { ...headers }))
      stream.on('trailers', trailers => (seen = { ...seen, ...trailers }))
      stream.on('data', chunk => chunks.push(chunk))
      stream.on('error', reject)
      stream.on('end', () =>
        resolve({
          http: Number(seen[':status']),
          status: Number(seen['grpc-status']),
          message: decodeURIComponent(String(seen['grpc-message'])),
          body: Buffer.concat(chunks),
          fields: seen,
        }),
      )
      const send = (i: number) => {
        if (i < parts.length) stream.write(parts[i], () => setImmediate(send, i + 1))
        else stream.end()
      }
      send(0)
    })

  const responded = ({ http, status, body }: CallResponse) => {
    assert.deepEqual([http, status, body[0], body.readUInt32BE(1)], [200, 0, 0, body.byteLength - 5])
    return CommandResponse.decode(body.subarray(5))
  }

  it('returns a message and status 0, however the request is fragmented', async () => {
    h.service.onExecute = async () => value('v')
    const whole = framed(request)
    for (const parts of [
      [whole],
      [whole.subarray(0, 3), whole.subarray(3)],
      [...whole].map(each => Buffer.from([each])),
    ]) {
      const { response } = responded(await call(parts))
      assert.equal(response?.$case === 'value' && Buffer.from(response.value).toString(), 'v')
    }
  })

  it('fails with the percent-encoded text of the error', async () => {
    h.service.onExecute = () =>
      Promise.reject(new RoundhouseError('UNREACHABLE', { address: 'ñandú:1', why: '100 %' }))
    const output = await call([framed(request)])
    assert.deepEqual([output.http, output.status, output.body.byteLength], [200, status.UNAVAILABLE, 0])
    assert.match(output.message, /ñandú:1.*100 %/)
  })

  it('is rejected with no message, half a message, two messages or trailing bytes', async () => {
    const calls = h.service.calls.length
    const one = framed(request)
    // With an encoding, the call does not take the fast path.
    for (const more of [{}, { 'grpc-encoding': 'gzip' }])
      for (const [parts, code] of [
        [[], status.UNIMPLEMENTED],
        [[one, one], status.UNIMPLEMENTED],
        [[one.subarray(0, 4)], status.INTERNAL],
        [[one.subarray(0, -1)], status.INTERNAL],
      ] as const) {
        const output = await call(parts, more)
        assert.equal(output.status, code)
        assert.match(output.message, /gRPC message/)
      }
    assert.equal((await call([one, Buffer.from([0])])).status, status.UNIMPLEMENTED)
    assert.equal(h.service.calls.length, calls)
  })

  it('may be compressed', async () => {
    h.service.onExecute = async () => nothing
    for (const [encoding, compressed] of [
      ['gzip', gzipSync(request)],
      ['deflate', deflateSync(request)],
    ] as const) {
      responded(await call([framed(compressed, 1)], { 'grpc-encoding': encoding }))
      // A sender may leave individual messages uncompressed.
      responded(await call([framed(request)], { 'grpc-encoding': encoding }))
    }
  })

  it('is rejected if its compressed data is corrupt, too long or in an unknown encoding', async () => {
    const calls = h.service.calls.length
    const bomb = gzipSync(Buffer.alloc(grpcLimits.messageBytesMax + 1))
    for (const [encoding, message, code] of [
      ['gzip', Buffer.from('nonsense'), status.INTERNAL],
      ['gzip', bomb, status.RESOURCE_EXHAUSTED],
      ['identity', gzipSync(request), status.INTERNAL],
      ['zstd', request, status.UNIMPLEMENTED],
    ] as const)
      assert.equal((await call([framed(message, 1)], { 'grpc-encoding': encoding })).status, code, encoding)
    assert.equal(h.service.calls.length, calls)
  })

  it('takes its deadline from grpc-timeout and rejects a malformed one', async () => {
    h.service.onExecute = async () => nothing
    responded(await call([framed(request)], { 'grpc-timeout': '700m' }))
    const { timeoutMs } = h.service.calls.at(-1)!
    assert.ok(timeoutMs > 0 && timeoutMs <= 700, `${timeoutMs}`)
    assertTimely(timeoutMs > 300, `${timeoutMs} ms are left`)
    assert.equal((await call([framed(request)], { 'grpc-timeout': 'soon' })).status, status.INTERNAL)
  })

  it('does not start once its deadline has passed', async () => {
    const calls = h.service.calls.length
    const operation = { operation: { $case: 'command', value: { command: 'INCR', key: 'k' } } } as const
    const atomic = encodeMessage(AtomicRequest, AtomicRequest.fromPartial({ operations: [operation] }))
    for (const timeout of ['0m', '1n', '999u'])
      for (const [method, message, encoding] of [
        ['RunCommand', request, 'identity'],
        ['RunCommand', request, 'gzip'],
        ['StreamCommand', request, 'identity'],
        ['Atomic', atomic, 'identity'],
      ] as const) {
        const { fields, body } = await call([framed(message)], {
          ':path': `/roundhouse.v1.ClusterNode/${method}`,
          'grpc-timeout': timeout,
          'grpc-encoding': encoding,
        })
        // A stream has the error in band, unless its timer is faster.
        const code =
          body.length > 0 ? CommandResponse.decode(body.subarray(5)).code : fields['roundhouse-error']
        assert.equal(code, 'DEADLINE', `${method} within ${timeout}`)
      }
    assert.equal(h.service.calls.length, calls)
  })

  it('ends a blocking command at its deadline, even if the client does not cancel it', async () => {
    h.service.onExecute = ({ signal }) => new Promise(() => void signal)
    const pop = CommandRequest.create({ command: 'BLPOP', key: 'k', textArgs: ['0'] })
    const calls = h.service.calls.length
    const output = await call([framed(encodeMessage(CommandRequest, pop))], { 'grpc-timeout': '200m' })
    assert.deepEqual(
      [output.status, output.fields['roundhouse-outcome']],
      [status.DEADLINE_EXCEEDED, 'unknown'],
    )
    assert.ok(h.service.calls.slice(calls).every(({ signal }) => signal!.aborted))
  })

  it('names the accepted encodings in every response, and pads no binary trailer', async () => {
    h.service.onExecute = async () => nothing
    const outputs = [
      await call([framed(request)]),
      await call([]),
      await call([], { 'grpc-encoding': 'zstd' }),
    ]
    for (const { fields } of outputs) {
      assert.equal(fields['grpc-accept-encoding'], 'identity,deflate,gzip')
      assert.doesNotMatch(String(fields['grpc-status-details-bin']), /=/)
    }
  })

  it('is reset without an error if it ends before its request does', async () => {
    for (const method of ['RunCommand', 'StreamCommand', 'Unknown']) {
      const path = `/roundhouse.v1.ClusterNode/${method}`
      const stream = session.request({ ':method': 'POST', ':path': path, 'content-type': 'application/grpc' })
      stream.resume().write(framed(request, 7))
      await until('the stream is closed', () => stream.closed)
      assert.equal(stream.rstCode, 0)
    }
  })

  it('must be a gRPC request', async () => {
    assert.equal((await call([framed(request)], { 'content-type': 'text/plain' })).http, 415)
  })

  it('aborts its work when its stream is reset', async () => {
    let aborted = false
    h.service.onExecute = ({ signal }) =>
      new Promise(() => signal?.addEventListener('abort', () => (aborted = true)))
    const before = h.service.calls.length
    const stream = session.request({
      ':method': 'POST',
      ':path': '/clusterpb.ClusterNode/RunCommand',
      'content-type': 'application/grpc',
    })
    stream.on('error', () => {})
    stream.end(framed(request))
    await until('it runs', () => h.service.calls.length > before)
    stream.close(8)
    await until('it is aborted', () => aborted)
  })
})
