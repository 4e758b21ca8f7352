import { appended } from './short-list.ts'

/**
 * Base class for parsers that read items from socket chunks. An incomplete item is buffered and concatenated only when
 * it can be parsed, so a long value takes linear instead of quadratic time.
 */
export abstract class ChunkReader {
  private parts: Buffer[] = []
  private heldBytes = 0
  /** Parsing cannot make progress until this many bytes are buffered. */
  private neededBytes = 1

  /** Number of bytes buffered for an incomplete item. */
  get held(): number {
    return this.heldBytes
  }

  push(chunk: Buffer): void {
    this.parts = appended(this.parts, chunk)
    this.heldBytes += chunk.length
    if (this.heldBytes < this.neededBytes) return
    const bytes = this.parts.length === 1 ? this.parts[0]! : Buffer.concat(this.parts)
    this.neededBytes = 1
    let at = 0
    for (let next = this.read(bytes, at); next > at; next = this.read(bytes, at)) at = next
    const rest = bytes.length - at
    this.parts = rest === 0 ? [] : [bytes.subarray(at)]
    this.heldBytes = rest
    this.neededBytes = Math.max(this.neededBytes, rest + 1)
  }

  /** Parses one item starting at `at`. Returns its end offset, or `at` if it is incomplete. */
  protected abstract read(bytes: Buffer, at: number): number

  /** Called by `read` to declare the minimum size of the incomplete item. */
  protected needs(bytes: number): void {
    this.neededBytes = bytes
  }
}
