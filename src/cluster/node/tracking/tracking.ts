/**
 * The keys and prefixes that this node's clients cache. While any tracker is open, one watch on all keys feeds them, so a
 * write is reported whichever node or protocol it came through. Without trackers nothing runs.
 *
 * A cache has no other way to learn that it is stale, so silence must mean that nothing has changed. Every doubt is
 * reported as `lost`: a gap in the changes, a watch that cannot be opened, and a watch that fails its periodic check.
 */

import { hasCode } from '../../../base/errors.ts'
import { sleep } from '../../../base/lib/clock.ts'
import { deferred } from '../../../base/lib/deferred.ts'
import { fanOutLimits, Inboxes } from '../../../base/lib/fan-out.ts'
import { Fifo } from '../../../base/lib/fifo.ts'
import { KeyIndex } from '../../../base/lib/key-index.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import { turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import type { Change } from '../../../core/keyspace/watch/changes.ts'
import { Component, type Part } from '../part.ts'
import { type AllKeysOptions, AllKeysWatch } from '../watch/all-keys-watch.ts'
import type { OpenWatch } from '../watch/ports.ts'
import type { Tracker, TrackingListener, TrackingService } from './ports.ts'

export interface TrackingOptions extends AllKeysOptions {
  /** Overrides `trackingLimits.bytesMax`. */
  readonly bytesMax?: number | undefined
}

export const trackingLimits = {
  /** The tracked keys of all clients. Beyond it, the oldest are evicted. */
  bytesMax: 64 * 1024 * 1024,
  /** The approximate cost of one client's interest in one key, here and in its connection, excluding the key. */
  itemBytes: 320,
  /** The items that are evicted at once. Each may cost a write to another connection. */
  evictedItems: 64,
  /** The work of one increment, counted in changes and in the listeners that they are passed to. */
  incrementSteps: 4_096,
  /** The interval at which the watch is compared with the shards' leaders. */
  checkMs: 2_000,
} as const

const invalidating = 'invalidating cached keys'

/** The keys of a tracker that has dropped them all, while they are removed from the index. */
interface Dropped {
  readonly keys: Iterator<string>
  readonly remove: (key: string) => void
}

export class Tracking extends Component<TrackingOptions> implements TrackingService, Part {
  private readonly listeners = new Set<TrackingListener>()
  private readonly index = new KeyIndex<TrackingListener>()
  private readonly budget = turnBudgetOf(this.options.clock)
  private readonly dropped = new Fifo<Dropped>()
  private isSweeping = false
  /** The listeners that have yet to learn of a loss. */
  private readonly doubted = new Set<TrackingListener>()
  private isReportingLost = false
  private items = 0
  private bytes = 0
  /** Resolves after the first attempt to open the watch. */
  private started = Promise.resolve()
  private readonly watch = new AllKeysWatch(this.options)

  stats(): Readonly<Record<string, number>> {
    return {
      tracking_keys: this.index.keys.size,
      tracking_items: this.items,
      tracking_prefixes: this.index.prefixCount,
    }
  }

  open(listener: TrackingListener): Tracker {
    let keys = new Set<string>()
    const prefixes = new Set<string>()
    let holdersOfAll = 0
    const untrack = (key: string) => {
      if (!keys.delete(key)) return
      this.index.remove('key', key, listener)
      this.count(key, -1)
    }
    const remove = (key: string) => {
      // A key that is tracked again keeps its entry.
      if (!keys.has(key)) this.index.remove('key', key, listener)
      this.count(key, -1)
    }
    const untrackAll = () => {
      if (keys.size === 0) return
      this.dropped.push({ keys: keys.values(), remove })
      keys = new Set()
      if (!this.isSweeping) void this.budget.run('forgetting tracked keys', this.sweep())
    }
    this.listeners.add(listener)
    if (!this.watch.isRunning) this.started = this.start()
    return {
      ready: this.started,
      track: key => {
        if (keys.has(key) || !this.listeners.has(listener)) return
        keys.add(key)
        this.index.add('key', key, listener)
        this.count(key, 1)
        this.evict()
      },
      untrack,
      untrackAll,
      trackPrefix: prefix => {
        if (!this.listeners.has(listener)) return
        prefixes.add(prefix)
        this.index.add('prefix', prefix, listener)
      },
      trackAll: () => {
        if (holdersOfAll++ === 0 && this.listeners.has(listener)) this.index.add('prefix', '', listener)
        return () => {
          if (--holdersOfAll === 0) this.index.remove('prefix', '', listener)
        }
      },
      close: () => {
        this.listeners.delete(listener)
        this.doubted.delete(listener)
        untrackAll()
        for (const prefix of ['', ...prefixes]) this.index.remove('prefix', prefix, listener)
      },
    }
  }

