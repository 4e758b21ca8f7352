/** One replica's part of a database with a limit. Every replica tracks recency, and the leader proposes the entries. */

import { type DatabaseLimit, evicts } from '../../../base/api/databases.ts'
import { levelMin } from '../../../base/feature-levels.ts'
import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import { hashOfName } from '../../../base/lib/hashes.ts'
import type { Command } from '../../../core/commands/command.ts'
import { countSize, evict, setLimit } from '../../../core/commands/eviction/eviction.ts'
import { integerBytes } from '../../../core/commands/shared/integer.ts'
import { flushedBefore } from '../../../core/keyspace/flushes.ts'
import { readHold } from '../../../core/keyspace/hold.ts'
import { limits } from '../../../core/keyspace/limits.ts'
import type { RowStore } from '../../../core/keyspace/rows/row-store.ts'
import { readCount, systemRows } from '../../../core/keyspace/rows/rows.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import { Hand, type HandView, type Victims } from './hand.ts'
import { evictionLimits } from './limits.ts'
import { Recency } from './recency.ts'

/** An entry that takes longer no longer counts as in flight, so that a shard without a quorum cannot block the others. */
const stalledMs = 1_000

export class LimitedShard {
  readonly replica: Replica
  /** What the leader must do before it can evict. With `metadata`, the shard has a later limit than this node. */
  needs: 'limit' | 'metadata' | 'count' | 'nothing' = 'limit'
  /** Whether the replica has been a caught-up leader since the last `refresh`. */
  isLeading = false
  /** The size without the victims in flight. */
  bytes = 0
  keys = 0
  evictedKeys = 0
  inFlight: { readonly index: number; readonly bytes: number; readonly atMs: number }[] = []
  private limit: DatabaseLimit
  private readonly rows: RowStore
  readonly recency: Recency
  private hand: Hand
  private term = 0
  private addedBytes: number

  constructor(replica: Replica, limit: DatabaseLimit, nowMs: number, recency = new Recency(nowMs)) {
    this.replica = replica
    this.limit = limit
    this.rows = replica.sizes.rowsOf(limit.database)
    this.addedBytes = replica.sizes.addedBytes[limit.database]!
    this.recency = recency
    this.hand = new Hand(limit.eviction, this.recency)
  }

  change(limit: DatabaseLimit): void {
    this.limit = limit
    this.needs = 'limit'
    this.hand = new Hand(limit.eviction, this.recency)
  }

  noteStored(name: string, header: Bytes, nowMs: number): void {
    this.recency.use(hashOfName(name), nowMs)
    this.hand.noteStored(name, header, nowMs)
  }

  /** Follows what the replica has applied. Throws CORRUPT. */
  refresh(slotsMax: number): void {
    const { replica, rows, limit } = this
    this.isLeading &&= replica.isCaughtUpLeader
    if (replica.rules.read !== 'go') return
    this.keys = readCount(rows, systemRows.keys)
    const { slotsMin, slotsPerKey } = evictionLimits
    this.recency.fit(Math.max(slotsMin, slotsPerKey * this.keys), evicts(limit) ? slotsMax : 1)
    this.isLeading = replica.isCaughtUpLeader
    const size = replica.sizes.of(limit.database)
    this.bytes = size?.bytes ?? 0
    if (!this.isLeading) return
    if (this.term !== replica.raft.term) {
      this.term = replica.raft.term
      this.inFlight = []
      this.change(limit)
    }
    if (this.needs !== 'nothing' || this.inFlight.length > 0)
      this.evictedKeys = readCount(rows, systemRows.evicted)
    while (this.inFlight.length > 0 && this.inFlight[0]!.index <= replica.appliedIndex) this.inFlight.shift()
    this.bytes = Math.max(0, this.bytes - this.inFlightBytes)
    if (this.needs === 'nothing' && size?.isComplete !== false) return
    // An image brings keys that the hand was not told about.
    this.hand.state = 'moving'
    const revision = readCount(rows, systemRows.limit)
    if (revision !== limit.revision) this.needs = revision < limit.revision ? 'limit' : 'metadata'
    else this.needs = size?.isComplete === false ? 'count' : 'nothing'
  }

