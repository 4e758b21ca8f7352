/** Every protocol on every port that serves it, each with a minimal client behind one interface. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { type ClientHttp2Stream, connect as connectHttp2, type OutgoingHttpHeaders } from 'node:http2'
import { connect as connectTcp, type Socket } from 'node:net'
import { connect as connectTls } from 'node:tls'
import { status } from '@grpc/grpc-js'
import { CommandRequest } from '../../../src/base/gen/clusterpb/cluster.ts'
import { Fifo } from '../../../src/base/lib/fifo.ts'
import { kafkaClient } from './kafka-client.ts'

export type Outcome =
  | 'ok'
  | 'unauthenticated'
  | 'denied'
  | 'too-large'
  | 'overloaded'
  | 'unavailable'
  | 'unknown'
  | 'closed'

export interface Client {
  readonly socket: Socket
  /** Sends a request that makes the node execute one command on the key or namespace `k`. Requests may overlap. */
  request(): Promise<Outcome>
  /** Like `request`, for a write of about `bytes`. The read port of Loggerhead gets a read of that size. */
  write(bytes: number): Promise<Outcome>
  /** Sends a request that exceeds the protocol's size limit. */
  oversized(): Promise<Outcome>
  /** Sends a request that is expected to fail, and returns the error as the user would see it. */
  errorText(): Promise<string>
  /** While false, the client reads no responses. */
  setReading(isReading: boolean): void
}

export interface Endpoint {
  readonly name: string
  /** The name by which a server listens for it on a port of its own; undefined for the shared port. */
  readonly port: string | undefined
  readonly alpn?: string
  /** The protocol's name, if `port` does not give it. */
  readonly protocol?: string
  readonly hasLogin: boolean
  /** What a client may see instead of an error that the protocol cannot always express. */
  readonly substitutes?: Partial<Record<Outcome, readonly Outcome[]>>
  /** `login` is `user:password`. */
  client(socket: Socket, login?: string): Client
}

export function assertOutcome(
  { substitutes }: Endpoint,
  actual: Outcome,
  expected: Outcome,
  message?: string,
): void {
  if (substitutes?.[expected]?.includes(actual) !== true) assert.equal(actual, expected, message)
}

export interface TlsIdentity {
  readonly ca: string
  readonly cert?: string
  readonly key?: string
}

export async function openSocket(
  { alpn }: Pick<Endpoint, 'alpn'>,
  port: number,
  tls?: TlsIdentity,
): Promise<Socket> {
  const host = '127.0.0.1'
  const read = (path: string | undefined) => (path === undefined ? undefined : readFileSync(path))
  const socket =
    tls === undefined
      ? connectTcp({ host, port })
      : connectTls({
          host,
          port,
          ca: read(tls.ca),
          cert: read(tls.cert),
          key: read(tls.key),
          ALPNProtocols: alpn === undefined ? [] : [alpn],
        })
  await once(socket, tls === undefined ? 'connect' : 'secureConnect')
  return socket.on('error', () => {})
}

const tooLarge = Buffer.alloc(17 * 1024 * 1024, 'x')
const basic = (login: string) => `Basic ${Buffer.from(login).toString('base64')}`

/** Finds the first response in `text`: its length, which may exceed what has arrived, and its outcome. */
type ReadResponse = (text: string) => readonly [length: number, outcome: Outcome] | null

/** A client of a protocol that responds in the order of the requests. */
function orderedClient(
  socket: Socket,
  read: ReadResponse,
  request: string,
  write: (value: Buffer) => readonly (string | Buffer)[],
  oversized = write(tooLarge),
): Client & { send(parts: readonly string[]): Promise<Outcome> } {
  const waiting = new Fifo<(outcome: Outcome) => void>()
  const early = new Fifo<Outcome>()
  let text = ''
  let latest = ''
  let current: ReturnType<ReadResponse> = null
  socket.on('data', (chunk: Buffer) => {
    text += chunk.toString('latin1')
    for (current ??= read(text); current !== null && current[0] <= text.length; current = read(text)) {
      latest = text.slice(0, Math.min(current[0], 4_096))
      text = text.slice(current[0])
      const resolve = waiting.shift()
      if (resolve === undefined) early.push(current[1])
      else resolve(current[1])
    }
  })
  socket.on('close', () => {
    for (const resolve of waiting) resolve('closed')
  })
  const send = async (parts: readonly (string | Buffer)[]): Promise<Outcome> => {
    if (early.length > 0) return early.shift()!
    if (socket.closed) return 'closed'
    for (const part of parts) socket.write(part)
    return new Promise(resolve => waiting.push(resolve))
  }
  return {
    socket,
    send,
    request: () => send([request]),
    write: bytes => send(write(tooLarge.subarray(0, bytes))),
    oversized: () => send(oversized),
    errorText: () => send([request]).then(() => latest),
    setReading: isReading => void (isReading ? socket.resume() : socket.pause()),
  }
}

