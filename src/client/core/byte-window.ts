/**
 * Limits the bytes of the large calls that a client has in flight to what the cluster finishes promptly. A node reads them
 * no faster than that anyway, and a call's timeout does not run while it waits in the client's queue.
 */
import type { Call } from './call.ts'

export const byteWindowLimits = {
  /** The limit of calls in flight is enough for calls up to this size. */
  smallBytes: 4 * 1024,
  firstBytes: 2 * 1024 * 1024,
  bytesMin: 256 * 1024,
  bytesMax: 32 * 1024 * 1024,
  /** A call that takes longer than this, or than a quarter of its timeout, shrinks the window. */
  promptMs: 500,
} as const

const { smallBytes, firstBytes, bytesMin, bytesMax, promptMs } = byteWindowLimits

export class ByteWindow {
  private limit: number = firstBytes
  private bytes = 0

  /** The last call that is admitted may exceed the limit, so a call of any size is sent. */
  admits(bytes: number): boolean {
    return bytes <= smallBytes || this.bytes < this.limit
  }

  started(bytes: number): void {
    if (bytes > smallBytes) this.bytes += bytes
  }

  ended(
    { bytes, startedMs, timeoutMs }: Pick<Call, 'bytes' | 'startedMs' | 'timeoutMs'>,
    nowMs: number,
  ): void {
    if (bytes <= smallBytes) return
    const isPrompt = nowMs - startedMs <= Math.min(promptMs, timeoutMs / 4)
    // Over one window of calls, the limit halves, or grows by half if it was reached.
    if (!isPrompt) this.limit = Math.max(bytesMin, this.limit - bytes / 2)
    else if (this.bytes >= this.limit) this.limit = Math.min(bytesMax, this.limit + bytes / 2)
    this.bytes -= bytes
  }
}
