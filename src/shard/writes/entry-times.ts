import { type Delays, type Span, spanOf } from '../loop/delays.ts'

const notYet = Number.POSITIVE_INFINITY

/**
 * When a leader's entry passed each stage. It is applied once it is both durable here and committed, which proceed in parallel.
 * The time counts as replication only after the local sync has ended, or equally slow disks would look like slow followers.
 *
 * ```
 *  proposed ── journal_sync ── durable ── replicas ── committed ── busy_node ── noticed ── execution ── applied
 * ```
 */
export class EntryTimes {
  readonly proposedMs: number
  private durableMs = notYet
  private committedMs = notYet
  private noticedMs = notYet

  constructor(proposedMs: number) {
    this.proposedMs = proposedMs
  }

  durable({ arrivedMs, turnMs }: Delays): void {
    this.durableMs = arrivedMs
    if (this.committedMs !== notYet) this.noticedMs = turnMs
  }

  committed({ arrivedMs, turnMs }: Delays): void {
    this.committedMs = arrivedMs
    if (this.durableMs !== notYet) this.noticedMs = turnMs
  }

  /** The stages up to now. */
  spans(shard: number, nowMs: number): Span[] {
    const stages = [
      ['journal_sync', this.durableMs],
      ['replicas', this.committedMs],
      ['busy_node', this.noticedMs],
      ['execution', notYet],
    ] as const
    const spans: Span[] = []
    let fromMs = this.proposedMs
    for (const [cause, endMs] of stages) {
      const toMs = Math.min(endMs, nowMs)
      if (toMs <= fromMs) continue
      spans.push(spanOf(cause, shard, fromMs, toMs))
      fromMs = toMs
    }
    return spans
  }
}
