/**
 * One node's part in keeping a database within its limit. No shard has a quota and no node coordinates: each leader reports the
 * size and the horizon (hand.ts) of its shards, and while their sum is above the limit, the shards with the oldest keys evict.
 * A stale report can make eviction early or late, but the log decides which keys it may take (commands/eviction/eviction.ts).
 *
 * As with sweeps (shard/upkeep/sweep-debt.ts), writes pay for the work that they cause. What they add above the limit is
 * *debt*, and writers wait while that is large. A database that is far above a lowered limit thus still accepts writes.
 * While a size is counted, any write may be above the limit. All of them then run up a second debt, which the count pays off.
 */
import { type DatabaseLimit, evicts } from '../../../base/api/databases.ts'
import { isError } from '../../../base/errors.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import type { NodeContext } from '../routing/context.ts'
import { LimitedShard } from './limited-shard.ts'
import { evictionLimits } from './limits.ts'
import type { DatabaseStatus, ShardReport } from './ports.ts'
import type { Recency } from './recency.ts'

/** Shares of the limit, for all nodes together. The first four add up to the most that the size should exceed it by. */
const shares = {
  unreported: 0.02,
  writesInFlight: 0.05,
  debt: 0.04,
  credit: 0.05,
  /** Eviction goes this far below the limit, so that its entries are not tiny. */
  batch: 0.02,
  victimsInFlight: 0.1,
} as const
/** A shard evicts if its victims are at least this old, relative to the oldest. Several nodes can then work at once. */
const ageRatioMin = 0.7
/** No node waits for a shard whose leader has not reported for this long. */
const reportAgeMsMax = 1_000
/** A node repeats its report well within this time (reports.ts). */
const reportLifeMs = 5_000
/** Writers may add this share of the data that a count passes. The count thus ends, and the size grows by little until then. */
const countedShare = 0.1

export interface LimitedDatabaseOptions extends Pick<NodeContext, 'clock' | 'host'> {
  /** The term of the shard's leader, or 0 if this node knows none. */
  readonly leaderTerm: (shard: number) => number
}

interface Known {
  readonly bytes: number
  readonly keys: number
  readonly evictedKeys: number
  readonly isExhausted: boolean
  readonly horizonMs: number | null
  readonly atMs: number
  readonly term: number
  readonly isCounted: boolean
}

export class LimitedDatabase {
  limit: DatabaseLimit
  /** This node's replicas, by shard. */
  readonly shards = new Map<number, LimitedShard>()
  /** The slots of all their recency tables. */
  slotsMax = 0
  /** How soon the other nodes need a report. */
  news: 'none' | 'some' | 'urgent' = 'some'
  /** The sum of the known sizes. */
  bytes = 0
  /** What this node's disk has space for (disk-ceilings.ts). */
  ceilingBytes = Number.POSITIVE_INFINITY
  private readonly peerCeilings = new Map<string, { readonly bytes: number; readonly atMs: number }>()
  /** The lowest of the limit and all ceilings, or 0 without a limit. */
  private maxBytes: number
  private shardCount: number
  /** The recency in the parents of the children that this node has yet to start. */
  private inherited = new Map<number, Recency>()
  private readonly options: LimitedDatabaseOptions
  private readonly led = new Set<LimitedShard>()
  private readonly known = new Map<number, Known>()
  /** Those of `led` whose size is being counted. */
  private readonly counting = new Set<LimitedShard>()
  private countDebtBytes = 0
  /** For each shard of another node, the share of its own data that this node has evicted since that shard's last report. */
  private readonly evictedShares = new Map<number, number>()
  private exhaustedShards = 0
  private unreportedBytes = 0
  private debtBytes = 0
  /** The share of further debt that a search without victims allows, so that a long run of recent keys slows writers without stopping them. */
  private credit = 0
  /** Whether waiting writers can expect some shard to evict. */
  private isProgressing = true
  private readonly waiting = new Set<Replica>()

  constructor(limit: DatabaseLimit, shardCount: number, options: LimitedDatabaseOptions) {
    this.limit = limit
    this.shardCount = shardCount
    this.options = options
    this.maxBytes = limit.maxBytes
  }

  change(limit: DatabaseLimit): void {
    this.limit = limit
    this.applyCeilings()
    for (const shard of this.shards.values()) shard.change(limit)
    for (const [shard, known] of this.known)
      this.learn(shard, { ...known, isExhausted: false, isCounted: false })
  }

