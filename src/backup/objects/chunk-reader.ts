/** Reads given numbers of bytes from a sequence of chunks. */
export class ChunkReader {
  /** The number of bytes that were taken. */
  position = 0
  /** The number of bytes that have arrived and were not taken. */
  pendingBytes = 0
  private readonly chunks: AsyncIterator<Buffer>
  private readonly pending: Buffer[] = []

  constructor(chunks: AsyncIterable<Buffer>) {
    this.chunks = chunks[Symbol.asyncIterator]()
  }

  /** Returns the next bytes and leaves them. There are fewer only at the end. */
  async peek(length: number): Promise<Buffer> {
    while (this.pendingBytes < length) {
      const { done, value } = await this.chunks.next()
      if (done === true) break
      if (value.length > 0) this.pending.push(value)
      this.pendingBytes += value.length
    }
    const [first] = this.pending
    // Only what spans chunks is copied.
    return first !== undefined && first.length >= length
      ? first.subarray(0, length)
      : Buffer.concat(this.pending, Math.min(length, this.pendingBytes))
  }

  async take(length: number): Promise<Buffer> {
    const bytes = await this.peek(length)
    this.skip(bytes.length)
    return bytes
  }

  /** Passes over bytes that `peek` has returned. */
  skip(length: number): void {
    this.position += length
    this.pendingBytes -= length
    for (let left = length; left > 0; ) {
      const first = this.pending.shift()!
      if (first.length > left) this.pending.unshift(first.subarray(left))
      left -= first.length
    }
  }

  /** The reader must not be used afterward. */
  async *rest(): AsyncGenerator<Buffer> {
    try {
      yield* this.pending.splice(0)
      yield* { [Symbol.asyncIterator]: () => this.chunks }
    } finally {
      await this.chunks.return?.()
    }
  }
}
