/** Tests the client against node:http2's server, our server, and a manual server that breaks the rules. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import {
  createServer as createHttp2Server,
  type ServerHttp2Session,
  type ServerHttp2Stream,
} from 'node:http2'
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net'
import type { Duplex } from 'node:stream'
import { afterEach, describe, it } from 'node:test'
import { ClientConnection } from '../../../../src/base/net/http2/client-connection.ts'
import { encodeHeaders, type HeaderList, headerOf } from '../../../../src/base/net/http2/hpack.ts'
import type { ServerConnection } from '../../../../src/base/net/http2/server-connection.ts'
import type { Stream, StreamReceiver } from '../../../../src/base/net/http2/stream.ts'
import { until } from '../../../wire/grpc/harness.ts'
import {
  ack,
  block,
  codes,
  connectionOf,
  dataFrame,
  endBlock,
  endHeaders,
  endStream,
  FakeSocket,
  type Frame,
  frame,
  framesOf,
  okBlock,
  pingFrame,
  preface,
  reported,
  requestOf,
  resetFrame,
  Served,
  settingsFrame,
  turn,
  types,
  uint32,
  windowFrame,
} from './caller.ts'

const receiveWindowBytes = 128 * 1024
const streamsMax = 5

/** A call as its caller sees it. */
class RecordedCall implements StreamReceiver {
  stream!: Stream
  readonly lists: HeaderList[] = []
  readonly chunks: Buffer[] = []
  completed = 0
  flushes = 0
  readonly closings: boolean[] = []

  get body(): Buffer {
    return Buffer.concat(this.chunks)
  }

  get trailer(): string | undefined {
    return headerOf(this.lists.at(-1) ?? [], 'x-bytes')
  }

  headers(list: HeaderList): void {
    this.lists.push(list)
  }

  data(bytes: Buffer): void {
    this.chunks.push(bytes)
  }

  complete(): void {
    this.completed++
  }

  taken(): void {
    this.flushes++
  }

  closed(wasAborted: boolean): void {
    this.closings.push(wasAborted)
  }
}

function create(connection: ClientConnection, path: string): RecordedCall {
  const created = new RecordedCall()
  const stream = connection.request(requestOf(path), created)
  assert.ok(stream !== null)
  created.stream = stream
  return created
}

/** Depending on the path, the servers below echo the request or reset the call at its first byte. */
const echoPath = '/direct/echo'
const resetPath = '/direct/reset'

class DirectEcho extends Served {
  private sent = 0

  override data(bytes: Buffer): void {
    if (headerOf(this.list, ':path') === resetPath) {
      this.stream.reset(codes.internal)
      return
    }
    this.stream.respond(okBlock)
    this.sent += bytes.byteLength
    this.stream.write(bytes)
  }

  override complete(): void {
    this.stream.respond(okBlock)
    this.stream.finish(encodeHeaders(['x-bytes', `${this.sent}`]))
  }
}

function nodeEcho(stream: ServerHttp2Stream, path: string | undefined): void {
  stream.on('error', () => {})
  if (path === resetPath) {
    stream.on('data', () => stream.close(codes.internal))
    return
  }
  let bytes = 0
  stream.respond({ ':status': 200 }, { waitForTrailers: true })
  stream.on('wantTrailers', () => stream.sendTrailers({ 'x-bytes': `${bytes}` }))
  stream.on('data', chunk => {
    bytes += chunk.length
    if (!stream.write(chunk)) stream.pause()
  })
  stream.on('drain', () => stream.resume())
  stream.on('end', () => stream.end())
}

interface Callee {
  readonly server: Server
  /** Drains the latest connection. */
  readonly drain: () => void
  readonly destroy: (code: number) => void
}

const callees: Record<string, () => Callee> = {
  'node:http2’s server': () => {
    let session!: ServerHttp2Session
    const server = createHttp2Server({ settings: { maxConcurrentStreams: streamsMax } })
    server.on('session', each => {
      session = each
    })
    server.on('sessionError', () => {})
    server.on('stream', (stream, headers) => nodeEcho(stream, headers[':path']))
    return {
      server: server as unknown as Server,
      drain: () => session.close(),
      destroy: code => session.goaway(code),
    }
  },
  'our server': () => {
    let connection!: ServerConnection
    const server = createServer(socket => {
      connection = connectionOf(socket, {
        receiveWindowBytes,
        streamsMax,
        create: (stream, headers) => new DirectEcho(stream, headers),
      })
    })
    return { server, drain: () => connection.drain(), destroy: code => connection.destroy(code) }
  },
}

const bodyOf = (bytes: number, seed: number) =>
  Buffer.from(Uint32Array.from({ length: bytes / 4 }, (_, i) => Math.imul(i + seed, 2_654_435_761)).buffer)