const outcomeOfText: readonly (readonly [RegExp, Outcome])[] = [
  [/NOAUTH|WRONGPASS/, 'unauthenticated'],
  [/NOPERM/, 'denied'],
  [/too large|invalid query/, 'too-large'],
  [/max number of clients|too many connections/, 'overloaded'],
  [/LOADING/, 'unavailable'],
  [/outcome unknown/, 'unknown'],
]

function errorOutcome(line: string): Outcome {
  const found = outcomeOfText.find(([pattern]) => pattern.test(line))
  if (found === undefined) throw new Error(`unexpected response: ${line}`)
  return found[1]
}

const readResp: ReadResponse = text => {
  const end = text.indexOf('\r\n')
  if (end < 0) return null
  if (text[0] === '-') return [end + 2, errorOutcome(text.slice(0, end))]
  const bulk = text[0] === '$' ? Number(text.slice(1, end)) : -1
  return [end + 2 + (bulk < 0 ? 0 : bulk + 2), 'ok']
}

function respClient(socket: Socket, login?: string): Client {
  const set = (value: Buffer) => [`*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$${value.length}\r\n`, value, '\r\n']
  const client = orderedClient(socket, readResp, 'GET k\r\n', set)
  if (login === undefined) return client
  // The first request is pipelined behind AUTH, whose failure is reported in its place.
  const loggedIn = client.send([`AUTH ${login.replace(':', ' ')}\r\n`])
  const request = async () => {
    const [first, outcome] = await Promise.all([loggedIn, client.request()])
    return first === 'ok' ? outcome : first
  }
  return { ...client, request }
}

const readLoggerhead: ReadResponse = text => {
  const found = /^1\.0,(done|saved|".*")\n/m.exec(text)
  if (found === null) return null
  return [found.index + found[0].length, found[1]!.startsWith('"') ? errorOutcome(found[1]!) : 'ok']
}

/** `long` is a request that ends with a number, which zeros may follow. */
const loggerheadClient = (request: string, long: string) => (socket: Socket) =>
  orderedClient(socket, readLoggerhead, request, value => [long, Buffer.alloc(value.length, '0'), '\n'])

const outcomeOfHttp: Readonly<Record<number, Outcome>> = {
  200: 'ok',
  201: 'ok',
  204: 'ok',
  401: 'unauthenticated',
  403: 'denied',
  413: 'too-large',
  429: 'overloaded',
  503: 'unavailable',
}

const readHttp1: ReadResponse = text => {
  const end = text.indexOf('\r\n\r\n')
  if (end < 0) return null
  const length = Number(/^content-length: (\d+)/im.exec(text.slice(0, end))![1])
  return [end + 4 + length, outcomeOfHttp[Number(text.slice(9, 12))]!]
}

function http1Client(socket: Socket, login?: string): Client {
  const head = (method: string) =>
    `${method} /kv/k HTTP/1.1\r\nhost: localhost\r\n${login === undefined ? '' : `authorization: ${basic(login)}\r\n`}`
  const put = ({ length }: Buffer) => `${head('PUT')}content-length: ${length}\r\n\r\n`
  return orderedClient(socket, readHttp1, `${head('GET')}\r\n`, value => [put(value), value], [put(tooLarge)])
}

const outcomeOfGrpc: Readonly<Record<number, Outcome>> = {
  [status.OK]: 'ok',
  [status.UNAUTHENTICATED]: 'unauthenticated',
  [status.PERMISSION_DENIED]: 'denied',
  [status.RESOURCE_EXHAUSTED]: 'overloaded',
  [status.UNAVAILABLE]: 'unavailable',
}

type Http2Request = readonly [headers: OutgoingHttpHeaders, body: Buffer | null]

