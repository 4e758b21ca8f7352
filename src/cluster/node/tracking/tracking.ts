/**
 * The keys and prefixes that this node's clients cache. While any tracker is open, one watch on all keys feeds them, so a
 * write is reported whichever node or protocol it came through. Without trackers nothing runs.
 *
 * A cache has no other way to learn that it is stale, so silence must mean that nothing has changed. Every doubt is
 * reported as `lost`: a gap in the changes, a watch that cannot be opened, and a watch that fails its periodic check.
 */
import { hasCode } from '../../../base/errors.ts'
import { type Clock, sleep } from '../../../base/lib/clock.ts'
import { type Deferred, deferred } from '../../../base/lib/deferred.ts'
import { KeyIndex } from '../../../base/lib/key-index.ts'
import type { Change } from '../../../core/keyspace/watch/changes.ts'
import { AllKeysWatch } from '../watch/all-keys-watch.ts'
import type { OpenWatch, WatchService } from '../watch/ports.ts'
import type { Tracker, TrackingListener, TrackingService } from './ports.ts'

export interface TrackingOptions {
  readonly watches: WatchService
  readonly clock: Clock
  /** Overrides `trackingLimits.bytesMax`. */
  readonly bytesMax?: number | undefined
  /** Called when the first tracker opens. */
  readonly onStart: () => void
}

export const trackingLimits = {
  /** The tracked keys of all clients. Beyond it, the oldest are evicted. */
  bytesMax: 64 * 1024 * 1024,
  /** The approximate cost of one client's interest in one key, here and in its connection, excluding the key. */
  itemBytes: 320,
  /** The interval at which the watch is compared with the shards' leaders. */
  checkMs: 2_000,
} as const

export class Tracking implements TrackingService {
  private readonly options: TrackingOptions
  private readonly listeners = new Set<TrackingListener>()
  private readonly index = new KeyIndex<TrackingListener>()
  private items = 0
  private bytes = 0
  /** Resolves after the first attempt to open the watch. Null while nothing runs. */
  private started: Deferred<void> | null = null
  private readonly watch: AllKeysWatch

  constructor(options: TrackingOptions) {
    this.options = options
    this.watch = new AllKeysWatch(options.watches, options.clock)
  }

  get isWanted(): boolean {
    return this.listeners.size > 0
  }

  stats(): Readonly<Record<string, number>> {
    return {
      tracking_keys: this.index.keys.size,
      tracking_items: this.items,
      tracking_prefixes: this.index.prefixCount,
    }
  }

  open(listener: TrackingListener): Tracker {
    const keys = new Set<string>()
    const prefixes = new Set<string>()
    const untrack = (key: string) => {
      if (!keys.delete(key)) return
      this.index.remove('key', key, listener)
      this.count(key, -1)
    }
    this.listeners.add(listener)
    const started = this.started ?? this.start()
    return {
      ready: started.promise,
      track: key => {
        if (keys.has(key) || !this.listeners.has(listener)) return
        keys.add(key)
        this.index.add('key', key, listener)
        this.count(key, 1)
        this.evict()
      },
      untrack,
      trackPrefix: prefix => {
        if (!this.listeners.has(listener)) return
        prefixes.add(prefix)
        this.index.add('prefix', prefix, listener)
      },
      close: () => {
        this.listeners.delete(listener)
        for (const key of keys) untrack(key)
        for (const prefix of prefixes) this.index.remove('prefix', prefix, listener)
      },
    }
  }

  private count(key: string, by: 1 | -1): void {
    this.items += by
    this.bytes += by * (trackingLimits.itemBytes + key.length)
  }

  /** Frees an eighth of the table at once, so that each client gets one message instead of one per key. */
  private evict(): void {
    const { bytesMax = trackingLimits.bytesMax } = this.options
    if (this.bytes <= bytesMax) return
    const evicted = new Map<TrackingListener, string[]>()
    let excess = this.bytes - (7 / 8) * bytesMax
    for (const [key, listeners] of this.index.keys) {
      for (const listener of listeners) append(evicted, listener, key)
      excess -= listeners.size * (trackingLimits.itemBytes + key.length)
      if (excess <= 0) break
    }
    for (const [listener, keys] of evicted) listener.evicted(keys)
  }

  private start(): Deferred<void> {
    const started = deferred<void>()
    this.started = started
    let hasFailed = false
    this.options.onStart()
    void this.watch.run({
      isWanted: () => this.isWanted,
      changed: changes => this.report(changes),
      opened: watch => {
        // Clients have kept reading while no watch was open.
        if (hasFailed) this.reportLost()
        started.resolve()
        void this.check(watch)
      },
      failed: () => {
        hasFailed = true
        this.reportLost()
        started.resolve()
      },
      stopped: () => {
        this.started = null
      },
    })
    return started
  }

  /**
   * A node that is cut off from a shard receives no changes, which looks the same as no writes. So this asks the leaders
   * for their positions, and expects the watch to have reached them one interval later.
   */
  private async check(watch: OpenWatch): Promise<void> {
    let expected: ReadonlyMap<number, number> = new Map()
    for (;;) {
      await sleep(this.options.clock, trackingLimits.checkMs)
      if (this.watch.current !== watch) return
      if (!this.watch.hasReached(expected)) this.reportLost()
      try {
        expected = await this.watch.leaderPositions()
      } catch (error) {
        if (!hasCode(error)) throw error
        if (this.watch.current === watch) this.reportLost()
      }
    }
  }

  private report(changes: readonly Change[]): void {
    const matched = new Map<TrackingListener, Change[]>()
    for (const change of changes)
      this.index.visitMatches(change.key, listener => append(matched, listener, change))
    for (const [listener, its] of matched) listener.changed(its)
  }

  private reportLost(): void {
    for (const listener of [...this.listeners]) listener.lost()
  }
}

function append<Item>(lists: Map<TrackingListener, Item[]>, listener: TrackingListener, item: Item): void {
  const list = lists.get(listener)
  if (list === undefined) lists.set(listener, [item])
  else list.push(item)
}
