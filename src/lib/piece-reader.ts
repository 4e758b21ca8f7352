/**
 * Reads what comes in pieces off a socket, one thing after another. What is not whole is kept, and put together once it can be read,
 * so that a long value costs its length and not its square.
 */
export abstract class PieceReader {
  private parts: Buffer[] = []
  private heldBytes = 0
  /** Before that many are there, nothing new can be read. */
  private neededBytes = 1

  /** Bytes of what is not whole. */
  get held(): number {
    return this.heldBytes
  }

  push(chunk: Buffer): void {
    this.parts.push(chunk)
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

  /** Reads one thing from there on; answers where it ends, or `at` where it is not whole. */
  protected abstract read(bytes: Buffer, at: number): number

  /** From `read`: what begins there is not whole before it has so many bytes. */
  protected needs(bytes: number): void {
    this.neededBytes = bytes
  }
}
