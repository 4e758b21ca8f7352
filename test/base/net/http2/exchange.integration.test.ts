/** Calls from node:http2's client, a more complete implementation than the manual test client. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import {
  type ClientHttp2Session,
  type ClientHttp2Stream,
  connect,
  type IncomingHttpHeaders,
  type Settings,
} from 'node:http2'
import { type AddressInfo, createServer, type Server } from 'node:net'
import { afterEach, beforeEach, describe, it } from 'node:test'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { encodeHeaders } from '../../../../src/base/net/http2/hpack.ts'
import { until } from '../../../wire/grpc/harness.ts'
import { codes, connectionOf, okBlock, Served, turn } from './caller.ts'

const receiveWindowBytes = 128 * 1024
const mebibyte = 1024 * 1024
const bodyOf = (bytes: number, seed: number) => {
  const body = Buffer.allocUnsafe(bytes)
  for (let i = 0, x = seed | 1; i < bytes; i++) {
    x = Math.imul(x, 1_103_515_245) + 12_345
    body[i] = x >>> 16
  }
  return body
}

/** Echoes the request and reports its length in the trailers. */
class Echo extends Served {
  private sent = 0

  override data(bytes: Buffer): void {
    if (this.sent === 0) this.stream.respond(okBlock)
    this.sent += bytes.byteLength
    this.stream.write(bytes)
  }

  override complete(): void {
    super.complete()
    this.stream.respond(okBlock)
    this.stream.finish(encodeHeaders(['x-bytes', `${this.sent}`]))
  }
}

interface Response {
  readonly status: number
  readonly body: Buffer
  readonly trailers: IncomingHttpHeaders
  readonly code: number
}

function responseOf(stream: ClientHttp2Stream): Promise<Response> {
  return new Promise(resolve => {
    const chunks: Buffer[] = []
    let status = 0
    let trailers: IncomingHttpHeaders = {}
    stream.on('response', headers => (status = Number(headers[':status'])))
    stream.on('trailers', headers => (trailers = headers))
    stream.on('data', chunk => chunks.push(chunk))
    stream.on('error', () => {})
    stream.on('close', () =>
      resolve({ status, body: Buffer.concat(chunks), trailers, code: stream.rstCode ?? 0 }),
    )
  })
}

describe('calls', { timeout: 30_000 }, () => {
  let server: Server
  let served: Served[]
  let serve: new (...of: ConstructorParameters<typeof Served>) => Served
  let clients: ClientHttp2Session[]

  beforeEach(async () => {
    served = []
    clients = []
    serve = Echo
    server = createServer(socket => {
      connectionOf(socket, {
        receiveWindowBytes,
        streamsMax: 300,
        onCall: call => served.push(call),
        create: (stream, headers) => new serve(stream, headers),
      })
    })
    server.listen(0, '127.0.0.1')
    await once(server, 'listening')
  })
  afterEach(() => {
    for (const client of clients) client.destroy()
    server.close()
  })

  const client = (settings: Settings = {}) => {
    const { port } = server.address() as AddressInfo
    const session = connect(`http://127.0.0.1:${port}`, { settings, maxSessionMemory: 200 })
    session.on('error', () => {})
    clients.push(session)
    return session
  }
  const post = (session: ClientHttp2Session) => session.request({ ':method': 'POST', ':path': '/' })
  const echoed = async (session: ClientHttp2Session, body: Buffer) => {
    const stream = post(session)
    const response = responseOf(stream)
    stream.end(body)
    const { status, body: back, trailers, code } = await response
    assert.deepEqual([status, code, trailers['x-bytes']], [200, 0, `${body.byteLength}`])
    assert.ok(back.equals(body))
  }

  it('carry 5 MiB both ways at once, on one connection', async () => {
    const session = client()
    await Promise.all([0, 1].map(i => echoed(session, bodyOf(5 * mebibyte, i))))
    assert.deepEqual(
      served.map(each => each.closings),
      [[false], [false]],
    )
  })

  it('obey windows of one byte and of a hundred', async () => {
    await echoed(client({ initialWindowSize: 1 }), bodyOf(1_500, 1))
    await echoed(client({ initialWindowSize: 100 }), bodyOf(50_000, 1))
  })

  it('obey windows that shrink and grow in flight', async () => {
    const session = client({ initialWindowSize: 1_000_000 })
    let isOver = false
    const calls = Promise.all([0, 1, 2].map(i => echoed(session, bodyOf(2 * mebibyte, i)))).finally(
      () => (isOver = true),
    )
    const sizes = [0, 70_000, 1, 2_000_000, 100, 1_000_000, 16_384]
    for (let i = 0; !isOver; i++)
      await Promise.race([
        new Promise<void>(resolve =>
          session.settings({ initialWindowSize: sizes[i % sizes.length]! }, () => resolve()),
        ),
        calls,
      ])
    await calls
  })

  it('are reset by either side without affecting other calls', async () => {
    const session = client()
    // node:http2 ends the stream before it resets it.
    serve = class extends Echo {
      override complete(): void {}
    }
    const [one, other] = [post(session), post(session)]
    one.write('x')
    await once(one, 'data')
    one.close(codes.cancel)
    await until('it is closed', () => served[0]!.closings.length === 1)
    other.write('x')
    await once(other, 'data')
    served[1]!.stream.reset(codes.internal)
    assert.equal((await responseOf(other)).code, codes.internal)
    assert.deepEqual(
      served.map(each => each.closings),
      [[true], [true]],
    )
    serve = Echo
    await echoed(session, bodyOf(1_000_000, 1))
  })

  it('arrive byte for byte: 400 of any size, 200 at a time, some of them canceled', async () => {
    const random = new Prng(9113)
    const session = client({ initialWindowSize: 20_000 })
    let left = 400
    const worker = async () => {
      while (left-- > 0) {
        const body = bodyOf(random.below(2 ** random.below(17)), left)
        if (random.below(10) > 0) {
          await echoed(session, body)
          continue
        }
        const stream = post(session)
        const response = responseOf(stream)
        stream.write(body)
        if (random.below(2) === 0) await turn()
        stream.close(codes.cancel)
        await response
      }
    }
    await Promise.all(Array.from({ length: 200 }, worker))
    await until('all are over here', () => served.every(each => each.closings.length === 1))
  })
})
