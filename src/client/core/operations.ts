/**
 * Counts the running operations of several calls, such as pipelines and transactions, for which `close` waits. The wait needs
 * limits: a transaction's function may itself await `close`, and during an outage each batch of a pipeline times out in turn.
 */
export const closeLimits = {
  waitMsMax: 30_000,
  /** The part of that time without a pending call, in which the operations can only be waiting for the caller's code. */
  idleMsMax: 3_000,
  pollMs: 50,
}

export class Operations {
  /** Once this is set, their calls are rejected. A transaction writes in one call, so it is never applied in part. */
  isStopped = false
  private count = 0
  private onDone: (() => void) | null = null

  async run<Result>(work: () => Promise<Result>): Promise<Result> {
    this.count++
    try {
      return await work()
    } finally {
      if (--this.count === 0) this.onDone?.()
    }
  }

  /** Waits for them within `closeLimits`, and stops the rest. `isIdle` returns whether no call is pending. */
  async finish(isIdle: () => boolean): Promise<void> {
    const { waitMsMax, idleMsMax, pollMs } = closeLimits
    const deadlineMs = performance.now() + waitMsMax
    let idleMs = 0
    const timer = setInterval(() => {
      if (isIdle()) idleMs += pollMs
      if (idleMs >= idleMsMax || performance.now() >= deadlineMs) this.stop()
    }, pollMs)
    await new Promise<void>(resolve => {
      this.onDone = resolve
      if (this.count === 0 || this.isStopped) resolve()
    })
    clearInterval(timer)
  }

  stop(): void {
    this.isStopped = true
    this.onDone?.()
  }
}
