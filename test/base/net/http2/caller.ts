/** A manual client for a ServerConnection. It writes raw frames, including invalid ones, to an in-memory socket. */
import { Duplex } from 'node:stream'
import { HeaderDecoder, type HeaderList } from '../../../../src/base/net/http2/hpack.ts'
import {
  ServerConnection,
  type ServerConnectionOptions,
} from '../../../../src/base/net/http2/server-connection.ts'
import type { Stream, StreamReceiver } from '../../../../src/base/net/http2/stream.ts'

export const types = {
  data: 0,
  headers: 1,
  priority: 2,
  reset: 3,
  settings: 4,
  pushPromise: 5,
  ping: 6,
  goAway: 7,
  windowUpdate: 8,
  continuation: 9,
} as const
export const endStream = 1
export const ack = 1
export const endHeaders = 4
export const padded = 8
export const prioritized = 32

/** The error codes of RFC 9113, section 7. */
export const codes = {
  none: 0,
  protocol: 1,
  internal: 2,
  flowControl: 3,
  streamClosed: 5,
  frameSize: 6,
  refused: 7,
  cancel: 8,
  compression: 9,
  enhanceYourCalm: 11,
} as const

export const preface = Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n')

type Payload = Uint8Array | string | readonly number[]
const bytesOf = (payload: Payload): Buffer =>
  typeof payload === 'string' ? Buffer.from(payload, 'latin1') : Buffer.from(payload as Uint8Array)

export function frame(type: number, flags: number, stream: number, payload: Payload = []): Buffer {
  const bytes = bytesOf(payload)
  const head = Buffer.alloc(9)
  head.writeUIntBE(bytes.byteLength, 0, 3)
  head[3] = type
  head[4] = flags
  head.writeUInt32BE(stream, 5)
  return Buffer.concat([head, bytes])
}

export function uint32(value: number): Buffer {
  const bytes = Buffer.alloc(4)
  bytes.writeUInt32BE(value)
  return bytes
}

export function settingsFrame(...values: readonly (readonly [id: number, value: number])[]): Buffer {
  const each = values.map(([id, value]) => Buffer.concat([Buffer.from([0, id]), uint32(value)]))
  return frame(types.settings, 0, 0, Buffer.concat(each))
}

export const windowFrame = (stream: number, bytes: number) =>
  frame(types.windowUpdate, 0, stream, uint32(bytes))
export const resetFrame = (stream: number, code: number = codes.cancel) =>
  frame(types.reset, 0, stream, uint32(code))
export const pingFrame = (payload = 'pingpong') => frame(types.ping, 0, 0, payload)
export const dataFrame = (stream: number, payload: Payload, flags = 0) =>
  frame(types.data, flags, stream, payload)

/** Encodes headers as literals, without a table. */
export function block(...list: string[]): Buffer {
  const text = (value: string) => {
    const bytes = Buffer.from(value, 'latin1')
    const long = bytes.byteLength - 127
    const length =
      long < 0 ? [bytes.byteLength] : [127, (long & 127) | 128, ((long >> 7) & 127) | 128, long >> 14]
    return Buffer.concat([Buffer.from(length), bytes])
  }
  return Buffer.concat(
    list.map((each, i) => (i % 2 === 0 ? Buffer.concat([Buffer.of(0), text(each)]) : text(each))),
  )
}

export const requestOf = (path: string, ...more: string[]) =>
  block(':method', 'POST', ':scheme', 'http', ':path', path, ':authority', 'a', ...more)

/** Starts a call. The request stays open unless `flags` end it. */
export const callFrame = (stream: number, flags = 0, path = '/') =>
  frame(types.headers, endHeaders | flags, stream, requestOf(path))

export interface Frame {
  readonly type: number
  readonly flags: number
  readonly stream: number
  readonly payload: Buffer
}

/** Parses the complete frames in `bytes`. */
export function framesOf(bytes: Buffer): { readonly frames: Frame[]; readonly rest: Buffer } {
  const frames: Frame[] = []
  let at = 0
  while (bytes.byteLength - at >= 9) {
    const length = bytes.readUIntBE(at, 3)
    if (at + 9 + length > bytes.byteLength) break
    frames.push({
      type: bytes[at + 3]!,
      flags: bytes[at + 4]!,
      stream: bytes.readUInt32BE(at + 5),
      payload: bytes.subarray(at + 9, at + 9 + length),
    })
    at += 9 + length
  }
  return { frames, rest: bytes.subarray(at) }
}

/** Describes a frame as text, for comparisons. */
export function reported({ type, flags, stream, payload }: Frame): string {
  switch (type) {
    case types.data:
      return `data ${stream} ${payload.byteLength}${flags & endStream ? ' end' : ''}`
    case types.headers:
      return `headers ${stream}${flags & endStream ? ' end' : ''}`
    case types.reset:
      return `reset ${stream} ${payload.readUInt32BE(0)}`
    case types.settings:
      return flags & ack ? 'settings ack' : 'settings'
    case types.ping:
      return `ping${flags & ack ? ' ack' : ''} ${payload.toString('latin1')}`
    case types.goAway:
      return `goaway ${payload.readUInt32BE(0)} ${payload.readUInt32BE(4)}`
    case types.windowUpdate:
      return `window ${stream} ${payload.readUInt32BE(0)}`
    default:
      return `${type} ${stream}`
  }
}