  /** Called when the shards have doubled. Until they report, the descendants of a shard count as equal parts of it. */
  doubled(descendantsOf: (shard: number) => readonly number[]): void {
    const [known, shards] = [[...this.known], [...this.shards]]
    this.inherited = new Map(
      shards.flatMap(([shard, { recency }]) => descendantsOf(shard).map(each => [each, recency] as const)),
    )
    for (const [shard] of shards) this.forget(shard)
    this.known.clear()
    this.evictedShares.clear()
    const parts = descendantsOf(0).length
    this.shardCount *= parts
    this.exhaustedShards *= parts
    for (const [shard, whole] of known)
      for (const [i, each] of descendantsOf(shard).entries()) {
        const part = (field: 'bytes' | 'keys' | 'evictedKeys') => Math.floor((whole[field] + i) / parts)
        this.known.set(each, {
          ...whole,
          bytes: part('bytes'),
          keys: part('keys'),
          evictedKeys: part('evictedKeys'),
        })
      }
  }

  setCeiling(bytes: number): void {
    if (Math.ceil(bytes) !== this.ceilingBytes) this.news = 'urgent'
    this.ceilingBytes = Math.ceil(bytes)
    this.applyCeilings()
  }

  receiveCeiling(node: string, bytes: number | undefined): void {
    if (bytes === undefined) this.peerCeilings.delete(node)
    else this.peerCeilings.set(node, { bytes, atMs: this.options.clock.now() })
    this.applyCeilings()
  }

  applyCeilings(): void {
    let lowest = this.ceilingBytes
    for (const [node, { bytes, atMs }] of this.peerCeilings) {
      if (this.options.clock.now() - atMs > reportLifeMs) this.peerCeilings.delete(node)
      else lowest = Math.min(lowest, bytes)
    }
    const { maxBytes } = this.limit
    this.maxBytes = evicts(this.limit) ? Math.max(1, Math.min(maxBytes, lowest)) : maxBytes
  }

  // --- Sizes --------------------------------------------------------------------------------------------------------

  get isOver(): boolean {
    return this.maxBytes > 0 && this.bytes > this.maxBytes
  }

  get isNearLimit(): boolean {
    return this.maxBytes > 0 && this.bytes > (1 - shares.victimsInFlight) * this.maxBytes
  }

  /** A ceiling never causes OOM: the keys that cannot be evicted have the same right to the disk as those of other databases. */
  get isFull(): boolean {
    if (!this.isOver || this.bytes <= this.limit.maxBytes) return false
    return !evicts(this.limit) || this.exhaustedShards === this.shardCount
  }

  /** Whether `bytes` is the whole size. */
  get isCounted(): boolean {
    const nowMs = this.options.clock.now()
    return (
      this.known.size === this.shardCount &&
      [...this.known].every(([shard, known]) => known.isCounted && !this.isOutdated(shard, known, nowMs))
    )
  }

  /** Whether the shard may have shrunk without this node's knowledge, as during a pause. Without a leader, it keeps its size. */
  private isOutdated(shard: number, { term, atMs }: Known, nowMs: number): boolean {
    const leaderTerm = this.options.leaderTerm(shard)
    return leaderTerm > term || (leaderTerm > 0 && nowMs - atMs > reportLifeMs)
  }

  /** This node's part of a share of the limit. */
  private own(share: number): number {
    return (share * this.maxBytes * this.led.size) / this.shardCount
  }

  /** Returns whether `work` has something to do. */
  refresh(replica: Replica): boolean {
    const atMs = this.options.clock.now()
    let shard = this.shards.get(replica.group)
    if (shard?.replica !== replica) {
      this.forget(replica.group)
      shard = new LimitedShard(replica, this.limit, atMs, this.inherited.get(replica.group)?.copy())
      this.inherited.delete(replica.group)
      this.shards.set(replica.group, shard)
    }
    haltIfCorrupt(replica, () => shard.refresh(this.slotsMax / this.shards.size))
    const addedBytes = shard.takeAddedBytes()
    if (shard.isLeading && shard.needs === 'count') this.counting.add(shard)
    else this.counting.delete(shard)
    if (this.counting.size === 0) this.countDebtBytes = 0
    else if (shard.isLeading) this.countDebtBytes += addedBytes
    if (!shard.isLeading) {
      this.led.delete(shard)
      return false
    }
    const { bytes, keys, evictedKeys, isExhausted, needs } = shard
    const horizonMs = shard.horizonMs(atMs)
    const old = this.known.get(replica.group)
    const growth = bytes - (old?.bytes ?? 0)
    this.led.add(shard)
    this.evictedShares.delete(replica.group)
    this.unreportedBytes += growth
    const { isFull: wasFull } = this
    const { term } = replica.raft
    const isCounted = needs === 'nothing'
    this.learn(replica.group, { bytes, keys, evictedKeys, isExhausted, horizonMs, atMs, term, isCounted })
    const isUrgent =
      old?.term !== term ||
      old.isCounted !== isCounted ||
      Math.abs(this.unreportedBytes) > this.own(shares.unreported) ||
      this.isFull !== wasFull ||
      (this.isOver && horizonMs !== old?.horizonMs)
    if (isUrgent) this.news = 'urgent'
    else if (this.news === 'none' && (growth !== 0 || evictedKeys !== old?.evictedKeys)) this.news = 'some'
    return this.isOver || needs !== 'nothing'
  }