for (const [name, calleeOf] of Object.entries(callees))
  describe(`a client of ${name}`, { timeout: 30_000 }, () => {
    let callee: Callee
    let socket: Socket
    let closings: (string | null)[]
    const dial = async () => {
      callee = calleeOf()
      callee.server.listen(0, '127.0.0.1')
      await once(callee.server, 'listening')
      socket = connect((callee.server.address() as AddressInfo).port, '127.0.0.1')
      await once(socket, 'connect')
      const closed: (string | null)[] = []
      closings = closed
      let settings = 0
      const connection = new ClientConnection(socket, {
        receiveWindowBytes,
        onSettings: () => settings++,
        onClosed: reason => closed.push(reason),
      })
      await until('it has shown itself', () => settings === 1)
      return connection
    }
    afterEach(() => {
      socket.destroy()
      callee.server.close()
    })

    it('gets the response when its request ends, headers first and trailers last', async () => {
      const connection = await dial()
      const call = create(connection, echoPath)
      call.stream.write(Buffer.from('one '))
      await until('a part comes back', () => call.body.byteLength === 4)
      assert.deepEqual(
        [call.lists.length, headerOf(call.lists[0]!, ':status'), call.completed],
        [1, '200', 0],
      )
      call.stream.write(Buffer.from('and two'))
      call.stream.finish(null)
      await until('it is over', () => call.closings.length > 0)
      assert.deepEqual([call.body.toString(), call.trailer, call.lists.length], ['one and two', '11', 2])
      assert.deepEqual([call.completed, call.flushes, call.closings], [1, 1, [false]])
      assert.deepEqual([connection.openStreams, connection.availableStreams], [0, streamsMax])
    })

    it('sends and receives 5 MiB on two concurrent calls', async () => {
      const connection = await dial()
      const bodies = [bodyOf(5 * 1024 * 1024, 1), bodyOf(5 * 1024 * 1024, 2)]
      const calls = bodies.map(body => {
        const call = create(connection, echoPath)
        call.stream.write(body)
        call.stream.finish(null)
        return call
      })
      await until('both are over', () => calls.every(each => each.closings.length === 1), 20_000)
      for (const [i, call] of calls.entries()) {
        assert.ok(call.body.equals(bodies[i]!))
        assert.deepEqual([call.trailer, call.closings], [`${bodies[i]!.byteLength}`, [false]])
      }
    })

    it('keeps calls open indefinitely and reports when each part has been sent', async () => {
      const connection = await dial()
      const calls = [create(connection, echoPath), create(connection, echoPath)]
      let left = 0
      for (let i = 0; i < 50; i++) {
        for (const call of calls) call.stream.write(Buffer.from(`part ${i};`), () => left++)
        await until('it is back', () => calls.every(each => each.body.toString().endsWith(`part ${i};`)))
      }
      assert.equal(left, 100)
      assert.deepEqual(
        calls.map(each => [each.completed, each.closings.length]),
        [
          [0, 0],
          [0, 0],
        ],
      )
      for (const call of calls) call.stream.finish(null)
      await until('both are over', () => calls.every(each => each.closings.length === 1))
      assert.deepEqual(closings, [])
    })

    it('starts no more calls than the stream limit allows', async () => {
      const connection = await dial()
      assert.equal(connection.availableStreams, streamsMax)
      const calls = Array.from({ length: streamsMax }, () => create(connection, echoPath))
      assert.equal(connection.availableStreams, 0)
      assert.equal(connection.request(requestOf(echoPath), new RecordedCall()), null)
      calls[0]!.stream.finish(null)
      await until('there is room', () => connection.availableStreams === 1)
      calls[1]!.stream.reset(codes.cancel)
      assert.deepEqual([connection.availableStreams, calls[1]!.closings], [2, [true]])
      // The server of Node.js 26 still counts a reset stream if the next one arrives in the same read.
      calls[2]!.stream.write(Buffer.from('x'))
      await until('the server has read the reset', () => calls[2]!.body.byteLength === 1)
      const more = [create(connection, echoPath), create(connection, echoPath)]
      for (const call of more) call.stream.finish(null)
      await until('they are answered', () => more.every(each => each.closings.length === 1))
      assert.deepEqual(
        more.map(each => each.closings),
        [[false], [false]],
      )
    })

    it('is notified of a call that the server resets, and continues the others', async () => {
      const connection = await dial()
      const other = create(connection, echoPath)
      const call = create(connection, resetPath)
      call.stream.write(Buffer.from('x'))
      await until('it is over', () => call.closings.length > 0)
      assert.deepEqual([call.closings, call.completed], [[true], 0])
      other.stream.write(Buffer.from('y'))
      other.stream.finish(null)
      await until('the other is answered', () => other.closings.length > 0)
      assert.deepEqual([other.body.toString(), other.closings, closings], ['y', [false], []])
    })

    it('finishes its open calls after a graceful GOAWAY and starts no new ones', async () => {
      const connection = await dial()
      const call = create(connection, echoPath)
      call.stream.write(Buffer.from('x'))
      await until('it is begun', () => call.body.byteLength === 1)
      callee.drain()
      await until('it knows', () => connection.availableStreams === 0)
      assert.equal(connection.request(requestOf(echoPath), new RecordedCall()), null)
      call.stream.write(Buffer.from('y'))
      call.stream.finish(null)
      await until('the connection is over', () => closings.length > 0)
      assert.deepEqual([call.body.toString(), call.closings, closings], ['xy', [false], [null]])
    })

    it('closes at once after a GOAWAY with an error', async () => {
      const connection = await dial()
      const call = create(connection, echoPath)
      call.stream.write(Buffer.from('x'))
      await until('it is begun', () => call.body.byteLength === 1)
      callee.destroy(codes.enhanceYourCalm)
      await until('the connection is over', () => closings.length > 0)
      assert.match(closings[0]!, /error code 11/)
      assert.deepEqual([call.closings, connection.availableStreams, connection.openStreams], [[true], 0, 0])
    })
  })

