import { KeyIndex } from '../../../base/lib/key-index.ts'
import type { Change, ChangeRing, Target } from '../../../core/keyspace/watch/changes.ts'

/**
 * Indexes the subscriptions to one shard by key and prefix. A change wakes only the subscriptions that it matches, so an idle
 * watch costs one map entry.
 *
 * A subscription is either *waiting* or *behind*. A waiting one has read every matching change up to `seen`, and its position
 * advances with `seen` implicitly. One that is behind has its own position and reads at its own pace.
 *
 * Invariant: no change after a waiting subscription's position and up to `seen` matches it.
 */
export interface Subscription {
  readonly shard: number
  readonly target: Target
  /** The index of the last entry that it has read. While it is waiting, this is a lower bound. */
  position: number
  isWaiting: boolean
  readonly watch: Subscriber
}

export interface Subscriber {
  /** Called when the subscription falls behind. */
  onBehind(subscription: Subscription): void
  /** Called while the shard has no leader that this node can reach. */
  onLeaderless(error: Error): void
  /** Called when its client should get the cursor without waiting for a change. */
  announceCursor(): void
  /** Whether its unread changes should be kept. */
  keepsUp(): boolean
}

/** The changes of a ring, up to the entry at `end`. */
export interface Source {
  readonly ring: ChangeRing
  readonly end: number
}

export class WatchFeed {
  /** Every subscription that matches a change up to this index has been woken. */
  seen = -1
  readonly all = new Set<Subscription>()
  readonly behind = new Set<Subscription>()
  private readonly byDatabase = new Map<number | 'all', KeyIndex<Subscription>>()

  add(subscription: Subscription): void {
    this.all.add(subscription)
    this.behind.add(subscription)
    const { target } = subscription
    const { database = 0 } = target
    if (!this.byDatabase.has(database)) this.byDatabase.set(database, new KeyIndex())
    this.byDatabase.get(database)!.add(target.kind, nameOf(target), subscription)
  }

  remove(subscription: Subscription): void {
    const { target } = subscription
    this.behind.delete(subscription)
    if (this.all.delete(subscription))
      this.byDatabase.get(target.database ?? 0)!.remove(target.kind, nameOf(target), subscription)
  }

  positionOf({ isWaiting, position }: Subscription): number {
    return isWaiting ? Math.max(position, this.seen) : position
  }

  /** Marks a subscription as waiting after it has read everything up to `position`. */
  wait(subscription: Subscription, position: number): void {
    subscription.position = position
    subscription.isWaiting = true
    this.behind.delete(subscription)
  }

  /** Wakes the subscriptions that match new changes. `end` must not be less than `seen`. */
  progressed({ ring, end }: Source): void {
    const before = this.seen
    // Changes that the ring lacks may have matched any subscription of their database.
    if (ring.start > before)
      for (const each of this.all) {
        const start = each.target.database === 'all' ? ring.start : ring.startOf(each.target)
        if (each.isWaiting && this.positionOf(each) < start) this.wake(each, this.positionOf(each))
      }
    if (this.all.size > 0) this.wakeMatches(ring, before)
    this.seen = end
  }

  /** Takes time in proportion to the changes plus the subscriptions, because it passes over a group that it has woken. */
  private wakeMatches(ring: ChangeRing, after: number): void {
    /** For each group so far, the lowest position of those that still wait. */
    let positions: Map<ReadonlySet<Subscription>, number> | undefined
    ring.visit(after, (key, index, database) => {
      const wake = (group: ReadonlySet<Subscription>) => {
        positions ??= new Map()
        if (index <= (positions.get(group) ?? -1)) return
        let lowest = Number.POSITIVE_INFINITY
        for (const each of group) {
          if (each.isWaiting && index > each.position) this.wake(each, index - 1)
          if (each.isWaiting) lowest = Math.min(lowest, each.position)
        }
        positions.set(group, lowest)
      }
      this.byDatabase.get(database)?.visitMatches(key, wake)
      this.byDatabase.get('all')?.visitMatches(key, wake)
    })
  }

  private wake(subscription: Subscription, position: number): void {
    subscription.isWaiting = false
    subscription.position = position
    this.behind.add(subscription)
    subscription.watch.onBehind(subscription)
  }
}

const nameOf = (target: Target) => (target.kind === 'key' ? target.key : target.prefix)

/** The result of a read. `compacted` means that the changes after the position are no longer available. */
export type FeedRead =
  | {
      readonly kind: 'changes'
      readonly changes: readonly Change[]
      readonly position: number
      readonly hasGap?: boolean
    }
  | { readonly kind: 'compacted'; readonly start: number }