  forget(group: number): void {
    const shard = this.shards.get(group)
    if (shard === undefined) return
    this.led.delete(shard)
    this.counting.delete(shard)
    this.shards.delete(group)
  }

  private learn(shard: number, known: Known): void {
    const old = this.known.get(shard)
    this.known.set(shard, known)
    this.bytes += known.bytes - (old?.bytes ?? 0)
    this.exhaustedShards += Number(known.isExhausted) - Number(old?.isExhausted ?? false)
    // A shard without a horizon may still be counting what it had before.
    if (old !== undefined && (old.horizonMs !== null || old.isExhausted))
      this.debtBytes += known.bytes - old.bytes
    this.debtBytes = Math.max(0, Math.min(this.debtBytes, this.bytes - this.maxBytes))
    this.resumeWriters()
  }

  noteReported(): void {
    this.news = 'none'
    this.unreportedBytes = 0
  }

  report(): ShardReport[] {
    const nowMs = this.options.clock.now()
    return [...this.led].map(({ replica: { group } }) => {
      const { bytes, keys, evictedKeys, isExhausted, horizonMs, term, isCounted } = this.known.get(group)!
      const ageMs = horizonMs === null ? -1 : Math.max(0, Math.round(nowMs - horizonMs))
      return [group, bytes, keys, evictedKeys, Number(isExhausted), ageMs, term, Number(isCounted)]
    })
  }

  receive([shard, bytes, keys, evictedKeys, exhausted, ageMs, term, counted]: ShardReport): void {
    if (this.shards.get(shard)?.isLeading) return
    const atMs = this.options.clock.now()
    const old = this.known.get(shard)
    // A former leader may not know yet that it was replaced. The known term expires, because a forced recovery can lower it.
    const knownTerm = old !== undefined && atMs - old.atMs <= reportLifeMs ? old.term : 0
    if (term < Math.max(knownTerm, this.options.leaderTerm(shard))) return
    this.evictedShares.set(shard, 0)
    // The sender has just learned of the limit, so it has dropped any earlier report.
    if (old === undefined) this.news = 'urgent'
    const horizonMs = ageMs < 0 ? null : atMs - ageMs
    const isExhausted = exhausted === 1
    const isCounted = counted === 1
    this.learn(shard, { bytes, keys, evictedKeys, isExhausted, horizonMs, atMs, term, isCounted })
  }

  status(): DatabaseStatus {
    const sum = (field: 'keys' | 'evictedKeys') =>
      [...this.known.values()].reduce((all, each) => all + each[field], 0)
    const { bytes, isFull } = this
    const isKnown = this.known.size === this.shardCount
    const isShrunk = this.maxBytes < this.limit.maxBytes && this.isNearLimit
    return {
      ...this.limit,
      bytes,
      isFull,
      isShrunk,
      isKnown,
      keys: sum('keys'),
      evictedKeys: sum('evictedKeys'),
    }
  }

  // --- Backpressure -------------------------------------------------------------------------------------------------

  private get isInDebt(): boolean {
    return (
      this.debtBytes > shares.debt * this.maxBytes + this.credit * this.maxBytes &&
      this.isOver &&
      this.isProgressing &&
      !this.isFull
    )
  }

  /** A count that is stalled holds up only the writers of its own shard. */
  private outrunsCount(replica: Replica): boolean {
    if (this.countDebtBytes <= this.own(shares.debt)) return false
    const nowMs = this.options.clock.now()
    return [...this.counting].some(shard => shard.replica === replica || !shard.isStalled(nowMs))
  }

  /** See `SizeLimits.mustWait`. */
  mustWait(replica: Replica, inFlightBytes: number): boolean {
    const { maxBytes } = this
    if (maxBytes === 0 || this.isFull) return false
    if (this.isInDebt || this.outrunsCount(replica)) {
      this.waiting.add(replica)
      return true
    }
    if (inFlightBytes <= evictionLimits.windowBytesMin) return false
    // The size shows a write only when it is applied.
    const freeBytes = this.counting.size > 0 ? 0 : maxBytes - this.bytes
    const windowBytes = Math.max(shares.writesInFlight * maxBytes, freeBytes / 2)
    const share = (this.known.get(replica.group)?.bytes ?? 0) / Math.max(maxBytes, this.bytes)
    return inFlightBytes > windowBytes * Math.max(share, 1 / this.shardCount)
  }

  private resumeWriters(): void {
    if (this.waiting.size === 0 || this.isInDebt) return
    for (const replica of this.waiting) {
      if (this.outrunsCount(replica)) continue
      this.waiting.delete(replica)
      replica.writes.resume()
    }
  }

