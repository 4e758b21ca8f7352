import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type ClientHttp2Session, type ClientHttp2Stream, connect as connectHttp2 } from 'node:http2'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { describe, it } from 'node:test'
import { gzipSync } from 'node:zlib'
import { Metadata, type ServiceError, status } from '@grpc/grpc-js'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { CommandRequest } from '../../../src/base/gen/clusterpb/cluster.ts'
import { type Clock, systemClock } from '../../../src/base/lib/clock.ts'
import { deferred } from '../../../src/base/lib/deferred.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { encodeMessage } from '../../../src/base/net/grpc/proto-io.ts'
import type { CallResult } from '../../../src/cluster/node/ports.ts'
import { draft } from '../../../src/core/raft/types.ts'
import { grpcLimits } from '../../../src/wire/grpc/limits.ts'
import { encodeFrames, encodeHandshake } from '../../../src/wire/peer/frames.ts'
import { callBytes, firstResponseBytes } from '../../../src/wire/shared/connections.ts'
import { listenerLimits } from '../../../src/wire/shared/listener.ts'
import {
  type ConnectionLimits,
  connectionLimits,
  connectionsWithin,
} from '../../../src/wire/shared/options.ts'
import { wholeOf } from '../peer/encoded.ts'
import { value } from './fake-service.ts'
import { type Harness, startServer, until } from './harness.ts'

const preface = Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n')
const emptySettings = Buffer.from('000000040000000000', 'hex')

const confState = { voters: [1], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false }
const meta = { index: 5, term: 3, confState }

interface Limited extends Partial<ConnectionLimits> {
  readonly messageTimeoutMs?: number
}

async function withServer(
  { messageTimeoutMs = 5_000, ...limits }: Limited,
  test: (h: Harness) => Promise<void>,
) {
  const h = await startServer(messageTimeoutMs, limits)
  try {
    await test(h)
    assert.deepEqual(h.unexpected, [])
  } finally {
    await h.close()
  }
}

function open({ port }: Harness): Socket & { isClosed: boolean } {
  const socket = Object.assign(connect(port, '127.0.0.1'), { isClosed: false })
  socket.on('error', () => {})
  socket.on('close', () => {
    socket.isClosed = true
  })
  socket.resume()
  return socket
}

function session({ address }: Harness): ClientHttp2Session {
  const opened = connectHttp2(`http://${address}`, { maxSessionMemory: 100 })
  opened.on('error', () => {})
  return opened
}

/** Starts a call whose response is not read until the caller resumes the stream. */
function call(from: ClientHttp2Session, method = 'RunCommand', encoding = 'identity'): ClientHttp2Stream {
  const stream = from.request({
    ':method': 'POST',
    ':path': `/clusterpb.ClusterNode/${method}`,
    'content-type': 'application/grpc',
    te: 'trailers',
    'grpc-encoding': encoding,
  })
  stream.on('error', () => {})
  return stream
}

function framed(request: Partial<CommandRequest>, length?: number): Buffer {
  const message = encodeMessage(CommandRequest, CommandRequest.fromPartial(request))
  const head = Buffer.alloc(5)
  head.writeUInt32BE(length ?? message.length, 1)
  return Buffer.concat([head, message])
}

/** Resolves to the grpc-status once the response is read, or to null if the stream was reset. */
function ended(stream: ClientHttp2Stream): Promise<number | null> {
  return new Promise(resolve => {
    let code: number | null = null
    const note = (headers: Record<string, unknown>) => {
      if (headers['grpc-status'] !== undefined) code = Number(headers['grpc-status'])
    }
    stream.on('response', note)
    stream.on('trailers', note)
    stream.on('close', () => resolve(code))
    stream.resume()
  })
}

const get = framed({ command: 'GET', key: 'k' })
const responded = ({ client }: Harness) =>
  new Promise<void>((resolve, reject) => {
    client.runCommand(CommandRequest.create({ command: 'GET', key: 'k' }), error =>
      error === null ? resolve() : reject(error),
    )
  })

/** Waits long enough that a server that kept reading would have done so. */
async function respondedOften(h: Harness): Promise<void> {
  h.service.onExecute = async () => value('v')
  for (let i = 0; i < 200; i++) await responded(h)
}

