/**
 * HTTP/2 frames (RFC 9113, sections 4 and 6).
 *
 * ```
 *  length (3 bytes) · type (1) · flags (1) · stream (4, the first bit is reserved) · payload
 * ```
 */
import { ByteReader } from '../../lib/byte-reader.ts'
import { readUint32 } from '../../lib/bytes.ts'

export const frameHeaderBytes = 9
/** The default SETTINGS_MAX_FRAME_SIZE, which every peer accepts. We never send or accept larger frames. */
export const framePayloadMax = 16_384
export const initialWindowBytes = 65_535
export const windowBytesMax = 2 ** 31 - 1
export const preface = Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n')

export const frameTypes = {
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

export const flags = { endStream: 1, ack: 1, endHeaders: 4, padded: 8, priority: 32 } as const

export const settings = {
  headerTableSize: 1,
  enablePush: 2,
  concurrentStreamsMax: 3,
  initialWindowSize: 4,
  frameSizeMax: 5,
  headerListSizeMax: 6,
} as const

export const errorCodes = {
  none: 0,
  protocol: 1,
  internal: 2,
  flowControl: 3,
  streamClosed: 5,
  frameSize: 6,
  refusedStream: 7,
  cancel: 8,
  compression: 9,
  enhanceYourCalm: 11,
} as const

/** A protocol violation by the peer that closes the whole connection (section 5.4.1). */
export class ConnectionError extends Error {
  readonly code: number

  constructor(code: number, reason: string) {
    super(reason)
    this.code = code
  }
}

export function writeFrameHeader(
  into: Uint8Array,
  at: number,
  length: number,
  type: number,
  flag: number,
  stream: number,
): void {
  into[at] = length >>> 16
  into[at + 1] = length >>> 8
  into[at + 2] = length
  into[at + 3] = type
  into[at + 4] = flag
  into[at + 5] = stream >>> 24
  into[at + 6] = stream >>> 16
  into[at + 7] = stream >>> 8
  into[at + 8] = stream
}

export function encodeFrame(type: number, flag: number, stream: number, payload: Uint8Array): Buffer {
  const frame = Buffer.allocUnsafe(frameHeaderBytes + payload.length)
  writeFrameHeader(frame, 0, payload.length, type, flag, stream)
  frame.set(payload, frameHeaderBytes)
  return frame
}

export function encodeSettings(values: readonly (readonly [id: number, value: number])[]): Buffer {
  const payload = Buffer.allocUnsafe(values.length * 6)
  values.forEach(([id, value], i) => {
    payload.writeUInt16BE(id, i * 6)
    payload.writeUInt32BE(value, i * 6 + 2)
  })
  return encodeFrame(frameTypes.settings, 0, 0, payload)
}

export function encodeUint32(value: number): Buffer {
  const bytes = Buffer.allocUnsafe(4)
  bytes.writeUInt32BE(value)
  return bytes
}

/** Encodes a header block as a HEADERS frame, followed by CONTINUATION frames if it does not fit. */
export function encodeHeaderFrames(stream: number, block: Uint8Array, isLast: boolean): Buffer {
  const frames: Buffer[] = []
  for (let from = 0; from === 0 || from < block.length; from += framePayloadMax) {
    const part = block.subarray(from, from + framePayloadMax)
    const isEnd = from + framePayloadMax >= block.length
    const type = from === 0 ? frameTypes.headers : frameTypes.continuation
    const flag = (isEnd ? flags.endHeaders : 0) | (from === 0 && isLast ? flags.endStream : 0)
    frames.push(encodeFrame(type, flag, stream, part))
  }
  return frames.length === 1 ? frames[0]! : Buffer.concat(frames)
}

/** The payload is a view of bytes that are never overwritten, unless the reader is transient. */
export type FrameHandler = (type: number, flag: number, stream: number, payload: Buffer) => void

/** Splits incoming chunks into frames. Only a frame that spans chunks is copied, and at most one frame is buffered. */
export class FrameReader {
  /** An incomplete frame, of which `filled` bytes have arrived. It grows to the full size once the header is known. */
  private partial: Buffer = Buffer.alloc(frameHeaderBytes)
  private filled = 0
  private reused: Buffer | null = null

  /** A transient reader assembles all frames in one buffer, so a payload is valid only while it is being handled. */
  makeTransient(): void {
    this.reused = Buffer.allocUnsafeSlow(frameHeaderBytes + framePayloadMax)
  }

  /** Calls `take` for each complete frame. Throws ConnectionError. */
  read(chunk: Buffer, take: FrameHandler): void {
    let at = this.filled === 0 ? 0 : this.complete(chunk, take)
    const views = new ByteReader(chunk)
    while (chunk.length - at >= frameHeaderBytes) {
      const end = at + frameBytes(chunk, at)
      if (end > chunk.length) break
      deliver(views, at, end, take)
      at = end
    }
    if (at === chunk.length) return
    this.filled = 0
    this.partial = Buffer.allocUnsafeSlow(frameHeaderBytes)
    this.fill(chunk, at)
  }

  /** Continues the incomplete frame and returns the number of bytes consumed from the chunk. */
  private complete(chunk: Buffer, take: FrameHandler): number {
    const at = this.fill(chunk, 0)
    if (this.filled < this.partial.length || this.filled < frameBytes(this.partial, 0)) return at
    this.filled = 0
    deliver(new ByteReader(this.partial), 0, this.partial.length, take)
    return at
  }

  private fill(chunk: Buffer, from: number): number {
    let at = from + this.copy(chunk, from)
    if (this.filled === frameHeaderBytes && this.partial.length === frameHeaderBytes) {
      const header = this.partial
      const bytes = frameBytes(header, 0)
      this.partial = this.reused?.subarray(0, bytes) ?? Buffer.allocUnsafeSlow(bytes)
      this.partial.set(header)
      at += this.copy(chunk, at)
    }
    return at
  }

  private copy(chunk: Buffer, from: number): number {
    const bytes = Math.min(chunk.length - from, this.partial.length - this.filled)
    chunk.copy(this.partial, this.filled, from, from + bytes)
    this.filled += bytes
    return bytes
  }
}

function deliver(views: ByteReader, from: number, to: number, take: FrameHandler): void {
  const { bytes } = views
  const stream = readUint32(bytes, from + 5) & 0x7fffffff
  take(bytes[from + 3]!, bytes[from + 4]!, stream, views.bufferOf(from + frameHeaderBytes, to))
}

/** Returns the size of the frame that starts at `at`, including its header. */
function frameBytes(bytes: Buffer, at: number): number {
  const length = readUint32(bytes, at) >>> 8
  if (length > framePayloadMax)
    throw new ConnectionError(
      errorCodes.frameSize,
      `frame of ${length} bytes exceeds the limit of ${framePayloadMax}`,
    )
  return frameHeaderBytes + length
}
