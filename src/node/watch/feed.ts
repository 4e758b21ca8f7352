import type { Change, ChangeRing, Target } from '../../keyspace/watch/changes.ts'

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
  place: number
  isWaiting: boolean
  /** Called when the subscription falls behind. */
  readonly onBehind: (subscription: Subscription) => void
}

/** The changes after `ring.start`, up to the entry at `end`. */
export interface Source {
  readonly ring: ChangeRing
  readonly end: number
}

export class WatchFeed {
  readonly shard: number
  /** Every subscription that matches a change up to this index has been woken. */
  seen = -1
  private readonly all = new Set<Subscription>()
  private readonly byDatabase = new Map<number | 'all', TargetIndex>()

  constructor(shard: number) {
    this.shard = shard
  }

  get size(): number {
    return this.all.size
  }

  add(subscription: Subscription): void {
    this.all.add(subscription)
    const { database = 0 } = subscription.target
    if (!this.byDatabase.has(database)) this.byDatabase.set(database, new TargetIndex())
    this.byDatabase.get(database)!.add(subscription)
  }

  remove(subscription: Subscription): void {
    if (this.all.delete(subscription))
      this.byDatabase.get(subscription.target.database ?? 0)!.remove(subscription)
  }

  placeOf({ isWaiting, place }: Subscription): number {
    return isWaiting ? Math.max(place, this.seen) : place
  }

  /** Marks a subscription as waiting after it has read everything up to `place`. */
  wait(subscription: Subscription, place: number): void {
    subscription.place = place
    subscription.isWaiting = true
  }

  /** Wakes the subscriptions that match new changes. `end` must not be less than `seen`. */
  progressed({ ring, end }: Source): void {
    const before = this.seen
    // Changes that have left the ring may have matched any subscription.
    if (ring.start > before)
      for (const each of this.all)
        if (each.isWaiting && this.placeOf(each) < ring.start) this.wake(each, this.placeOf(each))
    if (this.all.size > 0)
      ring.visit(Math.max(before, ring.start), (key, index, database) => {
        this.wakeMatching(this.byDatabase.get(database), key, index)
        this.wakeMatching(this.byDatabase.get('all'), key, index)
      })
    this.seen = end
  }

  private wakeMatching(targets: TargetIndex | undefined, key: string, index: number): void {
    if (targets === undefined) return
    this.wakeAll(targets.byKey.get(key), index)
    for (const length of targets.lengths)
      if (length <= key.length) this.wakeAll(targets.byPrefix.get(key.slice(0, length)), index)
  }

  private wakeAll(several: ReadonlySet<Subscription> | undefined, index: number): void {
    if (several === undefined) return
    for (const each of several) if (each.isWaiting && index > each.place) this.wake(each, index - 1)
  }

  private wake(subscription: Subscription, place: number): void {
    subscription.isWaiting = false
    subscription.place = place
    subscription.onBehind(subscription)
  }
}

/** The subscriptions to one database, by key and by prefix. */
class TargetIndex {
  readonly byKey = new Map<string, Set<Subscription>>()
  readonly byPrefix = new Map<string, Set<Subscription>>()
  /** The distinct lengths of the prefixes. */
  lengths: readonly number[] = []

  add(subscription: Subscription): void {
    const [map, name] = this.rowOf(subscription)
    const found = map.get(name)
    if (found !== undefined) found.add(subscription)
    else {
      map.set(name, new Set([subscription]))
      this.measure()
    }
  }

  remove(subscription: Subscription): void {
    const [map, name] = this.rowOf(subscription)
    const found = map.get(name)
    found?.delete(subscription)
    if (found?.size !== 0) return
    map.delete(name)
    this.measure()
  }

  private rowOf({ target }: Subscription): readonly [map: Map<string, Set<Subscription>>, name: string] {
    return target.kind === 'key' ? [this.byKey, target.key] : [this.byPrefix, target.prefix]
  }

  private measure(): void {
    this.lengths = [...new Set([...this.byPrefix.keys()].map(each => each.length))].sort((a, b) => a - b)
  }
}

/** The result of a read. `compacted` means that the changes after the position are no longer available. */
export type FeedRead =
  | { readonly kind: 'changes'; readonly changes: readonly Change[]; readonly place: number }
  | { readonly kind: 'compacted'; readonly start: number }
