import type { Call } from './call.ts'

/** Bytes that one call may have written but not yet sent. It allows the next message to be read while one is in transit. */
export const aheadBytesMax = 768 * 1024

/** Writes the responses of a streaming call no faster than its client reads them. One task at a time may wait on it. */
export class PacedWriter {
  private readonly call: Call<unknown>
  private readonly readsAhead: boolean
  private unsentBytes = 0
  /** Whether its task is waiting for the client. */
  isWaiting = false
  private wake: () => void = () => {}

  /**
   * Pass `readsAhead` if the call's data takes no memory until the call reads and writes it, as for a watch. Such a call slows down when
   * memory is short.
   */
  constructor(call: Call<unknown>, readsAhead = false) {
    this.readsAhead = readsAhead
    this.call = call
    call.once('cancelled', () => this.wake())
  }

  /**
   * Returns null if the caller may write more at once, and otherwise a promise to wait for first. A `shared` message may also be held by
   * other calls. A `reply` counts in the node's budget of replies (reply-budget.ts).
   */
  write(message: Buffer, kind: 'own' | 'shared' | 'reply' = 'own'): Promise<void> | null {
    const { call } = this
    const bytes = message.length
    this.unsentBytes += bytes
    if (kind === 'shared') call.memory.holdShared(message)
    else if (kind === 'reply') call.memory.addResponse(bytes)
    else call.memory.add(bytes)
    call.write(message, () => {
      this.unsentBytes -= bytes
      if (kind === 'shared') call.memory.releaseShared(message)
      else if (kind === 'reply') call.memory.addResponse(-bytes)
      else call.memory.add(-bytes)
      this.wake()
    })
    const { bytesMax } = this
    return this.unsentBytes < bytesMax ? null : this.below(bytesMax)
  }

  /** How much may be unsent now. */
  get bytesMax(): number {
    return this.readsAhead ? Math.min(aheadBytesMax, this.call.connection.aheadBytesMax) : aheadBytesMax
  }

  /** Resolves when everything has been sent or the call is over. */
  flushed(): Promise<void> {
    return this.below(1)
  }

  private async below(bytes: number): Promise<void> {
    this.isWaiting = true
    while (this.unsentBytes >= bytes && !this.call.isCanceled)
      await new Promise<void>(resolve => {
        this.wake = resolve
      })
    this.isWaiting = false
  }
}
