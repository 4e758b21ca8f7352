const callsMax = 256
const callBytesMax = 4 * 1024 * 1024

/**
 * Calls to a cluster, many at a time. Whoever makes them numbers what is to be written (lines, say), and learns up to where all of
 * it is: an attempt that breaks off can be continued from there.
 */
export class CallWindow {
  /** Of the first call that failed. */
  failure: unknown = null
  private readonly calls = new Set<Promise<void>>()
  private bytes = 0
  private readonly unwritten = new Set<number>()

  /** It is not written yet. */
  hold(number: number): void {
    this.unwritten.add(number)
  }

  release(number: number): void {
    this.unwritten.delete(number)
  }

  /** The lowest that is not written, or `next` where all is. */
  firstUnwritten(next: number): number {
    return Math.min(next, ...this.unwritten)
  }

  /** Resolves when the call has begun, which waits while there are too many. */
  async begin(work: () => Promise<void>, bytes: number, number: number): Promise<void> {
    while (this.calls.size >= callsMax || (this.calls.size > 0 && this.bytes + bytes > callBytesMax))
      await Promise.race(this.calls)
    this.bytes += bytes
    this.hold(number)
    const call: Promise<void> = work()
      .then(() => this.release(number))
      .catch((error: unknown) => {
        this.failure ??= error
      })
      .then(() => {
        this.bytes -= bytes
        this.calls.delete(call)
      })
    this.calls.add(call)
  }

  /** Resolves when all that were begun have ended, well or not. */
  async settled(): Promise<void> {
    await Promise.all(this.calls)
  }
}