/** A server whose frames the test writes. */
class ManualServer {
  readonly socket = new FakeSocket()
  readonly closings: (string | null)[] = []
  readonly connection: ClientConnection

  constructor() {
    this.connection = new ClientConnection(this.socket as Duplex, {
      receiveWindowBytes,
      onSettings: () => {},
      onClosed: reason => this.closings.push(reason),
    })
  }

  static async greeted(...values: readonly (readonly [id: number, value: number])[]): Promise<ManualServer> {
    const server = new ManualServer()
    await turn()
    assert.deepEqual(server.socket.written().subarray(0, preface.byteLength), preface)
    assert.deepEqual(await server.exchange(settingsFrame(...values), frame(types.settings, ack, 0)), [
      'settings ack',
    ])
    return server
  }

  async send(...frames: readonly Buffer[]): Promise<Frame[]> {
    this.socket.come(Buffer.concat(frames))
    await turn()
    await turn()
    return framesOf(this.socket.written()).frames
  }

  async exchange(...frames: readonly Buffer[]): Promise<string[]> {
    return (await this.send(...frames)).map(reported)
  }
}

describe('a client', () => {
  const respond = (stream: number, flags = 0) => frame(types.headers, endHeaders | flags, stream, okBlock)
  const trailers = (stream: number) => frame(types.headers, endHeaders | endStream, stream, endBlock)

  it('sends its preface and settings at once, and disables push', async () => {
    const { socket } = new ManualServer()
    await turn()
    const bytes = socket.written()
    assert.deepEqual(bytes.subarray(0, preface.byteLength), preface)
    const { frames } = framesOf(bytes.subarray(preface.byteLength))
    assert.deepEqual(frames.map(reported), ['settings', 'window 0 65537'])
    assert.deepEqual(frames[0]!.payload.subarray(0, 6), Buffer.from([0, 2, 0, 0, 0, 0]))
  })

  it('closes the connection after a connection error by the server', async () => {
    const wrong: readonly (readonly [code: number, frames: Buffer[]])[] = [
      [codes.protocol, [respond(3)]],
      [codes.protocol, [respond(2)]],
      [codes.protocol, [dataFrame(3, 'x')]],
      [codes.protocol, [resetFrame(3)]],
      [codes.protocol, [frame(types.pushPromise, endHeaders, 1, Buffer.alloc(4))]],
      [codes.compression, [frame(types.headers, endHeaders, 1, [0x80])]],
    ]
    for (const [code, frames] of wrong) {
      const server = await ManualServer.greeted()
      const call = create(server.connection, '/')
      const received = await server.exchange(...frames)
      assert.equal(received.at(-1), `goaway 0 ${code}`)
      assert.deepEqual(
        [call.closings, server.closings.length, server.connection.availableStreams],
        [[true], 1, 0],
      )
      assert.ok(call.lists.length + call.completed <= 3 && call.chunks.length === 0)
      server.socket.destroy()
    }
  })

  it('ends only the affected call after a stream error by the server', async () => {
    const wrong: readonly (readonly [code: number, frames: Buffer[]])[] = [
      [codes.protocol, [windowFrame(1, 0)]],
      [codes.flowControl, [windowFrame(1, 2 ** 31 - 1)]],
      [codes.streamClosed, [respond(1, endStream), dataFrame(1, 'x')]],
      [codes.streamClosed, [respond(1, endStream), respond(1)]],
      [codes.streamClosed, [respond(1), trailers(1), trailers(1)]],
    ]
    for (const [code, frames] of wrong) {
      const server = await ManualServer.greeted()
      const [call, other] = [create(server.connection, '/'), create(server.connection, '/')]
      const received = await server.exchange(...frames)
      assert.equal(received.at(-1), `reset 1 ${code}`)
      assert.deepEqual([call.closings, other.closings, server.closings], [[true], [], []])
      server.socket.destroy()
    }
  })

  it('abandons calls after the last one that a GOAWAY names, and finishes the earlier ones', async () => {
    const server = await ManualServer.greeted()
    const calls = [1, 3, 5].map(() => create(server.connection, '/'))
    for (const { stream } of calls) stream.finish(null)
    await server.exchange(frame(types.goAway, 0, 0, Buffer.concat([uint32(3), uint32(codes.none)])))
    assert.deepEqual(
      calls.map(each => each.closings),
      [[], [], [true]],
    )
    await server.exchange(respond(1), trailers(1), respond(3, endStream))
    assert.deepEqual(
      calls.map(each => each.closings),
      [[false], [false], [true]],
    )
    assert.ok(server.socket.isEnded)
  })

  it('keeps the response if the server declines the rest of the request', async () => {
    const server = await ManualServer.greeted()
    const call = create(server.connection, '/')
    call.stream.write(Buffer.alloc(200_000))
    const received = await server.exchange(
      respond(1),
      dataFrame(1, 'no'),
      trailers(1),
      resetFrame(1, codes.none),
    )
    assert.ok(received.every(each => each.startsWith('headers 1') || each.startsWith('data 1 ')))
    assert.deepEqual([call.body.toString(), call.lists.length, call.completed], ['no', 2, 1])
    assert.deepEqual([call.closings, server.connection.openStreams], [[true], 0])
    assert.deepEqual(await server.exchange(windowFrame(0, 500_000), windowFrame(1, 500_000)), [])
  })

  it('gets no further events for a call that it cancels, even if data is still being sent', async () => {
    const server = await ManualServer.greeted()
    server.socket.isStuck = true
    const call = create(server.connection, '/')
    call.stream.finish(null)
    await turn()
    call.stream.reset(codes.cancel)
    server.socket.isStuck = false
    server.socket.unstick()
    assert.deepEqual(await server.exchange(), ['headers 1', 'data 1 0 end', 'reset 1 8'])
    assert.deepEqual([call.flushes, call.closings], [0, [true]])
  })

  it('tolerates any number of resets by the server', async () => {
    const server = await ManualServer.greeted()
    for (let i = 0; i < 30; i++) {
      const calls = Array.from({ length: 100 }, () => create(server.connection, '/'))
      await server.send(...calls.map(each => resetFrame(each.stream.id, codes.refused)))
      for (const { closings } of calls) assert.deepEqual(closings, [true])
    }
    assert.deepEqual(server.closings, [])
    assert.equal((await server.exchange(pingFrame())).at(-1), 'ping ack pingpong')
  })

  it('ends only the call whose headers exceed the limit', async () => {
    const server = await ManualServer.greeted()
    const calls = [create(server.connection, '/'), create(server.connection, '/')]
    const entry = Buffer.concat([Buffer.from('4001617f811d', 'hex'), Buffer.alloc(3840, 'x')])
    const many = Buffer.concat([okBlock, entry, Buffer.alloc(20, 0xbe)])
    const received = await server.exchange(
      frame(types.headers, endHeaders, 1, many),
      respond(3),
      dataFrame(1, 'x'),
    )
    assert.deepEqual(received, ['headers 1', 'headers 3', 'reset 1 8'])
    assert.deepEqual(
      calls.map(each => [each.lists.length, each.closings]),
      [
        [0, [true]],
        [1, []],
      ],
    )
  })

  it('accepts headers in several frames, and announces an empty table when required', async () => {
    const server = await ManualServer.greeted([1, 0])
    const call = create(server.connection, '/')
    const list = block(':status', '200', 'x-long', 'x'.repeat(20_000))
    const received = await server.send(
      frame(types.headers, 0, 1, list.subarray(0, 10_000)),
      frame(types.continuation, endHeaders, 1, list.subarray(10_000)),
    )
    assert.deepEqual(received[0]!.payload, Buffer.concat([Buffer.of(0x20), requestOf('/')]))
    assert.equal(headerOf(call.lists[0]!, 'x-long')?.length, 20_000)
  })

  it('pings a silent server and closes if it stays silent', async () => {
    const server = await ManualServer.greeted()
    const call = create(server.connection, '/')
    await server.exchange()
    for (let i = 0; i < 4; i++) {
      server.connection.tick()
      server.connection.tick()
      const [ping] = await server.send()
      assert.equal(ping?.type, types.ping)
      await server.send(frame(types.ping, ack, 0, ping!.payload))
    }
    for (let i = 0; i < 3; i++) server.connection.tick()
    await turn()
    assert.deepEqual([call.closings, server.closings, server.socket.destroyed], [[true], [null], true])
  })
})