describe('connections', () => {
  it('beyond the limit are closed at once, counted and reported, and freed capacity is reused', async () => {
    await withServer({ connectionsMax: 5 }, async h => {
      h.service.onExecute = async () => value('v')
      // This opens two connections: one for commands and one for Admin.
      await responded(h)
      await h.counters()
      const sockets = [open(h), open(h), open(h)]
      await until('all are there', async () => (await h.counters()).connections === 5)
      const late = open(h)
      await until('it is closed', () => late.isClosed)
      assert.deepEqual(
        sockets.map(socket => socket.isClosed),
        [false, false, false],
      )
      await responded(h)
      const { connections, connections_refused: rejected } = await h.counters()
      assert.deepEqual([connections, rejected], [5, 1])
      assert.match(h.rejections[0]!.from, /^127\.0\.0\.1:\d+$/)
      assert.match(h.rejections[0]!.why, /limit of 5 client connections/)
      sockets[0]!.destroy()
      await until('there is room', async () => (await h.counters()).connections === 4)
      const again = session(h)
      const stream = call(again)
      stream.end(get)
      assert.equal(await ended(stream), status.OK)
      again.destroy()
      for (const socket of sockets) socket.destroy()
    })
  })

  it('are counted across all listening addresses', async () => {
    await withServer({ connectionsMax: 4 }, async h => {
      h.service.onExecute = async () => value('v')
      await responded(h)
      await h.counters()
      const port = await h.server.listen('127.0.0.1', 0)
      const [one, other] = [open(h), open({ ...h, port })]
      await until('all are there', async () => (await h.counters()).connections === 4)
      const late = [open(h), open({ ...h, port })]
      await until('they are closed', () => late.every(socket => socket.isClosed))
      assert.deepEqual([one.isClosed, other.isClosed], [false, false])
      await responded(h)
      const { connections, connections_max: max, connections_refused: rejected } = await h.counters()
      assert.deepEqual([connections, max, rejected], [4, 4, 2])
      for (const socket of [one, other]) socket.destroy()
    })
  })

  it('leave half of the file descriptor limit for other uses', () => {
    assert.equal(connectionsWithin(1_024), 512)
    assert.equal(connectionsWithin(1_000_000), connectionLimits.connectionsMax)
    assert.equal(connectionsWithin(null), connectionLimits.connectionsMax)
  })

  it('are closed if their first request is slow, but may be idle before and after it', async () => {
    await withServer({ handshakeMsMax: 150 }, async h => {
      const [mute, partly, nearly, complete] = [open(h), open(h), open(h), open(h)]
      partly.write(preface.subarray(0, 10))
      nearly.write(preface)
      complete.write(Buffer.concat([preface, emptySettings]))
      await until('they are closed', () => [partly, nearly].every(socket => socket.isClosed))
      // The deadline of later connections has passed, so the deadline of `complete` has too.
      const last = open(h)
      last.write('P')
      await until('the last is closed', () => last.isClosed)
      assert.deepEqual([complete.isClosed, mute.isClosed], [false, false])
      assert.equal((await h.counters()).connections_too_slow, 3)
      assert.match(h.rejections[0]!.why, /sent no complete request within 150 ms/)
      complete.destroy()
      mute.destroy()
    })
  })
})