  private count(key: string, by: 1 | -1): void {
    this.items += by
    this.bytes += by * (trackingLimits.itemBytes + key.length)
  }

  private *sweep(): Pausable<void> {
    this.isSweeping = true
    for (let count = 1; this.removeDropped(); count++) if (count % fanOutLimits.incrementItems === 0) yield
    this.isSweeping = false
  }

  /** Returns false if no dropped key is left. */
  private removeDropped(): boolean {
    const { first } = this.dropped
    if (first === undefined) return false
    const next = first.keys.next()
    if (next.done === true) this.dropped.shift()
    else first.remove(next.value)
    return true
  }

  /** Frees several items at once, so that the messages of a client share a write. */
  private evict(): void {
    const { bytesMax = trackingLimits.bytesMax } = this.options
    // Dropped keys are removed first, so that the loop below finds only tracked keys in the index.
    while (this.bytes > bytesMax && this.removeDropped());
    if (this.bytes <= bytesMax) return
    const { itemBytes, evictedItems } = trackingLimits
    const evicted = new Map<TrackingListener, string[]>()
    let excess = this.bytes - bytesMax + Math.min(bytesMax / 8, evictedItems * itemBytes)
    for (const [key, listeners] of this.index.keys) {
      for (const listener of listeners) {
        if (excess <= 0) break
        if (!evicted.has(listener)) evicted.set(listener, [])
        evicted.get(listener)!.push(key)
        excess -= itemBytes + key.length
      }
      if (excess <= 0) break
    }
    for (const [listener, keys] of evicted) listener.evicted(keys)
  }

  private start(): Promise<void> {
    const started = deferred<void>()
    let hasFailed = false
    void this.watch.run({
      isWanted: () => this.listeners.size > 0,
      changed: changes => this.budget.run(invalidating, this.report(changes)),
      missed: () => this.reportLost(),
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
    })
    return started.promise
  }

  /**
   * A watch ends if its node is cut off, but it may lag for a long time, and a cache must not. This therefore queries the leaders for their
   * positions, and expects the watch to have reached them one interval later.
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

  /** A key that starts to be tracked during a pause is read after these changes, so its tracker can safely miss them. */
  private *report(changes: readonly Change[]): Pausable<void> {
    const inboxes = new Inboxes<TrackingListener, Change>()
    const give = (listener: TrackingListener, its: readonly Change[]) => {
      if (this.listeners.has(listener)) listener.changed(its)
    }
    let steps = 0
    for (const change of changes) {
      steps++
      this.index.visitMatches(change.key, listeners => {
        for (const listener of listeners) inboxes.add(listener, change)
        steps += listeners.size
      })
      if (inboxes.isFull) yield* inboxes.handOver(give)
      if (steps < trackingLimits.incrementSteps) continue
      steps = 0
      yield
    }
    yield* inboxes.handOver(give)
  }

  /** A listener that has yet to learn of an earlier loss is notified once for both. */
  private reportLost(): void {
    for (const listener of this.listeners) this.doubted.add(listener)
    if (!this.isReportingLost) void this.budget.run(invalidating, this.notifyDoubted())
  }

  private *notifyDoubted(): Pausable<void> {
    this.isReportingLost = true
    let count = 0
    for (const listener of this.doubted) {
      this.doubted.delete(listener)
      listener.lost()
      if (++count % fanOutLimits.incrementReceivers === 0) yield
    }
    this.isReportingLost = false
  }
}
