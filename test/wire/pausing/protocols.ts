/** A client of each protocol that sends calls without waiting, and leaves its socket to the test. */
import assert from 'node:assert/strict'
import type { Socket } from 'node:net'
import { Duplex } from 'node:stream'
import { ErrorReply, ReplyParser } from '../../../src/backup/import/redis/replies.ts'
import { replyJson } from '../../../src/base/api/json/reply.ts'
import { CommandRequest, CommandResponse } from '../../../src/base/gen/clusterpb/cluster.ts'
import { writeMessage } from '../../../src/base/net/grpc/frame.ts'
import { GrpcReader } from '../../../src/base/net/grpc/reader.ts'
import { ClientConnection } from '../../../src/base/net/http2/client-connection.ts'
import { encodeHeaders } from '../../../src/base/net/http2/hpack.ts'
import type { Stream } from '../../../src/base/net/http2/stream.ts'
import { FrameSplitter } from '../../../src/wire/kafka/codec/frames.ts'
import { produceSchema } from '../../../src/wire/kafka/records/produce.ts'
import { requestOf } from '../../support/cluster-client.ts'
import type { Secured } from '../../support/secured.ts'
import { decodeResponse, encodeRequest } from '../kafka/raw-client.ts'
import { batchOf } from '../kafka/records/batches.ts'
import { type Abilities, type Call, wordsOf } from './model.ts'

/** A reply as a list of words, in the form of `Space.run`. An error is a list that no call expects. */
export type OnReply = (call: Call, words: readonly string[]) => void

/** Resolves when the operating system has the whole burst. */
export type Send = (burst: readonly Call[]) => Promise<void>

export interface Protocol extends Abilities {
  readonly name: string
  /** Where its writes are stored. */
  readonly store: 'keys' | 'objects' | 'records'
  /** How its client identifies itself to a secured node. */
  readonly identity: 'password' | 'certificate'
  open(socket: Socket, onReply: OnReply, secured: Secured | null): Send
}

const kinds = ['put', 'putMany', 'move', 'move', 'move', 'append', 'get', 'range', 'names', 'names'] as const

function repliedWords({ kind }: Call, reply: unknown): string[] {
  if (kind === 'put' || kind === 'putMany' || kind === 'move' || reply === null) return []
  const items = Array.isArray(reply) ? reply : [reply]
  const words = items.map(item => String(item.key ?? item))
  return kind === 'names' ? words.sort() : words
}

function jsonWords(call: Call, json: { readonly error?: unknown; readonly reply?: unknown }): string[] {
  return json.error ? ['error', JSON.stringify(json.error)] : repliedWords(call, json.reply)
}

/** For a protocol whose replies follow the order of the calls. `read` passes each reply on, as a function of its call. */
function inOrder(
  encode: (call: Call, secured: Secured | null) => Buffer | string,
  read: (next: (wordsOf: (call: Call) => readonly string[]) => void) => (chunk: Buffer) => void,
): Protocol['open'] {
  return (socket, onReply, secured) => {
    const waiting: Call[] = []
    socket.on(
      'data',
      read(wordsOf => {
        const call = waiting.shift()!
        onReply(call, wordsOf(call))
      }),
    )
    return burst => {
      waiting.push(...burst)
      const bytes = Buffer.concat(burst.map(call => Buffer.from(encode(call, secured) as string)))
      return new Promise(resolve => socket.write(bytes, () => resolve()))
    }
  }
}

/** Passes the start of the input to `take`, which returns how much of it was a complete reply. */
function textReader(take: (text: string) => number): (chunk: Buffer) => void {
  let text = ''
  return chunk => {
    text += chunk.toString('latin1')
    for (let length = take(text); length > 0; length = take(text)) text = text.slice(length)
  }
}

const resp = inOrder(
  call => {
    const words = wordsOf(call)
    return `*${words.length}\r\n${words.map(word => `$${word.length}\r\n${word}\r\n`).join('')}`
  },
  next => {
    const parser = new ReplyParser(reply =>
      next(call =>
        reply instanceof ErrorReply ? ['error', JSON.stringify(reply)] : repliedWords(call, reply),
      ),
    )
    return chunk => parser.push(chunk)
  },
)

const bodyOf = (call: Call) => JSON.stringify({ command: wordsOf(call) })

const http1 = inOrder(
  (call, secured) => {
    const authorization = secured === null ? '' : `authorization: ${secured.authorization}\r\n`
    return `POST /command HTTP/1.1\r\nhost: localhost\r\n${authorization}content-length: ${bodyOf(call).length}\r\n\r\n${bodyOf(call)}`
  },
  next =>
    textReader(text => {
      const start = text.indexOf('\r\n\r\n') + 4
      if (start < 4) return 0
      const end = start + Number(/^content-length: (\d+)/im.exec(text.slice(0, start))![1])
      if (end > text.length) return 0
      next(call => jsonWords(call, JSON.parse(text.slice(start, end))))
      return end
    }),
)

/** A value starts with a number, which becomes the longitude. */
export const longitudeOf = (value: string) => (Number.parseInt(value, 10) % 1_000) / 8

