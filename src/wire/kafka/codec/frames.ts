import { Malformed } from '../../../base/lib/byte-reader.ts'

const sizeBytes = 4
/** What a buffered chunk costs besides its bytes. */
const chunkOverheadBytes = 128

/** Splits a byte stream into frames that start with their size. It allocates only for bytes that have arrived. */
export class FrameSplitter {
  private chunks: Buffer[] = []
  private bytes = 0

  /** The memory that an incomplete frame holds. */
  get heldBytes(): number {
    return this.bytes + this.chunks.length * chunkOverheadBytes
  }

  push(chunk: Buffer): void {
    this.chunks.push(chunk)
    this.bytes += chunk.length
  }

  /** Returns the next frame without its size, or null if it is incomplete. Throws Malformed if the size is invalid. */
  next(bytesMax: number): Buffer | null {
    if (this.bytes < sizeBytes) return null
    if (this.chunks[0]!.length < sizeBytes) this.chunks = [Buffer.concat(this.chunks)]
    const first = this.chunks[0]!
    const size = first.readUInt32BE()
    if (size > bytesMax) throw new Malformed(`it has ${size} bytes, and the limit is ${bytesMax}`)
    const end = sizeBytes + size
    if (this.bytes < end) return null
    const frame = first.length >= end ? first : Buffer.concat(this.chunks, end)
    this.discard(end)
    return frame.subarray(sizeBytes, end)
  }

  private discard(bytes: number): void {
    this.bytes -= bytes
    let whole = 0
    for (; bytes > 0 && this.chunks[whole]!.length <= bytes; whole++) bytes -= this.chunks[whole]!.length
    this.chunks.splice(0, whole)
    if (bytes > 0) this.chunks[0] = this.chunks[0]!.subarray(bytes)
  }
}