describe('unread responses on a connection', () => {
  const large = 'x'.repeat(512 * 1024)
  const unreadBytesMax = 4 * 1024 * 1024

  it('block only its own further calls, which all complete once it reads', async () => {
    await withServer({ unreadBytesMax }, async h => {
      h.service.onExecute = async () => value(large)
      const silent = session(h)
      const streams = Array.from({ length: 100 }, () => call(silent))
      for (const stream of streams) stream.end(get)
      await until('the others wait', async () => (await h.counters()).calls_waited! > 0)
      await responded(h)
      const started = h.service.calls.length - 1
      // The first responses are assumed to be small.
      assert.ok(started >= 7 && started <= unreadBytesMax / firstResponseBytes, `${started} were begun`)
      assert.ok((await h.counters()).calls_bytes! < 2 * unreadBytesMax + 102 * callBytes)
      assert.deepEqual(
        await Promise.all(streams.map(ended)),
        streams.map(() => status.OK),
      )
      assert.equal(h.service.calls.length, 102 - 1)
      silent.destroy()
      // The one remaining call is Stats itself.
      await until('nothing is held', async () => (await h.counters()).calls_bytes! < 2 * callBytes)
      assert.deepEqual(h.rejections, [])
    })
  })

  it('make calls that time out while waiting fail with OVERLOADED without starting', async () => {
    await withServer({ unreadBytesMax, messageTimeoutMs: 200 }, async h => {
      h.service.onExecute = async () => value(large)
      const silent = session(h)
      const streams = Array.from({ length: 40 }, () => call(silent))
      for (const stream of streams) stream.end(get)
      const codes: (number | null)[] = []
      for (const stream of streams)
        stream.on('response', headers => {
          if (headers['grpc-status'] !== undefined) codes.push(Number(headers['grpc-status']))
        })
      await until('the last is refused', () => h.service.calls.length + codes.length === streams.length)
      assert.ok(codes.length >= 24)
      assert.deepEqual(
        codes,
        codes.map(() => status.RESOURCE_EXHAUSTED),
      )
      silent.destroy()
    })
  })

  it('do not time out a call that waits behind running ones', async () => {
    await withServer({ unreadBytesMax: 1.5 * firstResponseBytes, messageTimeoutMs: 50 }, async h => {
      h.service.onExecute = () => new Promise(resolve => setTimeout(resolve, 150, value('v')))
      const reader = session(h)
      const streams = [call(reader).end(get), call(reader).end(get)]
      assert.deepEqual(await Promise.all(streams.map(ended)), [status.OK, status.OK])
      reader.destroy()
    })
  })

  it('are released with the calls that wait for them when the connection closes', async () => {
    await withServer({ unreadBytesMax }, async h => {
      h.service.onExecute = async () => value(large)
      const socket = connect(h.port, '127.0.0.1')
      const silent = connectHttp2(`http://${h.address}`, { createConnection: () => socket })
      silent.on('error', () => {})
      for (let i = 0; i < 100; i++) call(silent).end(get)
      await until(
        'the others wait',
        async () => (await h.counters()).calls_waited === 100 - h.service.calls.length,
      )
      const started = h.service.calls.length
      socket.destroy()
      await until('nothing is held', async () => (await h.counters()).calls_bytes! < 2 * callBytes)
      assert.equal(h.service.calls.length, started)
    })
  })

  it('are few at first, so that a response of any size fits', async () => {
    await withServer({ unreadBytesMax: 100_000 }, async h => {
      h.service.onExecute = async () => value(large)
      const reader = session(h)
      const codes = await Promise.all(
        Array.from({ length: 10 }, () => {
          const stream = call(reader)
          stream.end(get)
          return ended(stream)
        }),
      )
      assert.deepEqual(
        codes,
        codes.map(() => status.OK),
      )
      reader.destroy()
    })
  })
})

describe('canceled calls', () => {
  it('are limited by how many are still running, without affecting other clients', async () => {
    await withServer({ unreadBytesMax: 2 ** 32 }, async h => {
      const ends: (() => void)[] = []
      h.service.onExecute = call =>
        call.args[0]?.toString() === 'k'
          ? new Promise(resolve => ends.push(() => resolve(value('v'))))
          : Promise.resolve(value('v'))
      const hasty = session(h)
      const [max, rounds] = [grpcLimits.lingeringMax, 20]
      for (let i = 0; i < rounds; i++) {
        const calls = Array.from({ length: max / rounds }, () => call(hasty))
        for (const each of calls) each.end(get)
        await until('they are at work', () => ends.length === ((i + 1) * max) / rounds)
        for (const each of calls) each.close(8)
      }
      const late = call(hasty)
      late.end(get)
      assert.equal(await ended(late), null)
      assert.equal(late.rstCode, 7)
      const other = session(h)
      const free = call(other)
      free.end(framed({ command: 'GET', key: 'other' }))
      assert.equal(await ended(free), status.OK)
      for (const end of ends) end()
      await until('the first is served again', async () => {
        const again = call(hasty)
        again.end(framed({ command: 'GET', key: 'other' }))
        return (await ended(again)) === status.OK
      })
      for (const each of [hasty, other]) each.destroy()
    })
  })

  it('are not limited if their deadlines expired', async () => {
    await withServer({ unreadBytesMax: 2 ** 30 }, async h => {
      h.service.onExecute = ({ signal }) =>
        new Promise((_, reject) =>
          signal!.addEventListener('abort', () => reject(new RoundhouseError('SHUTTING_DOWN', {}))),
        )
      const hasty = session(h)
      for (let i = 0; i < 30; i++) {
        const calls = Array.from({ length: 100 }, () => call(hasty))
        for (const each of calls) each.end(get)
        await until('they are at work', () => h.service.calls.length === 100 * (i + 1))
        for (const each of calls) each.close(8)
      }
      assert.equal(hasty.closed, false)
      h.service.onExecute = async () => value('v')
      const last = call(hasty)
      last.end(get)
      assert.equal(await ended(last), status.OK)
      hasty.destroy()
    })
  })
})