const loggerhead = inOrder(
  call => {
    assert(call.kind === 'put')
    return `SAVE ${call.space} ${call.name} 1 ${longitudeOf(call.value)}\n`
  },
  next =>
    textReader(text => {
      const line = text.slice(0, text.indexOf('\n') + 1)
      if (line !== '') next(() => (line === '1.0,saved\n' ? [] : ['error', line]))
      return line.length
    }),
)

const produceVersion = 9

const kafka = inOrder(
  call => {
    assert(call.kind === 'append')
    const topics = [{ name: call.space, partitions: [{ partition: 0, records: batchOf(call.items) }] }]
    return encodeRequest(produceSchema, produceVersion, { acks: -1, timeoutMs: 30_000, topics })
  },
  next => {
    const frames = new FrameSplitter()
    return chunk => {
      frames.push(chunk)
      for (let frame = frames.next(2 ** 20); frame !== null; frame = frames.next(2 ** 20)) {
        const { errorCode, baseOffset } = decodeResponse(produceSchema, produceVersion, frame).topics[0]!
          .partitions[0]!
        next(call => {
          assert(call.kind === 'append')
          return errorCode === 0 ? [String(baseOffset + call.items.length)] : ['error', String(errorCode)]
        })
      }
    }
  },
)

type OpenStream = (fields: readonly string[], onData: (bytes: Buffer) => void, onEnd?: () => void) => Stream

/** `sender` returns what sends one call. */
function overHttp2(
  sender: (open: OpenStream, onReply: OnReply) => (call: Call, onSent: () => void) => void,
): Protocol['open'] {
  return (socket, onReply, secured) => {
    const common = [
      ':method',
      'POST',
      ':scheme',
      secured === null ? 'http' : 'https',
      ':authority',
      'localhost',
    ]
    const authorization = secured === null ? [] : ['authorization', secured.authorization]
    // HTTP/2 would still acknowledge frames after the test has closed the sending side.
    const facade = new Duplex({
      read: () => {},
      write: (chunk, _, done) => (socket.writable ? socket.write(chunk, () => done()) : done()),
    })
    socket.on('data', chunk => facade.push(chunk))
    const connection = new ClientConnection(facade, {
      receiveWindowBytes: 65_535,
      onSettings() {},
      onClosed() {},
    })
    const send = sender(
      (fields, data, complete = () => {}) =>
        connection.request(encodeHeaders([...common, ...fields, ...authorization]), {
          data,
          complete,
          closed() {},
        })!,
      onReply,
    )
    return async burst => {
      await Promise.all(burst.map(call => new Promise<void>(resolve => send(call, resolve))))
      await new Promise<void>(resolve => connection.whenWritten(resolve))
    }
  }
}

const http2 = overHttp2((open, onReply) => (call, onSent) => {
  let text = ''
  const stream = open(
    [':path', '/command'],
    bytes => {
      text += bytes.toString('latin1')
    },
    () => onReply(call, jsonWords(call, JSON.parse(text))),
  )
  stream.write(Buffer.from(bodyOf(call)), onSent)
  stream.finish(null)
})

/** Opens a call of this method, and returns the stream with what sends a command on it. */
function grpcCall(open: OpenStream, method: string, onReply: OnReply) {
  const waiting: Call[] = []
  const reader = new GrpcReader(2 ** 26, () => assert.fail('a malformed response'))
  const fields = [
    ':path',
    `/clusterpb.ClusterNode/${method}`,
    'content-type',
    'application/grpc',
    'te',
    'trailers',
  ]
  const stream = open(fields, bytes => {
    reader.push(Buffer.from(bytes))
    for (let message = reader.next(); message !== null; message = reader.next()) {
      const [call, response] = [waiting.shift()!, CommandResponse.decode(message)]
      onReply(call, jsonWords(call, { error: response.error, ...replyJson(response) }))
    }
  })
  const send = (call: Call, onSent: () => void) => {
    const [command, key, ...args] = wordsOf(call) as [string, string]
    waiting.push(call)
    writeMessage(stream, CommandRequest.encode(requestOf({ command, key, args })).finish(), onSent)
  }
  return { stream, send }
}

const runCommand = overHttp2((open, onReply) => (call, onSent) => {
  const { stream, send } = grpcCall(open, 'RunCommand', onReply)
  send(call, onSent)
  stream.finish(null)
})

const streamCommand = overHttp2((open, onReply) => grpcCall(open, 'StreamCommand', onReply).send)

export const protocols: readonly Protocol[] = [
  { name: 'Redis', store: 'keys', kinds, isOrdered: true, identity: 'certificate', open: resp },
  { name: 'HTTP/1.1', store: 'keys', kinds, isOrdered: true, identity: 'password', open: http1 },
  { name: 'HTTP/2', store: 'keys', kinds, isOrdered: false, identity: 'password', open: http2 },
  { name: 'RunCommand', store: 'keys', kinds, isOrdered: false, identity: 'password', open: runCommand },
  { name: 'StreamCommand', store: 'keys', kinds, isOrdered: true, identity: 'password', open: streamCommand },
  {
    name: 'Loggerhead',
    store: 'objects',
    kinds: ['put'],
    isOrdered: true,
    identity: 'certificate',
    open: loggerhead,
  },
  {
    name: 'Kafka',
    store: 'records',
    kinds: ['append'],
    isOrdered: true,
    identity: 'certificate',
    open: kafka,
  },
]
