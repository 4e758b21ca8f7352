import type { Clock } from '../../../base/lib/clock.ts'
import { type Deferred, deferred } from '../../../base/lib/deferred.ts'
import { type SpanSink, spanOf } from '../../shard/loop/delays.ts'

/** Lets a backup's barrier pause the transactions that this node coordinates (backup/shard-copies.ts). */
export class Admission {
  private readonly clock: Clock
  private attempts = 0
  private current: { readonly ended: Deferred<void>; readonly cancel: () => void } | null = null

  constructor(clock: Clock) {
    this.clock = clock
  }

  /** Whether no attempt is running. Its FINISH requests may still be in flight. */
  get isIdle(): boolean {
    return this.attempts === 0
  }

  /** Runs one attempt of a transaction, after the current pause if there is one. */
  async admit<Result>(attempt: () => Promise<Result>, trace?: SpanSink): Promise<Result> {
    if (this.current !== null) {
      const sinceMs = this.clock.now()
      await this.current.ended.promise
      trace?.add(spanOf('backup', null, sinceMs, this.clock.now()))
    }
    this.attempts++
    try {
      return await attempt()
    } finally {
      this.attempts--
    }
  }

  /** Holds new attempts until `resume`, or for at most `ms`. */
  pause(ms: number): void {
    this.resume()
    this.current = { ended: deferred(), cancel: this.clock.after(ms, () => this.resume()) }
  }

  resume(): void {
    this.current?.cancel()
    this.current?.ended.resolve()
    this.current = null
  }
}
