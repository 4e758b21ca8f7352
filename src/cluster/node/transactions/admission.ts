import type { Clock } from '../../../base/lib/clock.ts'
import { type SpanSink, spanOf } from '../../shard/loop/delays.ts'

/** Lets a backup's barrier pause the transactions that this node coordinates (backup/shard-copies.ts). */
export class Admission {
  private readonly clock: Clock
  private attempts = 0
  private current: { readonly ended: Promise<void>; readonly end: () => void } | null = null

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
      await this.current.ended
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
    const cancel = this.clock.after(ms, () => this.resume())
    let resolve = () => {}
    const ended = new Promise<void>(done => {
      resolve = done
    })
    const end = () => {
      cancel()
      resolve()
    }
    this.current = { ended, end }
  }

  resume(): void {
    this.current?.end()
    this.current = null
  }
}