describe('a call with 70 kB of metadata', () => {
  it('fails alone', async () => {
    await withServer({}, async h => {
      const slow = deferred<CallResult>()
      h.service.onExecute = () => slow.promise
      const run = (metadata: Metadata) =>
        new Promise<ServiceError | null>(resolve =>
          h.client.runCommand(CommandRequest.create({ command: 'GET', key: 'k' }), metadata, error =>
            resolve(error),
          ),
        )
      const beside = run(new Metadata())
      await until('it is at work', () => h.service.calls.length === 1)
      for (const values of [['x'.repeat(70_000)], Array.from({ length: 10 }, () => 'x'.repeat(70_000))]) {
        const large = new Metadata()
        for (const [i, each] of values.entries()) large.set(`x-large-${i}`, each)
        assert.equal((await run(large))?.code, status.RESOURCE_EXHAUSTED)
      }
      slow.resolve(value('v'))
      assert.equal(await beside, null)
      assert.equal(h.service.calls.length, 1)
    })
  })
})

describe('reflection', () => {
  it('stops reading requests while its responses are unread', async () => {
    await withServer({}, async h => {
      const explorer = session(h)
      const stream = explorer.request({
        ':method': 'POST',
        ':path': '/grpc.reflection.v1.ServerReflection/ServerReflectionInfo',
        'content-type': 'application/grpc',
        te: 'trailers',
      })
      stream.on('error', () => {})
      // { 4 file_containing_symbol } for a missing symbol, so that the responses are quick to read.
      const symbol = Buffer.alloc(1_000, 'x')
      const query = Buffer.concat([Buffer.from([0, 0, 0, 3, 235, 0x22, 232, 7]), symbol])
      const flood = Buffer.concat(Array.from({ length: 1_500 }, () => query))
      let isTaken = false
      stream.write(flood, () => {
        isTaken = true
      })
      await until('some of it has come', async () => (await h.counters()).calls_bytes! > 3 * callBytes)
      await respondedOften(h)
      assert.equal(isTaken, false)
      assert.ok((await h.counters()).calls_bytes! < grpcLimits.receiveWindowBytes + 8 * callBytes)
      stream.resume()
      await until('the rest comes when the answers are read', () => isTaken, 20_000)
      explorer.destroy()
    })
  })
})

describe('streaming calls that send faster than their requests finish', () => {
  it('are slowed down together, and get every response', async () => {
    await withServer({ requestBytesMax: 256 * 1024, connectionBytesMax: 6 * 1024 * 1024 }, async h => {
      const wait = deferred<void>()
      h.service.onExecute = () => wait.promise.then(() => value('v'))
      const fast = session(h)
      const set = framed({ command: 'SET', key: 'k', args: [Buffer.alloc(100_000)] })
      const streams = Array.from({ length: 10 }, () => call(fast, 'StreamCommand'))
      for (const stream of streams) stream.end(Buffer.concat(Array.from({ length: 8 }, () => set)))
      await until('they wait', async () => (await h.counters()).requests_delayed! > 0)
      wait.resolve()
      assert.deepEqual(new Set(await Promise.all(streams.map(ended))), new Set([status.OK]))
      assert.deepEqual([h.service.calls.length, h.rejections], [80, []])
      fast.destroy()
    })
  })
})

describe('compressed requests', () => {
  function gzipped(fill: Buffer): Buffer {
    const data = gzipSync(framed({ command: 'SET', key: 'k', args: [fill] }).subarray(5))
    const head = Buffer.of(1, 0, 0, 0, 0)
    head.writeUInt32BE(data.length, 1)
    return Buffer.concat([head, data])
  }
  const fills = { well: Buffer.alloc(700_000), hardly: Buffer.from(new Prng(1).bytes(700_000)) }

  for (const method of ['RunCommand', 'StreamCommand'])
    for (const [how, fill] of Object.entries(fills))
      it(`of ${method} wait for memory like others if they compress ${how}`, async () => {
        await withServer(
          { requestBytesMax: 4 * 1024 * 1024, connectionBytesMax: 16 * 1024 * 1024 },
          async h => {
            // Requests end only while the test lets them, so the node would hold all that it decompresses.
            const running: (() => void)[] = []
            h.service.onExecute = () => new Promise(resolve => running.push(() => resolve(value('v'))))
            const ender = setInterval(() => running.shift()?.(), 15)
            const client = session(h)
            const set = gzipped(fill)
            const streams = Array.from({ length: 40 }, () => call(client, method, 'gzip').end(set))
            const codes = await Promise.all(streams.map(ended))
            clearInterval(ender)
            assert.deepEqual([new Set(codes), h.rejections], [new Set([status.OK]), []])
            assert.ok(h.service.calls.every(({ args }) => fill.equals(args[1]!)))
            await until('nothing is held', async () => (await h.counters()).calls_bytes! < 2 * callBytes)
            client.destroy()
          },
        )
      })
})