  // --- Entries ------------------------------------------------------------------------------------------------------

  /** Does one increment, and returns whether the next one need not wait for an entry or a report. */
  work(): boolean {
    const nowMs = this.options.clock.now()
    const shards = [...this.led].filter(shard => !shard.isStalled(nowMs))
    let counts = shards.filter(({ needs, inFlight }) => needs === 'count' && inFlight.length > 0).length
    for (const shard of shards) {
      const isDue =
        shard.needs === 'limit' || (shard.needs === 'count' && counts < evictionLimits.countsInFlightMax)
      if (!isDue || !shard.prepare(nowMs)) continue
      counts++
      if (shard.needs === 'count' && this.countDebtBytes > 0)
        this.countDebtBytes -=
          countedShare * (haltIfCorrupt(shard.replica, () => shard.nextCountedBytes()) ?? 0)
      this.options.host.touch(shard.replica)
    }
    if (!this.isOver || !evicts(this.limit)) return false
    let oldestMs = Number.POSITIVE_INFINITY
    let excessBytes = -this.maxBytes
    for (const [shard, known] of this.known) {
      if (this.isOutdated(shard, known, nowMs)) continue
      const { bytes, horizonMs, atMs } = known
      excessBytes += bytes
      if (horizonMs !== null && nowMs - atMs <= reportAgeMsMax) oldestMs = Math.min(oldestMs, horizonMs)
    }
    this.isProgressing = excessBytes > 0 && Number.isFinite(oldestMs)
    this.resumeWriters()
    const horizonMsMax = Math.max(oldestMs, nowMs - ageRatioMin * (nowMs - oldestMs))
    // The other leaders probably evict at the same pace. Until they report that, this node must not do their part too.
    for (const [shard, share] of this.evictedShares) {
      const { bytes, horizonMs, atMs } = this.known.get(shard)!
      if (horizonMs !== null && horizonMs <= horizonMsMax && nowMs - atMs <= reportAgeMsMax)
        excessBytes -= share * bytes
    }
    return excessBytes > 0 && this.evict(shards, excessBytes, horizonMsMax, nowMs)
  }

  private evict(
    shards: readonly LimitedShard[],
    excessBytes: number,
    horizonMsMax: number,
    nowMs: number,
  ): boolean {
    const { evictionsInFlightMax, victimsPerEntryMax, scannedRowsMax, scannedBytesMax } = evictionLimits
    const sum = (of: (shard: LimitedShard) => number) => shards.reduce((all, shard) => all + of(shard), 0)
    const ownBytes = sum(shard => shard.bytes)
    const ownKeys = sum(shard => shard.keys)
    const keyBytes = ownBytes / Math.max(1, ownKeys)
    const inFlightBytes = sum(shard => shard.inFlightBytes)
    // All nodes see the same excess, so each takes only its part, and reports before it has taken much.
    const dueBytes = (excessBytes * ownBytes) / this.bytes
    const batchBytes = Math.min(this.own(shares.batch), victimsPerEntryMax * keyBytes)
    let bytesLeft = 1 + Math.min(dueBytes + batchBytes, shares.victimsInFlight * ownBytes - inFlightBytes)
    let entriesLeft = evictionsInFlightMax - sum(shard => shard.inFlight.length)
    let spent = 0
    const oldest = shards.filter(shard => (shard.horizonMs(nowMs) ?? Number.NaN) <= horizonMsMax)
    for (const shard of oldest.sort((a, b) => a.horizonMs(nowMs)! - b.horizonMs(nowMs)!)) {
      const horizonMs = shard.horizonMs(nowMs)
      while (bytesLeft > 0 && entriesLeft > 0 && spent < 1 && shard.horizonMs(nowMs) === horizonMs) {
        const victims = haltIfCorrupt(shard.replica, () => shard.evict(bytesLeft, nowMs))
        if (victims === null) break
        spent += Math.max((1 + victims.scannedRows) / scannedRowsMax, victims.scannedBytes / scannedBytesMax)
        bytesLeft -= victims.bytes
        const earned =
          (shares.credit * victims.scannedRows * keyBytes - victims.bytes / 2) / Math.max(1, ownBytes)
        this.credit = Math.max(0, Math.min(this.credit + earned, shares.credit))
        this.refresh(shard.replica)
        if (victims.names.length === 0) continue
        for (const [other, share] of this.evictedShares)
          this.evictedShares.set(other, Math.min(1, share + victims.bytes / Math.max(1, ownBytes)))
        entriesLeft--
        this.options.host.touch(shard.replica)
      }
    }
    return spent > 0 && this.isOver
  }
}

export function haltIfCorrupt<Result>(replica: Replica, read: () => Result): Result | null {
  try {
    return read()
  } catch (error) {
    if (!isError(error, 'CORRUPT')) throw error
    replica.halt(error.message)
    return null
  }
}