/** Waits one turn of the event loop, after which all pending output has been written. */
export const turn = () => new Promise<void>(resolve => setImmediate(resolve))

/** The server's socket. `come` delivers the client's bytes, and `went` holds the server's. */
export class FakeSocket extends Duplex {
  isEnded = false
  /** Whether the client has stopped reading. */
  isStuck = false
  private went: Buffer[] = []
  private goOn: (() => void)[] = []

  override _read(): void {}

  override _write(chunk: Buffer, _encoding: string, callback: () => void): void {
    // Copies the chunk, because the server may keep writing to the buffer behind it.
    this.went.push(Buffer.from(chunk))
    if (this.isStuck) this.goOn.push(callback)
    else callback()
  }

  override _final(callback: () => void): void {
    this.isEnded = true
    callback()
  }

  come(bytes: Buffer): void {
    if (!this.destroyed) this.push(bytes)
  }

  /** Resumes reading. */
  unstick(): void {
    this.isStuck = false
    for (const callback of this.goOn.splice(0)) callback()
  }

  /** Returns the bytes written since the last call. */
  written(): Buffer {
    return Buffer.concat(this.went.splice(0))
  }
}

/** A call as its handler sees it. */
export class Served implements StreamReceiver {
  readonly stream: Stream
  readonly list: HeaderList
  readonly chunks: Buffer[] = []
  completed = 0
  /** How often it was notified that all output was handed to the operating system. */
  flushCount = 0
  /** The argument of each `closed` call. */
  readonly closings: boolean[] = []

  constructor(stream: Stream, list: HeaderList) {
    this.stream = stream
    this.list = list
  }

  get body(): Buffer {
    return Buffer.concat(this.chunks)
  }

  get bytes(): number {
    return this.chunks.reduce((sum, each) => sum + each.byteLength, 0)
  }

  data(bytes: Buffer): void {
    this.chunks.push(bytes)
  }

  complete(): void {
    this.completed++
  }

  taken(): void {
    this.flushCount++
  }

  closed(wasAborted: boolean): void {
    this.closings.push(wasAborted)
  }
}

export interface CallerOptions extends Partial<ServerConnectionOptions> {
  /** Called when each call starts. */
  readonly onCall?: (call: Served) => void
  readonly create?: (stream: Stream, headers: HeaderList) => Served
}

export function connectionOf(socket: Duplex, options: CallerOptions): ServerConnection {
  const create = options.create ?? ((stream, headers) => new Served(stream, headers))
  return new ServerConnection(socket, {
    receiveWindowBytes: 128 * 1024,
    streamsMax: 5,
    lingeringMax: 7,
    open: (stream, headers) => {
      const call = create(stream, headers)
      options.onCall?.(call)
      return call
    },
    onSettings: () => {},
    onClosed: () => {},
    ...options,
  })
}

export const okBlock = block(':status', '200')
export const endBlock = block('grpc-status', '0')

export class Caller {
  readonly socket = new FakeSocket()
  readonly connection: ServerConnection
  readonly served: Served[] = []
  readonly closings: (string | null)[] = []
  receivedSettings = 0
  private rest: Buffer = Buffer.alloc(0)

  constructor(options: CallerOptions = {}) {
    this.connection = connectionOf(this.socket as Duplex, {
      ...options,
      onCall: call => {
        this.served.push(call)
        options.onCall?.(call)
      },
      onSettings: () => this.receivedSettings++,
      onClosed: reason => this.closings.push(reason),
    })
  }

  /** Returns a client that has sent its preface and settings and read the server's responses. */
  static async greeted(
    options: CallerOptions = {},
    ...values: readonly (readonly [id: number, value: number])[]
  ): Promise<Caller> {
    const caller = new Caller(options)
    await caller.send(preface, settingsFrame(...values), frame(types.settings, ack, 0))
    return caller
  }

  /** Sends frames and returns those received since the last call. */
  async send(...frames: readonly Buffer[]): Promise<Frame[]> {
    this.socket.come(Buffer.concat(frames))
    return this.received()
  }

  async received(): Promise<Frame[]> {
    await turn()
    await turn()
    const { frames, rest } = framesOf(Buffer.concat([this.rest, this.socket.written()]))
    this.rest = rest
    return frames
  }

  /** Like `send`, but returns the frames as text. */
  async exchange(...frames: readonly Buffer[]): Promise<string[]> {
    return (await this.send(...frames)).map(reported)
  }
}

export const readBlock = (bytes: Buffer): HeaderList =>
  new HeaderDecoder({ listBytesMax: 1_000_000 }).decode(bytes)!
