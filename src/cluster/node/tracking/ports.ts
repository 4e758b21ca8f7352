/** Reports changes to clients that cache keys. Keys and prefixes are strings of one character per byte. */
import type { Change } from '../../../core/keyspace/watch/changes.ts'

export interface TrackingListener {
  /** Tracked keys, or keys with a tracked prefix, have changed: a few hundred at most. The keys stay tracked. */
  changed(changes: readonly Change[]): void
  /** The node needs the memory. The listener must invalidate and untrack these keys before it returns. */
  evicted(keys: readonly string[]): void
  /** Changes may have been missed, so nothing that was read before this call can be trusted. */
  lost(): void
}

/**
 * Once `ready` has resolved, every change after the state that a later read observes is reported, either through
 * `changed` or through `lost`. A key must be tracked before it is read. Keys match in every database, as in Redis.
 */
export interface Tracker {
  /** Never rejects. */
  readonly ready: Promise<void>
  track(key: string): void
  untrack(key: string): void
  /** Some later changes of these keys may still be reported. */
  untrackAll(): void
  trackPrefix(prefix: string): void
  /** Reports the changes of all keys until the result is called. It must not be combined with prefixes. */
  trackAll(): () => void
  close(): void
}

export interface TrackingService {
  open(listener: TrackingListener): Tracker
}
