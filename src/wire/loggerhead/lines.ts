/** A longer line is discarded, and the splitter yields null for it. Lines are yielded without their LF or CRLF. */
export const lineBytesMax = 64 * 1024

export class LineSplitter {
  private partial: Buffer[] = []
  private partialBytes = 0

  /** The length of the unfinished line. */
  get pendingBytes(): number {
    return this.partialBytes
  }

  *push(chunk: Buffer): Generator<Buffer | null> {
    let from = 0
    for (let at = chunk.indexOf(10); at !== -1; at = chunk.indexOf(10, from)) {
      yield this.end(chunk.subarray(from, at))
      from = at + 1
    }
    if (from < chunk.length) this.keep(chunk.subarray(from))
  }

  private end(last: Buffer): Buffer | null {
    const bytes = this.partialBytes + last.length
    const line = this.partial.length === 0 ? last : Buffer.concat([...this.partial, last])
    this.partial = []
    this.partialBytes = 0
    if (bytes > lineBytesMax + 1) return null
    const text = line.at(-1) === 13 ? line.subarray(0, -1) : line
    return text.length > lineBytesMax ? null : text
  }

  private keep(part: Buffer): void {
    this.partialBytes += part.length
    // Copied, because a view would keep the whole chunk alive.
    if (this.partialBytes > lineBytesMax + 1) this.partial = []
    else this.partial.push(Buffer.from(part))
  }
}
