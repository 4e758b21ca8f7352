const callsMax = 256

/**
 * Runs a bounded number of concurrent calls to a cluster. The caller numbers its items, such as lines, and can query the
 * number below which all are written, so that an interrupted attempt can resume there.
 */
export class CallWindow {
  /** The error of the first call that failed. */
  failure: unknown = null
  private readonly calls = new Set<Promise<void>>()
  private bytes = 0
  private readonly unwritten = new Set<number>()

  private readonly bytesMax: number

  constructor(bytesMax = 4 * 1024 * 1024) {
    this.bytesMax = bytesMax
  }

  /** Marks an item as not yet written. */
  hold(number: number): void {
    this.unwritten.add(number)
  }

  release(number: number): void {
    this.unwritten.delete(number)
  }

  /** The lowest number that is not yet written, or `next` if all are. */
  firstUnwritten(next: number): number {
    return Math.min(next, ...this.unwritten)
  }

  /** Resolves once the call has started. It waits while the window is full. */
  async start(work: () => Promise<void>, bytes: number, number: number): Promise<void> {
    while (this.calls.size >= callsMax || (this.calls.size > 0 && this.bytes + bytes > this.bytesMax))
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

  /** Resolves when every started call has succeeded or failed. */
  async settled(): Promise<void> {
    await Promise.all(this.calls)
  }
}
