/** Clients that send prepared bytes and only count the responses, so that nearly all measured work is the nodes'. */
import { grpcFrame } from '../../src/base/net/grpc/frame.ts'
import {
  encodeFrame,
  encodeHeaderFrames,
  encodeSettings,
  encodeUint32,
  flags,
  frameHeaderBytes,
  frameTypes,
  initialWindowBytes,
  preface,
  settings,
  windowBytesMax,
} from '../../src/base/net/http2/frame.ts'
import { requestBlock } from '../../src/base/net/http2/grpc-call.ts'
import { connectRaw } from '../support/simulation/network.ts'

/** Some requests that are sent together. The same connection sends the next ones when all responses have arrived. */
export interface Request {
  readonly bytes: Buffer
  readonly responses: number
}

/** Throws from the event loop if a response is an error. `done` receives the end of the last response. */
export type Connection = (request: Request, done: (response: Buffer) => void) => void

/** Sends one request after another. */
export interface Client {
  readonly connection: Connection
  readonly next: () => Request
}

/** Returns the length of the response at `at`, or 0 if it is incomplete. */
export type Framing = (bytes: Buffer, at: number) => number

const noBytes: Buffer = Buffer.alloc(0)

/** Calls `take` with each complete unit of the received bytes. */
function receiver(lengthAt: Framing, take: (bytes: Buffer, from: number, to: number) => void) {
  let rest = noBytes
  return (chunk: Buffer) => {
    const bytes = rest.length === 0 ? chunk : Buffer.concat([rest, chunk])
    let at = 0
    for (let length = lengthAt(bytes, at); length > 0; length = lengthAt(bytes, at)) {
      take(bytes, at, at + length)
      at += length
    }
    rest = at === bytes.length ? noBytes : bytes.subarray(at)
  }
}

/** A connection of a protocol that responds in order. */
export function orderedConnection(port: number, lengthAt: Framing): Connection {
  let missing = 0
  let onDone: (response: Buffer) => void
  const send = connectRaw(
    port,
    receiver(lengthAt, (bytes, from, to) => {
      if (--missing === 0) onDone(from === 0 && to === bytes.length ? bytes : bytes.subarray(from, to))
    }),
  )
  return ({ bytes, responses }, done) => {
    missing = responses
    onDone = done
    send(bytes)
  }
}

// --- RESP ---------------------------------------------------------------------------------------------------------------

export function respRequest(commands: readonly (readonly string[])[]): Request {
  const encode = (words: readonly string[]) =>
    `*${words.length}\r\n${words.map(word => `$${word.length}\r\n${word}\r\n`).join('')}`
  return { bytes: Buffer.from(commands.map(encode).join(''), 'latin1'), responses: commands.length }
}

const respTypes = { array: 0x2a, bulk: 0x24, error: 0x2d, integer: 0x3a } as const

/** No workload expects a nil, or a reply that is a negative integer, with which BullMQ's scripts report a failure. */
function respLengthAt(bytes: Buffer, from: number): number {
  let at = from
  for (let values = 1; values > 0; values--) {
    const start = at
    while (at < bytes.length && bytes[at] !== 0x0a) at++
    if (at++ >= bytes.length) return 0
    const type = bytes[start]
    const isNegative = bytes[start + 1] === 0x2d
    if (type === respTypes.error || (isNegative && (start === from || type !== respTypes.integer)))
      throw new Error(`a command failed: ${bytes.toString('latin1', start, at)}`)
    if (type !== respTypes.array && type !== respTypes.bulk) continue
    let count = 0
    for (let digit = start + 1; digit < at - 2; digit++) count = 10 * count + bytes[digit]! - 0x30
    if (type === respTypes.array) values += count
    else at += count + 2
  }
  return at > bytes.length ? 0 : at - from
}

export const respConnection = (port: number): Connection => orderedConnection(port, respLengthAt)

// --- Unary gRPC ---------------------------------------------------------------------------------------------------------

/** The frames have no stream ID yet. The message must fit in one frame. */
export function grpcRequest(path: string, message: Uint8Array): Request {
  const headers = encodeHeaderFrames(0, requestBlock(path, 'localhost', false), false)
  const data = encodeFrame(frameTypes.data, flags.endStream, 0, grpcFrame(message))
  return { bytes: Buffer.concat([headers, data]), responses: 1 }
}

function frameLengthAt(bytes: Buffer, at: number): number {
  if (bytes.length - at < frameHeaderBytes) return 0
  const length = frameHeaderBytes + bytes.readUIntBE(at, 3)
  return at + length > bytes.length ? 0 : length
}

/** Calls may overlap. `done` receives the response's gRPC frame. A request can be sent only once. */
export function grpcConnection(port: number): Connection {
  const calls = new Map<number, { response: Buffer | null; readonly done: (response: Buffer) => void }>()
  const take = (bytes: Buffer, from: number, to: number) => {
    const type = bytes[from + 3]
    const isEnd = (bytes[from + 4]! & flags.endStream) !== 0
    const stream = bytes.readUInt32BE(from + 5)
    const call = calls.get(stream)!
    if (type === frameTypes.data) {
      const part = bytes.subarray(from + frameHeaderBytes, to)
      call.response = call.response === null ? part : Buffer.concat([call.response, part])
    } else if (type === frameTypes.headers && isEnd) {
      if (call.response === null) throw new Error(`a call failed: ${bytes.toString('latin1', from, to)}`)
      calls.delete(stream)
      call.done(call.response)
    } else if ((type === frameTypes.ping || type === frameTypes.settings) && !isEnd) {
      const payload = type === frameTypes.ping ? bytes.subarray(from + frameHeaderBytes, to) : noBytes
      send(encodeFrame(type, flags.ack, 0, payload))
    }
  }
  const send = connectRaw(port, receiver(frameLengthAt, take))
  send(preface)
  send(encodeSettings([[settings.initialWindowSize, windowBytesMax]]))
  send(encodeFrame(frameTypes.windowUpdate, 0, 0, encodeUint32(windowBytesMax - initialWindowBytes)))
  let stream = -1
  return ({ bytes }, done) => {
    stream += 2
    bytes.writeUInt32BE(stream, 5)
    bytes.writeUInt32BE(stream, frameLengthAt(bytes, 0) + 5)
    calls.set(stream, { response: null, done })
    send(bytes)
  }
}

export const responseTo = (connection: Connection, request: Request): Promise<Buffer> =>
  new Promise(resolve => connection(request, resolve))
