/** A longer line is discarded, and the splitter yields null for it. Lines are yielded without their LF or CRLF. */
export const lineBytesMax = 64 * 1024

export class LineSplitter {
  private begun: Buffer[] = []
  private begunBytes = 0

  /** The length of the unfinished line. */
  get pendingBytes(): number {
    return this.begunBytes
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
    const bytes = this.begunBytes + last.length
    const line = this.begun.length === 0 ? last : Buffer.concat([...this.begun, last])
    this.begun = []
    this.begunBytes = 0
    if (bytes > lineBytesMax + 1) return null
    const text = line.at(-1) === 13 ? line.subarray(0, -1) : line
    return text.length > lineBytesMax ? null : text
  }

  private keep(piece: Buffer): void {
    this.begunBytes += piece.length
    // Copied, because a view would keep the whole chunk alive.
    if (this.begunBytes > lineBytesMax + 1) this.begun = []
    else this.begun.push(Buffer.from(piece))
  }
}
