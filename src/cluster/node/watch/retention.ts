/**
 * Keeps the changes of one shard until the listeners that keep up have read them.
 *
 * Delivery runs in increments, so a node can apply writes faster than it sends their changes. The ring then keeps the unread
 * ones, and once it is full, its source pauses: a replica applies no further entry, and a mirror requests no further changes. That
 * slows the writers if the replica is the leader. A follower lags instead, and its log is the buffer.
 *
 * A listener that waits too long for its client keeps nothing (watch.ts), so the ring moves past it.
 */
import type { Clock } from '../../../base/lib/clock.ts'
import type { ChangeRing } from '../../../core/keyspace/watch/changes.ts'
import type { Subscription, WatchFeed } from './feed.ts'

export const retentionLimits = {
  /** The interval at which a full ring is checked for changes that have been read. */
  reviewMs: 2,
  /** The changes that another node's mirror lacks are kept for this long after its last request. */
  leaseMs: 1_000,
  /** The interval at which a full mirror renews that lease. */
  renewMs: 200,
} as const

export class Retention {
  /** Whether listeners that keep up have yet to read changes that the feed has seen. */
  hasReaders = false
  private readonly feed: WatchFeed
  private readonly clock: Clock
  private readonly onReview: () => void
  private readonly leases = new Map<string, { readonly position: number; readonly untilMs: number }>()
  private ring: ChangeRing | null = null
  private keptAfter = Number.POSITIVE_INFINITY
  private isReviewDue = false

  /** `onReview` is called repeatedly while the ring is full. It must call `update`. */
  constructor(feed: WatchFeed, clock: Clock, onReview: () => void) {
    this.feed = feed
    this.clock = clock
    this.onReview = onReview
  }

  get hasLeases(): boolean {
    return this.leases.size > 0
  }

  /** A new subscription may start before all others. */
  add({ position }: Subscription): void {
    this.keep(Math.min(this.keptAfter, position))
  }

  /** Records the position of a node's mirror, or with -1 that it has none. */
  lease(node: string, position: number): void {
    if (position < 0) this.leases.delete(node)
    else {
      this.leases.set(node, { position, untilMs: this.clock.now() + retentionLimits.leaseMs })
      this.keep(Math.min(this.keptAfter, position))
    }
  }

  /**
   * Tells the shard's current ring what to keep. Positions only rise, so the ring keeps enough until the next call. Returns true if
   * the ring was full, so that its replica needs a turn to see whether it may continue.
   */
  update(ring: ChangeRing | null): boolean {
    const { feed, leases } = this
    const wasFull = this.isReviewDue || this.ring?.isFull === true
    if (ring !== this.ring) this.ring?.keepAfter(Number.POSITIVE_INFINITY)
    this.ring = ring
    const nowMs = this.clock.now()
    for (const [node, { untilMs }] of leases) if (untilMs <= nowMs) leases.delete(node)
    this.hasReaders = false
    if (ring === null) {
      this.keep(Number.POSITIVE_INFINITY)
      return wasFull
    }
    // The waiting subscriptions are at this position, and one turn can apply more than the ring holds.
    let after = feed.seen
    for (const { watch, position, target } of feed.behind)
      if (watch.keepsUp() && position >= ring.startOf(target)) after = Math.min(after, position)
    this.hasReaders = after < feed.seen
    for (const { position } of leases.values())
      if (position >= ring.startOf({ database: 'all' })) after = Math.min(after, position)
    this.keep(after)
    return wasFull
  }

  /** The shard has become a parent. Its ring keeps the unread changes for its children, and must not hold up its last entries. */
  retire(): void {
    this.ring?.unlimit()
    this.ring = null
  }

  private keep(after: number): void {
    this.keptAfter = after
    this.ring?.keepAfter(after)
    if (this.ring?.isFull !== true || this.isReviewDue) return
    this.isReviewDue = true
    this.clock.after(retentionLimits.reviewMs, () => {
      this.onReview()
      this.isReviewDue = false
      this.keep(this.keptAfter)
    })
  }
}