  /** What writes have added since the last call. */
  takeAddedBytes(): number {
    const before = this.addedBytes
    this.addedBytes = this.replica.sizes.addedBytes[this.limit.database]!
    return Math.max(0, this.addedBytes - before)
  }

  /** What the next entry of the count passes. Throws CORRUPT. */
  nextCountedBytes(): number {
    const size = this.replica.sizes.of(this.limit.database)
    return size?.bytesAhead(evictionLimits.countedRowsMax, limits.sweepBytesMax) ?? 0
  }

  get inFlightBytes(): number {
    return this.inFlight.reduce((sum, { bytes }) => sum + bytes, 0)
  }

  get isExhausted(): boolean {
    return this.hand.state === 'empty'
  }

  isStalled(nowMs: number): boolean {
    return this.replica.isStalled || nowMs - (this.inFlight[0]?.atMs ?? nowMs) > stalledMs
  }

  /** The last use of its next victims, or null if it will not evict soon. */
  horizonMs(nowMs: number): number | null {
    const isReady = this.needs === 'nothing' && this.hand.state === 'moving' && !this.isStalled(nowMs)
    return isReady ? this.hand.horizonMs : null
  }

  retryLocked(): void {
    if (this.hand.state === 'locked') this.hand.state = 'moving'
  }

  private get mayPropose(): boolean {
    const { replica } = this
    return replica.isCaughtUpLeader && replica.rules.upkeep === 'go' && replica.stampMs() !== null
  }

  /** Proposes the next entry that it `needs`, and returns whether it did. */
  prepare(nowMs: number): boolean {
    if (this.inFlight.length > 0 || !this.mayPropose) return false
    const { revision, maxBytes } = this.limit
    const rows = evictionLimits.countedRowsMax
    if (this.needs === 'count') return this.propose(countSize, [rows], nowMs)
    // All shards apply this entry at the same time, so it counts fewer rows.
    const numbers = [revision, Number(maxBytes > 0), Math.ceil(rows / 8), Number(evicts(this.limit))]
    return this.propose(setLimit, numbers, nowMs)
  }

  /** Does one increment. Returns null if it must wait for an entry. Throws CORRUPT. */
  evict(bytesWanted: number, nowMs: number): Victims | null {
    const { replica, hand } = this
    const { database, revision } = this.limit
    // The next lap would choose the victims in flight again.
    if (!this.mayPropose || (hand.isBetweenLaps && this.inFlight.length > 0)) return null
    const size = replica.sizes.of(database)
    // A shard rejects evictions during a rewind.
    if (!size?.isComplete || readHold(replica.state).isHeld) return null
    const view: HandView = {
      rows: this.rows,
      flushedBefore: flushedBefore(replica.state.get(systemRows.flushed), database),
      isLocked: name => database === 0 && replica.locks.keys.has(name),
      bytesOfKey: (name, header) => size.bytesOfKey(name, header),
    }
    const victims = hand.advance(view, bytesWanted)
    const { names, bytes } = victims
    if (names.length === 0) return victims
    return this.propose(evict, [revision, replica.revision], nowMs, names, bytes) ? victims : null
  }

  private propose(
    command: Command,
    numbers: number[],
    atMs: number,
    names: string[] = [],
    bytes = 0,
  ): boolean {
    const args = [...numbers.map(each => integerBytes(each)), ...names.map(name => fromLatin1(name))]
    const index = this.replica.writes.proposeOwn({
      timestampMs: this.replica.stampMs()!,
      session: null,
      operations: [{ command: command.name, args }],
      level: levelMin,
      database: this.limit.database,
    })
    if (index !== null) this.inFlight.push({ index, bytes, atMs })
    return index !== null
  }
}
