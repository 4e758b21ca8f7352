/** A replica's rows as far as they are in memory, for the rehearsal of a call (shard/loop/prefetcher.ts). */

import type { Bytes } from '../../../base/lib/bytes.ts'
import type { HasFile } from '../../../base/system/page-cache.ts'
import type { RowProbe } from '../../../cluster/shard/ports.ts'
import type { Cursor } from '../../../core/keyspace/rows/cursor.ts'
import type { RecordStore } from '../../../core/keyspace/rows/row-store.ts'

/**
 * The page cache below a base. Each `has` method returns true if the read would not wait for the disk, and otherwise notes
 * what is missing for the next `load`.
 */
export interface BaseCache {
  /** False once nothing can be loaded anymore. The other methods must not be called then, except for `isCold`. */
  readonly isAvailable: boolean
  /** See `ReplicaState.isCold`. */
  isCold(access: 'read' | 'write'): boolean
  hasRow(replica: number, key: string): boolean
  /** Covers the first `rowsMax` rows of [from, to). */
  hasRange(replica: number, from: string, to: string, rowsMax: number): boolean
  readonly hasFile: HasFile
  /** See `RowProbe.load`. */
  load(done: () => void): boolean
}

/** Ends a rehearsal that cannot continue without the missing data. */
export const probeEnded = new (class ProbeEnded {})()

/** The reads of a replica's layers, with checks of the cache in front of the base. */
export interface ProbedLayers {
  /** Treats a row that is not cached as missing. */
  getIfCached(cache: BaseCache, key: string, isHeaderOnly: boolean, isReplaced: boolean): Bytes | undefined
  /** Throws `probeEnded` where the cached rows end. */
  rangeIfCached(cache: BaseCache, from: string, to: string): Cursor
  lastInIfCached(cache: BaseCache, from: string, to: string): string | null
  checkRange(cache: BaseCache, from: string, to: string, rowsMax: number): void
  checkRecords(cache: BaseCache, log: string, from: number, to: number, bytesMax: number): void
}

function end(): never {
  throw probeEnded
}

export class ProbedRows implements RowProbe {
  private readonly layers: ProbedLayers
  private readonly cache: BaseCache

  constructor(layers: ProbedLayers, cache: BaseCache) {
    this.layers = layers
    this.cache = cache
  }

  get(key: string, isHeaderOnly = false): Bytes | undefined {
    return this.layers.getIfCached(this.cache, key, isHeaderOnly, false)
  }

  getReplaced(key: string): Bytes | undefined {
    return this.layers.getIfCached(this.cache, key, true, true)
  }

  range(from: string, to: string): Cursor {
    return this.layers.rangeIfCached(this.cache, from, to)
  }

  lastIn(from: string, to: string): string | null {
    return this.layers.lastInIfCached(this.cache, from, to)
  }

  expect(from: string, to: string, rowsMax: number): void {
    this.layers.checkRange(this.cache, from, to, rowsMax)
  }

  put(): void {}

  delete(): void {}

  /** No further read depends on the records that a call has read, so they are only checked. */
  get records(): RecordStore {
    const read = (log: string, from: number, to: number, bytesMax: number) => {
      this.layers.checkRecords(this.cache, log, from, to, bytesMax)
      return end()
    }
    return { read, append: end, trim: end, drop: end, seek: end, bytesOf: end, trimOffsetFor: end }
  }

  load(done: () => void): boolean {
    return this.cache.load(done)
  }
}
