/**
 * Reassembles gRPC messages from the chunks of a call's byte stream:
 *
 * ```
 *  compressed flag (0 or 1) · length (4 bytes, big-endian) · message
 * ```
 * (https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md)
 */
import { ByteReader } from '../../lib/byte-reader.ts'
import { readUint32 } from '../../lib/bytes.ts'
import { framePrefixBytes } from './frame.ts'

const smallBytes = 512
const blockBytes = 4096
const noBytes = Buffer.alloc(0)

/** Why a message is rejected: it is compressed although compression is not allowed, or it exceeds the size limit. */
export type Unreadable = 'compressed' | { readonly bytes: number; readonly max: number }

export class GrpcReader {
  /** Whether the message last returned by `next` is compressed. */
  isCompressed = false
  private readonly bytesMax: number
  private readonly mayCompress: boolean
  private readonly errorFor: (reason: Unreadable) => Error
  private parts: Buffer[] = []
  private bytes = 0
  /** Buffer that coalesces small chunks. The last part is a view of it, unless `blockBytes` marks it as full. */
  private block = noBytes
  private blockBytes = blockBytes

  /** `bytesMax` limits the size of one message. `errorFor` creates the error to throw for a rejected message. */
  constructor(bytesMax: number, errorFor: (reason: Unreadable) => Error, mayCompress = false) {
    this.bytesMax = bytesMax
    this.mayCompress = mayCompress
    this.errorFor = errorFor
  }

  /** True if no bytes are buffered, so the input so far ended at a message boundary. */
  get isEmpty(): boolean {
    return this.bytes === 0
  }

  get heldBytes(): number {
    return this.bytes
  }

  /** The size of the incomplete message, or 0 while that is unknown. */
  get expectedBytes(): number {
    const [first] = this.parts
    return first === undefined || first.length < framePrefixBytes
      ? 0
      : framePrefixBytes + readUint32(first, 1)
  }

  push(chunk: Buffer): void {
    this.bytes += chunk.length
    if (chunk.length >= smallBytes || this.parts.length === 0) {
      if (this.parts.length === 0) this.parts = [chunk]
      else this.parts.push(detached(chunk))
      this.blockBytes = blockBytes
      return
    }
    // A view takes far more memory than a tiny chunk, so coalesce the chunks of a sender that sends byte by byte.
    const isFull = this.blockBytes + chunk.length > blockBytes
    if (isFull) {
      this.block = Buffer.allocUnsafeSlow(blockBytes)
      this.blockBytes = 0
    }
    chunk.copy(this.block, this.blockBytes)
    this.blockBytes += chunk.length
    const part = this.block.subarray(0, this.blockBytes)
    if (isFull) this.parts.push(part)
    else this.parts[this.parts.length - 1] = part
  }

  /**
   * Returns the next message as a view of the input, or null if it is incomplete. Throws as soon as the prefix is
   * invalid.
   */
  next(): Buffer | null {
    if (this.bytes < framePrefixBytes) return this.keep()
    let first = this.parts[0]!
    if (first.length < framePrefixBytes) first = this.joined()
    this.isCompressed = first[0] === 1
    if (first[0] !== 0 && !(this.isCompressed && this.mayCompress)) throw this.errorFor('compressed')
    const bytes = readUint32(first, 1)
    if (bytes > this.bytesMax) throw this.errorFor({ bytes, max: this.bytesMax })
    const end = framePrefixBytes + bytes
    if (this.bytes < end) return this.keep()
    this.blockBytes = blockBytes
    if (first.length < end) first = this.joined()
    this.bytes -= end
    const views = new ByteReader(first)
    if (first.length === end) this.parts.shift()
    else this.parts[0] = views.bufferOf(end, first.length)
    return views.bufferOf(framePrefixBytes, end)
  }

  /** Retains an incomplete message until the rest arrives. */
  private keep(): null {
    if (this.parts.length === 1) this.parts[0] = detached(this.parts[0]!)
    return null
  }

  private joined(): Buffer {
    const all = Buffer.concat(this.parts, this.bytes)
    this.parts = [all]
    this.blockBytes = blockBytes
    return all
  }
}

/** Copies a view that is a small part of its buffer, so that it does not retain a whole 64 KiB socket read. */
function detached(bytes: Buffer): Buffer {
  if (4 * bytes.length >= bytes.buffer.byteLength) return bytes
  const copy = Buffer.allocUnsafeSlow(bytes.length)
  bytes.copy(copy)
  return copy
}
