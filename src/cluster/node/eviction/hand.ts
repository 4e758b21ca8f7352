/**
 * Chooses the victims in one shard. Like the hand of CLOCK, it walks the keys in order, in *laps*. It takes those that were last
 * used at or before its *horizon*. After each lap, the horizon moves past the oldest quarter of the keys that it has spared.
 *
 * A bit per key would be smaller than a time, but horizons can be compared between shards, and they keep the order of use in a
 * cache that has just become full, where every bit would be set.
 */

import type { EvictionPolicy } from '../../../base/api/databases.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { hashOfName } from '../../../base/lib/hashes.ts'
import { isEvictable } from '../../../core/commands/eviction/rules.ts'
import type { RowStore } from '../../../core/keyspace/rows/row-store.ts'
import { endOf, parseDueKey, prefixes, revisionOfHeader } from '../../../core/keyspace/rows/rows.ts'
import { evictionLimits } from './limits.ts'
import { hashOfKey, type Recency } from './recency.ts'

const victimShare = 1 / 4

/** One database in one shard. */
export interface HandView {
  readonly rows: RowStore
  readonly flushedBefore: number
  isLocked(name: string): boolean
  bytesOfKey(name: string, header: Bytes): number
}

export interface Victims {
  readonly names: string[]
  bytes: number
  scannedRows: number
  scannedBytes: number
}

export class Hand {
  horizonMs: number
  /** `empty`: the last lap found nothing that may ever be evicted. `locked`: it found only keys that transactions hold. */
  state: 'moving' | 'empty' | 'locked' = 'moving'
  private readonly policy: EvictionPolicy
  private readonly recency: Recency
  private cursor: string | null = null
  /** The time of every `stride`th key that this lap has spared. */
  private samples: number[] = []
  private stride = 1
  private spared = 0
  /** What the state becomes after this lap. Recent keys are inspected until it is `moving`, or busy streams would prevent OOM. */
  private outcome: Hand['state'] = 'empty'

  constructor(policy: EvictionPolicy, recency: Recency) {
    this.policy = policy
    this.recency = recency
    this.horizonMs = recency.sinceMs
  }

  get isBetweenLaps(): boolean {
    return this.cursor === null
  }

  /** The key may be behind the hand. */
  noteStored(name: string, header: Bytes, nowMs: number): void {
    if (this.outcome === 'moving' || !isEvictable(this.policy, name, header)) return
    if (this.state === 'empty') this.horizonMs = nowMs
    this.state = this.outcome = 'moving'
  }

  /** Moves until it has `bytesWanted`, has done one increment, or has finished the lap. */
  advance(view: HandView, bytesWanted: number): Victims {
    const { scannedRowsMax, scannedBytesMax, victimsPerEntryMax } = evictionLimits
    const victims: Victims = { names: [], bytes: 0, scannedRows: 0, scannedBytes: 0 }
    // The keys with an expiry may be few among many, and the due index lists them.
    const isByExpiry = this.policy === 'volatile-lru'
    const prefix = isByExpiry ? prefixes.due : prefixes.header
    const cursor = view.rows.range(this.cursor ?? prefix, endOf(prefix))
    for (let row = cursor.next(); row !== null; row = cursor.next()) {
      const isEnough = victims.bytes >= bytesWanted || victims.names.length >= victimsPerEntryMax
      if (isEnough || victims.scannedRows >= scannedRowsMax || victims.scannedBytes >= scannedBytesMax) {
        this.cursor = row.key
        return victims
      }
      victims.scannedRows++
      victims.scannedBytes += row.valueLength
      if (!isByExpiry) {
        const isSpared = this.spares(hashOfKey(row.keyBytes, row.keyAt + 1, row.keyEnd))
        if (!isSpared || this.outcome !== 'moving')
          this.inspect(view, row.key.slice(1), row.value, isSpared, victims)
        continue
      }
      const { kind, name } = parseDueKey(row.key)
      if (kind !== 'key') continue
      const isSpared = this.spares(hashOfName(name))
      if (isSpared && this.outcome === 'moving') continue
      const header = view.rows.get(prefixes.header + name)
      victims.scannedBytes += header?.length ?? 0
      if (header !== undefined) this.inspect(view, name, header, isSpared, victims)
    }
    this.endLap()
    return victims
  }

  private spares(hash: number): boolean {
    const usedMs = this.recency.usedMs(hash)
    if (usedMs <= this.horizonMs) return false
    if (this.spared++ % this.stride === 0 && this.samples.push(usedMs) > evictionLimits.samplesMax) {
      this.samples = this.samples.filter((_, i) => i % 2 === 0)
      this.stride *= 2
    }
    return true
  }

  private inspect(view: HandView, name: string, header: Bytes, isSpared: boolean, victims: Victims): void {
    if (revisionOfHeader(header) < view.flushedBefore || !isEvictable(this.policy, name, header)) return
    if (!isSpared && view.isLocked(name)) {
      if (this.outcome === 'empty') this.outcome = 'locked'
      return
    }
    // The entry may spare the key, so only a later lap can tell that it is gone.
    this.outcome = 'moving'
    if (isSpared) return
    victims.names.push(name)
    victims.bytes += view.bytesOfKey(name, header)
  }

  private endLap(): void {
    const { samples } = this
    this.horizonMs = samples.sort((a, b) => a - b)[Math.floor(samples.length * victimShare)] ?? this.horizonMs
    this.state = this.outcome
    this.cursor = null
    this.samples = []
    this.stride = 1
    this.spared = 0
    this.outcome = 'empty'
  }
}