describe('long-lived calls', () => {
  const pop = framed({ command: 'BLPOP', key: 'k', textArgs: ['0'] })

  it('do not hold up the other calls of their connection, and beyond their limit calls are rejected', async () => {
    const max = 1_200
    await withServer({ connectionBytesMax: 2 * max * callBytes }, async h => {
      h.service.onExecute = async ({ command }) => (command === 'GET' ? value('v') : new Promise(() => {}))
      const client = session(h)
      await once(client, 'remoteSettings')
      const streams = Array.from({ length: max - 1 }, (_, i) =>
        i % 2 === 0 ? call(client, 'StreamCommand') : call(client).end(pop),
      )
      await until('all have started', () => h.service.calls.length === max / 2 - 1)
      assert.equal(await ended(call(client).end(get)), status.OK)
      call(client, 'StreamCommand')
      const [headers] = await once(call(client).end(get), 'response')
      assert.match(
        decodeURI(headers['grpc-message']),
        /OVERLOADED long-lived calls on this connection: the limit is 1200/,
      )
      await ended(streams[0]!.end())
      assert.equal(await ended(call(client).end(get)), status.OK)
      client.destroy()
    })
  })
})

describe('a client whose long-lived calls stop at exactly an earlier limit', () => {
  it('is sent to a new connection, and those calls continue', async () => {
    await withServer({}, async h => {
      h.service.onExecute = async () => value('v')
      const client = session(h)
      await once(client, 'remoteSettings')
      const streams = Array.from({ length: grpcLimits.concurrentStreamsMax }, () =>
        call(client, 'StreamCommand'),
      )
      assert.equal((await once(client, 'goaway'))[0], 0)
      assert.equal(await ended(streams[0]!.end(get)), status.OK)
      assert.equal(h.service.calls.length, 1)
      client.destroy()
    })
  })
})

describe('a client that reads its socket no further', () => {
  it('stays connected although it does not reach the ping', async () => {
    let tick = () => {}
    const clock: Clock = {
      ...systemClock,
      after(ms, run) {
        if (ms !== listenerLimits.aliveMs) return systemClock.after(ms, run)
        tick = run
        return () => {}
      },
    }
    const h = await startServer(5_000, { handshakeMsMax: 30_000 }, { clock })
    h.service.onExecute = async () => value('x'.repeat(4 * 1024 * 1024))
    // Like nginx, it opens its windows wide and relies on TCP.
    const proxy = createServer(front => {
      const back = connect(h.port, '127.0.0.1').on('error', () => {})
      front.on('error', () => {}).pipe(back)
      front.on('close', () => back.destroy())
      read = () => back.pipe(front)
    })
    let read: () => unknown = () => {}
    await once(proxy.listen(0, '127.0.0.1'), 'listening')
    const { port } = proxy.address() as AddressInfo
    const client = connectHttp2(`http://127.0.0.1:${port}`, { settings: { initialWindowSize: 2 ** 30 } })
    try {
      await once(client, 'connect')
      client.setLocalWindowSize(2 ** 30)
      const response = ended(call(client).end(get))
      await until('it has run', () => h.service.calls.length === 1)
      for (let i = 0; i < 10; i++) tick()
      read()
      assert.equal(await response, status.OK)
    } finally {
      client.destroy()
      proxy.close()
      await h.close()
    }
  })
})