function http2Client(
  socket: Socket,
  login: string | undefined,
  request: Http2Request,
  write: (value: Buffer) => Http2Request,
): Client {
  const session = connectHttp2('http://localhost', { createConnection: () => socket, maxSessionMemory: 100 })
  session.on('error', () => {})
  const streams = new Set<ClientHttp2Stream>()
  let isPaused = false
  const send = ([headers, body]: Http2Request, onText?: (text: string) => void) =>
    new Promise<Outcome>(resolve => {
      if (session.closed || session.destroyed) return resolve('closed')
      const stream = session.request({
        ...headers,
        ...(login === undefined ? {} : { authorization: basic(login) }),
      })
      let outcome: Outcome = 'closed'
      const read = (fields: Readonly<Record<string, unknown>>) => {
        onText?.(decodeURIComponent(String(fields['grpc-message'] ?? '')))
        if (fields['roundhouse-error'] === 'TOO_LARGE') outcome = 'too-large'
        else if (fields['grpc-status'] !== undefined) outcome = outcomeOfGrpc[Number(fields['grpc-status'])]!
        else if (headers.te === undefined) outcome = outcomeOfHttp[Number(fields[':status'])]!
      }
      stream.on('response', read).on('trailers', read)
      if (onText !== undefined) stream.on('data', chunk => onText(String(chunk)))
      stream.on('error', () => {})
      for (const event of ['end', 'close']) stream.on(event, () => resolve(outcome))
      streams.add(stream.once('close', () => streams.delete(stream)))
      if (!isPaused) stream.resume()
      if (body !== null) stream.end(body)
    })
  return {
    socket,
    request: () => send(request),
    write: bytes => send(write(tooLarge.subarray(0, bytes))),
    oversized: () => send(write(tooLarge)),
    async errorText() {
      const parts: string[] = []
      await send(request, text => parts.push(text))
      return parts.join('')
    },
    setReading(isReading) {
      isPaused = !isReading
      for (const stream of streams) isReading ? stream.resume() : stream.pause()
    },
  }
}

function grpcRequest(value: Buffer): Http2Request {
  const fields = value.length === 0 ? { command: 'GET' } : { command: 'SET', args: [value] }
  const message = CommandRequest.encode(CommandRequest.fromPartial({ key: 'k', ...fields })).finish()
  const prefix = Buffer.alloc(5)
  prefix.writeUInt32BE(message.length, 1)
  const path = '/clusterpb.ClusterNode/RunCommand'
  return [
    { ':method': 'POST', ':path': path, 'content-type': 'application/grpc', te: 'trailers' },
    Buffer.concat([prefix, message]),
  ]
}

const grpcRequests = [grpcRequest(Buffer.alloc(0)), grpcRequest] as const
const http2Requests: readonly [Http2Request, (value: Buffer) => Http2Request] = [
  [{ ':path': '/kv/k' }, null],
  value => [{ ':method': 'PUT', ':path': '/kv/k' }, value],
]

export const endpoints: readonly Endpoint[] = [
  {
    name: 'gRPC on the shared port',
    port: undefined,
    alpn: 'h2',
    hasLogin: true,
    client: (socket, login) => http2Client(socket, login, ...grpcRequests),
  },
  {
    name: 'HTTP/2 on the shared port',
    port: undefined,
    alpn: 'h2',
    hasLogin: true,
    client: (socket, login) => http2Client(socket, login, ...http2Requests),
  },
  {
    name: 'HTTP/1.1 on the shared port',
    port: undefined,
    alpn: 'http/1.1',
    hasLogin: true,
    client: http1Client,
  },
  { name: 'HTTP/1.1 on the HTTP port', port: 'http', hasLogin: true, client: http1Client },
  { name: 'RESP on the shared port', port: undefined, hasLogin: true, client: respClient },
  { name: 'RESP on the Redis port', port: 'redis', hasLogin: true, client: respClient },
  { name: 'RESP on the cluster port', port: 'redis-cluster', hasLogin: true, client: respClient },
  {
    name: 'Kafka on the shared port',
    port: undefined,
    protocol: 'kafka',
    hasLogin: true,
    substitutes: { unauthenticated: ['denied', 'closed'], overloaded: ['closed'], unavailable: ['closed'] },
    client: kafkaClient,
  },
  {
    name: 'Loggerhead on the read port',
    port: 'loggerhead-read',
    hasLogin: false,
    client: loggerheadClient('GET k id\n', 'POLY k 0 0 1 1.'),
  },
  {
    name: 'Loggerhead on the write port',
    port: 'loggerhead-write',
    hasLogin: false,
    client: loggerheadClient('SAVE k id 1 2\n', 'SAVE k id 1 2.'),
  },
]
