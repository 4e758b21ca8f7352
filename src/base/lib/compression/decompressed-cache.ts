import type { Bytes } from '../bytes.ts'

interface Entry {
  readonly input: Buffer
  readonly output: Bytes
}

/** Each entry also counts as this much, which bounds their number. */
const entryBytes = 1024

/** Remembers what inputs decompress to, and forgets the oldest beyond a total size. A checksum finds an input, and its bytes decide. */
export class DecompressedCache {
  private readonly bytesMax: number
  private readonly entries = new Map<number, Entry>()
  private bytes = 0

  constructor(bytesMax: number) {
    this.bytesMax = bytesMax
  }

  /** Returns the output and forgets it. */
  take(checksum: number, input: Bytes): Bytes | undefined {
    const entry = this.entries.get(checksum)
    this.forget(checksum)
    return entry?.input.equals(input) === true ? entry.output : undefined
  }

  put(checksum: number, input: Bytes, output: Bytes): void {
    this.forget(checksum)
    // A copy, because the input may be a view of a much larger buffer.
    const entry = { input: Buffer.from(input), output }
    this.entries.set(checksum, entry)
    this.bytes += sizeOf(entry)
    for (const oldest of this.entries.keys()) {
      if (this.bytes <= this.bytesMax) break
      this.forget(oldest)
    }
  }

  private forget(checksum: number): void {
    const entry = this.entries.get(checksum)
    if (entry === undefined) return
    this.entries.delete(checksum)
    this.bytes -= sizeOf(entry)
  }
}

const sizeOf = ({ input, output }: Entry) => entryBytes + input.buffer.byteLength + output.buffer.byteLength
