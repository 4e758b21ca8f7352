/**
 * Records what calls wait for, for the slow log (node/slow-log).
 *
 * The code that makes a call wait reports a *span* when the wait ends. Waits that every call has, such as for the journal, are
 * timed per entry or per wave of reads, and become spans only if they reach `floorMs`. A fast call therefore allocates none.
 *
 * A call in a queue has no span of its own. It is delayed by whatever delays the calls in front of it, so the latest spans of
 * each shard are also kept here.
 */

import type { Clock } from '../../../base/lib/clock.ts'
import { RecentMinimum } from '../../../base/lib/recent-minimum.ts'

/** Nodes exchange a cause as its index, so add new ones at the end. node/slow-log/causes.ts describes them. */
export const causes = [
  'earlier_calls',
  'busy_node',
  'long_write',
  'backup',
  'no_leader',
  'lock',
  'journal_sync',
  'cold_read',
  'checkpoint',
  'replicas',
  'throttle',
  'execution',
  'network',
  'share',
] as const
export type Cause = (typeof causes)[number]

export interface Span {
  readonly cause: Cause
  /** Null if the wait concerns no single shard. */
  readonly shard: number | null
  /** The node that a call was forwarded to, or null for this one. */
  readonly node: string | null
  /** For `no_leader`, the leader that stopped responding, if it is known. */
  readonly lostLeader?: string | undefined
  /** On this node's monotonic clock. `toMs` is Infinity while the wait continues. */
  readonly fromMs: number
  toMs: number
}

/** The spans of one entry. On a saturated node, most entries reach the floor and few calls are logged, so they are created late. */
export interface Stages {
  readonly spans: readonly Span[]
}

/** Collects the spans of one call, and its cost. */
export interface SpanSink {
  add(span: Span): void
  addStages(stages: Stages): void
  /** Adds work that was done for the call (base/lib/prices.ts). `isAside`: a read has run in a thread, where it delays no other call. */
  charge(us: number, isAside?: boolean): void
}

export function spanOf(
  cause: Cause,
  shard: number | null,
  fromMs: number,
  toMs: number,
  node: string | null = null,
): Span {
  return { cause, shard, node, fromMs, toMs }
}

/** Each shard keeps its latest spans and stages, at least this many and fewer than twice as many. So does the whole node. */
const recentMin = 32
export const floorMsMax = 20
const shortestWaitPeriodMs = 3_000

export class Delays {
  /** Shorter waits are not worth a span. */
  floorMs = floorMsMax
  /** When the current turn started. */
  turnMs: number
  /**
   * The earliest time at which the inputs of this turn can have arrived. The event loop has been busy since, so a sync or a
   * response was only waiting to be noticed. Without this, a saturated node would blame its disk and its followers.
   */
  arrivedMs: number
  /** How long entries have taken to commit, reads to be confirmed, and forwarded calls to return. */
  readonly commits = new RecentMinimum(shortestWaitPeriodMs)
  readonly confirmations = new RecentMinimum(shortestWaitPeriodMs)
  readonly forwards = new RecentMinimum(shortestWaitPeriodMs)
  private idleMs = 0
  private readonly clock: Clock
  /** By shard, oldest first. */
  private readonly recent = new Map<number | null, Span[]>()
  /** By shard, the stages that are not in `recent` yet, oldest first. */
  private readonly unread = new Map<number | null, Stages[]>()

  constructor(clock: Clock) {
    this.clock = clock
    this.turnMs = this.arrivedMs = clock.now()
  }

  /** What a call waits for the disk and the network without any queue. A forwarded call includes its leader's queue, so it counts last. */
  get shortestWaitMs(): number {
    const commitMs = this.commits.value ?? this.forwards.value ?? 0
    return Math.max(commitMs, this.confirmations.value ?? 0)
  }

  startTurn(): void {
    const nowMs = this.clock.now()
    const idleMs = this.clock.idleMs?.()
    this.arrivedMs = idleMs === undefined ? nowMs : Math.min(nowMs, this.turnMs + idleMs - this.idleMs)
    this.turnMs = nowMs
    this.idleMs = idleMs ?? 0
  }

  /** Records a wait that holds up a whole shard or, without a shard, the whole node. */
  share(span: Span): void {
    const { cause, shard, node, fromMs, toMs } = span
    // All the calls of a slow sync report about the same span.
    const same = this.recent.get(shard)?.findLast(each => each.cause === cause && each.node === node)
    if (same === undefined || fromMs < same.fromMs || fromMs > same.toMs) this.keep({ ...span })
    else same.toMs = Math.max(same.toMs, toMs)
  }

  /** Like `share` for each span. For the calls behind an entry, its execution is a long write. */
  shareStages(shard: number, stages: Stages): void {
    const unread = this.unread.get(shard)
    if (unread === undefined) this.unread.set(shard, [stages])
    else if (unread.push(stages) === 2 * recentMin) unread.splice(0, recentMin)
  }

  /** Like `share` for a wait that starts now. The returned function ends it. */
  start(cause: Cause, shard: number | null): () => void {
    const span = spanOf(cause, shard, this.clock.now(), Number.POSITIVE_INFINITY)
    this.keep(span)
    return () => {
      span.toMs = Math.min(span.toMs, this.clock.now())
    }
  }

  /** Gives a call the span of a wait that ends now, if it was long enough. */
  end(trace: SpanSink | undefined, cause: Cause, shard: number, fromMs: number): void {
    const nowMs = this.clock.now()
    if (nowMs - fromMs >= this.floorMs) trace?.add(spanOf(cause, shard, fromMs, nowMs))
  }

  /** The shared spans of a shard or of the node that reach beyond `fromMs`. */
  since(shard: number | null, fromMs: number): Span[] {
    for (const { spans } of this.unread.get(shard)?.splice(0) ?? [])
      for (const span of spans)
        this.share(span.cause === 'execution' ? { ...span, cause: 'long_write' } : span)
    return this.recent.get(shard)?.filter(({ toMs }) => toMs > fromMs) ?? []
  }

  private keep(span: Span): void {
    const spans = this.recent.get(span.shard)
    if (spans === undefined) this.recent.set(span.shard, [span])
    // On a saturated node, many entries have spans. Dropping them one at a time would search the list each time.
    else if (spans.push(span) === 2 * recentMin) {
      // An old span that has just ended, or has not, still explains the calls in flight.
      const dropped = new Set(spans.toSorted((a, b) => a.toMs - b.toMs).slice(0, recentMin))
      this.recent.set(
        span.shard,
        spans.filter(each => !dropped.has(each)),
      )
    }
  }
}