describe('a connection that holds too much memory', () => {
  const part = Buffer.alloc(256 * 1024)

  it('is closed if the cause is requests that never end', async () => {
    await withServer({ connectionBytesMax: 8 * 1024 * 1024 }, async h => {
      h.service.onExecute = async () => value('v')
      const greedy = session(h)
      for (let i = 0; i < 100; i++) {
        const stream = call(greedy)
        stream.write(framed({ command: 'SET', key: 'k' }, 10 * 1024 * 1024))
        stream.write(part)
      }
      await until('it is gone', () => greedy.destroyed)
      const { connections_overflowed: splitAt, calls_bytes: bytes } = await h.counters()
      assert.equal(splitAt, 1)
      assert.ok(bytes! < 2 * callBytes)
      assert.equal(h.rejections.length, 1)
      assert.match(h.rejections[0]!.why, /its calls hold more than 8388608 bytes/)
      await responded(h)
    })
  })

  it('is closed if the cause is responses to pipelined calls, even though it does not read the notice', async () => {
    await withServer({ connectionBytesMax: 8 * 1024 * 1024 }, async h => {
      h.service.onExecute = async () => value('x'.repeat(1024 * 1024))
      const greedy = session(h)
      for (let i = 0; i < 30; i++) {
        const stream = call(greedy, 'StreamCommand')
        for (let j = 0; j < 10; j++) stream.write(get)
      }
      await until('it is gone', () => greedy.destroyed, 20_000)
      assert.equal((await h.counters()).connections_overflowed, 1)
    })
  })

  it('is charged for incomplete peer frames, but not for complete ones', async () => {
    await withServer({ connectionBytesMax: 2 * 1024 * 1024 }, async h => {
      const [encoded] = encodeFrames([
        {
          group: 1,
          message: { ...draft('MsgSnap', 2, 1, 3), snapshot: { meta, data: Buffer.alloc(500_000) } },
        },
      ]).frames
      const frame = wholeOf(encoded!)
      const identity = { clusterId: 'c1', nodeId: 'n2', storeId: 's2' }
      const prefixed = (bytes: Buffer, length = bytes.length) => {
        const head = Buffer.alloc(5)
        head.writeUInt32BE(length, 1)
        return Buffer.concat([head, bytes])
      }
      const frames = (from: ClientHttp2Session) => {
        const stream = from.request({
          ':method': 'POST',
          ':path': '/roundhouse.v1.Peer/Frames',
          'content-type': 'application/grpc',
          te: 'trailers',
        })
        stream.on('error', () => {})
        stream.write(prefixed(encodeHandshake(identity, 'appends')))
        return stream
      }
      const peer = session(h)
      const stream = frames(peer)
      for (let i = 1; i <= 20; i++) {
        stream.write(prefixed(frame))
        await until('it is taken', () => h.peerService.received.length === i)
      }
      assert.equal((await h.counters()).connections_overflowed, 0)
      const greedy = session(h)
      for (let i = 0; i < 8; i++) frames(greedy).write(prefixed(frame, 10 * frame.length))
      await until('it is cut', () => greedy.destroyed)
      assert.equal(peer.destroyed, false)
      peer.destroy()
    })
  })

  it('is charged for what a long stream holds, not for its total traffic', async () => {
    await withServer({ connectionBytesMax: 2 * 1024 * 1024 }, async h => {
      h.service.onExecute = async () => value('x'.repeat(100_000))
      const reader = session(h)
      const stream = call(reader, 'StreamCommand')
      let bytes = 0
      stream.on('data', (chunk: Buffer) => {
        bytes += chunk.length
      })
      const request = framed({ command: 'SET', key: 'k', args: [Buffer.alloc(100_000)] })
      for (let i = 1; i <= 50; i++) {
        stream.write(request)
        await until('it is answered', () => bytes >= i * 100_000)
      }
      assert.equal((await h.counters()).connections_overflowed, 0)
      stream.close()
      await until('nothing is held', async () => (await h.counters()).calls_bytes! < 2 * callBytes)
      reader.destroy()
    })
  })

  it('is the one that is closed when all connections together exceed the limit', async () => {
    await withServer({ allBytesMax: 8 * 1024 * 1024 }, async h => {
      const wait = deferred<void>()
      h.service.onExecute = () => wait.promise.then(() => value('v'))
      const modest = session(h)
      const streams = Array.from({ length: 10 }, () => call(modest))
      for (const stream of streams) stream.end(framed({ command: 'SET', key: 'k', args: [part] }))
      await until('they run', () => h.service.calls.length === 10)
      const greedy = session(h)
      for (let i = 0; i < 40; i++) call(greedy).end(framed({ command: 'SET', key: 'k', args: [part] }))
      await until('it is gone', () => greedy.destroyed)
      wait.resolve()
      assert.deepEqual(
        await Promise.all(streams.map(ended)),
        streams.map(() => status.OK),
      )
      assert.match(h.rejections[0]!.why, /it holds the most/)
      modest.destroy()
    })
  })
})
