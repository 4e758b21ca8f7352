/**
 * The keys and prefixes that this node's clients cache. While any tracker is open, one watch on all keys feeds them, so a
 * write is reported whichever node or protocol it came through. Without trackers nothing runs.
 *
 * A cache has no other way to learn that it is stale, so silence must mean that nothing has changed. Every doubt is
 * reported as `lost`: a gap in the changes, a watch that cannot be opened, and a watch that fails its periodic check.
 */
import { hasCode } from '../../errors.ts'
import type { Change } from '../../keyspace/watch/changes.ts'
import { emptyBytes } from '../../lib/bytes.ts'
import { type Clock, sleep } from '../../lib/clock.ts'
import { type Deferred, deferred } from '../../lib/deferred.ts'
import type { OpenWatch, WatchOptions, WatchService } from '../watch/ports.ts'
import type { Tracker, TrackingListener, TrackingService } from './ports.ts'

export interface TrackingOptions {
  readonly watches: WatchService
  readonly clock: Clock
  /** Overrides `trackingLimits.bytesMax`. */
  readonly bytesMax?: number | undefined
  /** Called when the first tracker opens. */
  readonly onBegin: () => void
}

export const trackingLimits = {
  /** The tracked keys of all clients. Beyond it, the oldest are evicted. */
  bytesMax: 64 * 1024 * 1024,
  /** The approximate cost of one client's interest in one key, here and in its connection, excluding the key. */
  itemBytes: 320,
  /** The interval at which the watch is compared with the shards' leaders. */
  checkMs: 2_000,
  retryMs: 500,
  /** The approximate size of one read from the watch. */
  readBytes: 64 * 1024,
} as const

const everything: WatchOptions = { key: null, prefix: emptyBytes, database: 'all', from: null }

/** Maps keys or prefixes to their listeners, oldest first. */
type Table = Map<string, Set<TrackingListener>>

export class Tracking implements TrackingService {
  private readonly options: TrackingOptions
  private readonly listeners = new Set<TrackingListener>()
  private readonly keys: Table = new Map()
  private readonly prefixes: Table = new Map()
  /** The distinct lengths of the prefixes, or null after they have changed. */
  private prefixLengths: readonly number[] | null = null
  private items = 0
  private bytes = 0
  /** Resolves after the first attempt to open the watch. Null while nothing runs. */
  private started: Deferred<void> | null = null
  private watch: OpenWatch | null = null

  constructor(options: TrackingOptions) {
    this.options = options
  }

  get isWanted(): boolean {
    return this.listeners.size > 0
  }

  stats(): Readonly<Record<string, number>> {
    return {
      tracking_keys: this.keys.size,
      tracking_items: this.items,
      tracking_prefixes: this.prefixes.size,
    }
  }

  open(listener: TrackingListener): Tracker {
    const keys = new Set<string>()
    const prefixes = new Set<string>()
    const untrack = (key: string) => {
      if (!keys.delete(key)) return
      remove(this.keys, key, listener)
      this.count(key, -1)
    }
    this.listeners.add(listener)
    const started = this.started ?? this.start()
    return {
      ready: started.promise,
      track: key => {
        if (keys.has(key) || !this.listeners.has(listener)) return
        keys.add(key)
        add(this.keys, key, listener)
        this.count(key, 1)
        this.evict()
      },
      untrack,
      trackPrefix: prefix => {
        if (!this.listeners.has(listener)) return
        prefixes.add(prefix)
        add(this.prefixes, prefix, listener)
        this.prefixLengths = null
      },
      close: () => {
        this.listeners.delete(listener)
        for (const key of keys) untrack(key)
        for (const prefix of prefixes) remove(this.prefixes, prefix, listener)
        this.prefixLengths = null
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
    for (const [key, listeners] of this.keys) {
      for (const listener of listeners) append(evicted, listener, key)
      excess -= listeners.size * (trackingLimits.itemBytes + key.length)
      if (excess <= 0) break
    }
    for (const [listener, keys] of evicted) listener.evicted(keys)
  }

  private start(): Deferred<void> {
    const started = deferred<void>()
    this.started = started
    this.options.onBegin()
    void this.follow(started)
    return started
  }

  private async follow(started: Deferred<void>): Promise<void> {
    const { watches, clock } = this.options
    for (let isFirst = true; this.isWanted; isFirst = false) {
      try {
        const watch = await watches.open(everything)
        this.watch = watch
        // Clients have kept reading while no watch was open.
        if (!isFirst) this.reportLost()
        started.resolve()
        void this.check(watch)
        while (this.isWanted) {
          const found = await watch.next(trackingLimits.readBytes, trackingLimits.retryMs)
          if (found.kind === 'idle') continue
          this.report(found.changes)
          // A stall can leave a large backlog, so the loop yields to other work.
          await sleep(clock, 0)
        }
      } catch (error) {
        if (!hasCode(error)) throw error
        this.reportLost()
        started.resolve()
        if (error.code !== 'COMPACTED') await sleep(clock, trackingLimits.retryMs)
      } finally {
        this.watch?.close()
        this.watch = null
      }
    }
    this.started = null
  }

  /**
   * A node that is cut off from a shard receives no changes, which looks the same as no writes. So this asks the leaders
   * for their positions, and expects the watch to have reached them one interval later.
   */
  private async check(watch: OpenWatch): Promise<void> {
    let expected: ReadonlyMap<number, number> = new Map()
    for (;;) {
      await sleep(this.options.clock, trackingLimits.checkMs)
      if (this.watch !== watch) return
      const { cursor } = watch
      if ([...expected].some(([shard, place]) => cursor.get(shard)! < place)) this.reportLost()
      try {
        const current = await this.options.watches.open(everything)
        expected = current.cursor
        current.close()
      } catch (error) {
        if (!hasCode(error)) throw error
        if (this.watch === watch) this.reportLost()
      }
    }
  }

  private report(changes: readonly Change[]): void {
    const matched = new Map<TrackingListener, Change[]>()
    this.prefixLengths ??= [...new Set([...this.prefixes.keys()].map(({ length }) => length))]
    for (const change of changes) {
      const { key } = change
      for (const listener of this.keys.get(key) ?? []) append(matched, listener, change)
      for (const length of this.prefixLengths)
        if (length <= key.length)
          for (const listener of this.prefixes.get(key.slice(0, length)) ?? [])
            append(matched, listener, change)
    }
    for (const [listener, its] of matched) listener.changed(its)
  }

  private reportLost(): void {
    for (const listener of [...this.listeners]) listener.lost()
  }
}

function add(table: Table, name: string, listener: TrackingListener): void {
  table.set(name, (table.get(name) ?? new Set<TrackingListener>()).add(listener))
}

function remove(table: Table, name: string, listener: TrackingListener): void {
  const listeners = table.get(name)
  if (listeners?.delete(listener) === true && listeners.size === 0) table.delete(name)
}

function append<Item>(lists: Map<TrackingListener, Item[]>, listener: TrackingListener, item: Item): void {
  const list = lists.get(listener)
  if (list === undefined) lists.set(listener, [item])
  else list.push(item)
}
