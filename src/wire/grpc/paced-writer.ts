import type { Call } from './call.ts'

/** Bytes that one call may have written but not yet sent. It allows the next message to be read while one is in transit. */
export const aheadBytesMax = 768 * 1024

/** Writes the responses of a streaming call no faster than its client reads them. One task at a time may wait on it. */
export class PacedWriter {
  private readonly call: Call<unknown>
  private unsentBytes = 0
  private wake: () => void = () => {}

  constructor(call: Call<unknown>) {
    this.call = call
    call.once('cancelled', () => this.wake())
  }

  /** Returns null if more may be written at once, and otherwise a promise to wait for first. */
  write(message: Buffer, isShared = false): Promise<void> | null {
    const { call } = this
    const bytes = message.length
    this.unsentBytes += bytes
    if (isShared) call.memory.holdShared(message)
    else call.memory.add(bytes)
    call.write(message, () => {
      this.unsentBytes -= bytes
      if (isShared) call.memory.releaseShared(message)
      else call.memory.add(-bytes)
      this.wake()
    })
    return this.unsentBytes < aheadBytesMax ? null : this.below(aheadBytesMax)
  }

  /** Resolves when everything has been sent or the call is over. */
  flushed(): Promise<void> {
    return this.below(1)
  }

  private async below(bytes: number): Promise<void> {
    while (this.unsentBytes >= bytes && !this.call.isCanceled)
      await new Promise<void>(resolve => {
        this.wake = resolve
      })
  }
}
