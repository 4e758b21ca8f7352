/**
 * An LRU cache of open segments, shared by all logs of a node. An open segment holds a descriptor and, if sealed, a
 * mapped index. A node has far more segments than spare descriptors, and mapped bytes count as external memory, which
 * triggers garbage collection.
 *
 * Segments with unsynced records cannot be closed, so they are counted separately. At `unsyncedMax`, an append that
 * would add another one waits for a sync (record-logs.ts). The two limits together bound the number of descriptors.
 */
import { LRUCache } from 'lru-cache'

export const warmSegmentsMax = 64
export const unsyncedSegmentsMax = 128

/** A cache entry. `cool` closes its files, and the next use reopens them. */
export interface Coolable {
  cool(): void
}

export class WarmSegments {
  private readonly cache: LRUCache<Coolable, true>
  private readonly unsyncedMax: number
  private unsynced = 0

  constructor(max = warmSegmentsMax, unsyncedMax = unsyncedSegmentsMax) {
    this.unsyncedMax = unsyncedMax
    this.cache = new LRUCache({
      max,
      dispose: (_, segment, reason) => {
        if (reason === 'evict') segment.cool()
      },
    })
  }

  get size(): number {
    return this.cache.size
  }

  /** True if the limit on unsynced segments is reached. */
  get isCrowded(): boolean {
    return this.unsynced >= this.unsyncedMax
  }

  countUnsynced(change: 1 | -1): void {
    this.unsynced += change
  }

  /** Marks `segment` as recently used, which may evict another. */
  touch(segment: Coolable): void {
    if (this.cache.get(segment) === undefined) this.cache.set(segment, true)
  }

  /** Removes `segment` from the cache without closing its files. */
  forget(segment: Coolable): void {
    this.cache.delete(segment)
  }
}
