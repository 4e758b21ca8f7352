/** Connects the databases that have a limit to the node's metadata, replicas, calls and peers. If no database has one, it does nothing. */

import { evicts, shardOfDatabase, shardOfKey } from '../../../base/api/databases.ts'
import { descendantsOf, oneShard } from '../../../base/api/slot.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Command } from '../../../core/commands/command.ts'
import type { ClusterMetadata } from '../../../core/metadata/metadata.ts'
import type { Replica } from '../../shard/replica/replica.ts'
import type { CacheSpace } from '../control/ports.ts'
import { Component, every, type Part } from '../part.ts'
import type { Call } from '../ports.ts'
import type { NodeContext } from '../routing/context.ts'
import { DiskCeilings } from './disk-ceilings.ts'
import { LimitedDatabase, type LimitedDatabaseOptions } from './limited-database.ts'
import { evictionLimits } from './limits.ts'
import type { DatabaseReport, DatabaseStatus } from './ports.ts'
import { hashOfKey, slotBytes } from './recency.ts'
import { Reports, visitUses } from './reports.ts'

export interface EvictorOptions extends NodeContext, LimitedDatabaseOptions {
  readonly space: () => CacheSpace | undefined
  readonly recencyBytesMax: number | undefined
}

/** As in Redis, inspecting or watching a key does not count as a use of it. */
const inspections = new Set([
  'EXISTS',
  'TYPE',
  'TTL',
  'PTTL',
  'EXPIRETIME',
  'PEXPIRETIME',
  'OBJECT',
  'MEMORY',
  'KEY.REVISION',
  'KEY.WATCH',
])

export class Evictor extends Component<EvictorOptions> implements Part {
  readonly periodic = [every(200, () => this.tick())]
  private readonly all = new Map<number, { readonly database: LimitedDatabase; readonly reports: Reports }>()
  private readonly ceilings = new DiskCeilings()
  private sharding = oneShard
  private isScheduled = false
  private hasYielded = false

  registered({ databases = [], settings, doublings = 0 }: ClusterMetadata): void {
    const { recencyBytesMax = evictionLimits.recencyBytesMax } = this.options
    const changed = databases.filter(
      each => each.revision !== this.all.get(each.database)?.database.limit.revision,
    )
    const times = doublings - this.sharding.shardEpoch
    this.sharding = { shardCount: settings.shardCount, shardEpoch: doublings }
    for (const [number, { database, reports }] of times > 0 ? this.all : []) {
      const own = shardOfDatabase(number, this.sharding)
      database.doubled(shard => (number === 0 ? descendantsOf([shard], times) : [own]))
      reports.doubled()
    }
    if (changed.length === 0) return
    for (const limit of changed) {
      this.all.get(limit.database)?.database.change(limit)
      if (this.all.has(limit.database)) continue
      const shardCount = limit.database === 0 ? this.sharding.shardCount : 1
      const database = new LimitedDatabase(limit, shardCount, this.options)
      this.all.set(limit.database, { database, reports: new Reports({ ...this.options, database }) })
    }
    const slotsMax = recencyBytesMax / slotBytes / Math.max(1, databases.filter(evicts).length)
    for (const { database } of this.all.values()) database.slotsMax = slotsMax
    this.tick()
  }

  private hasShard(database: number, shard: number): boolean {
    return database === 0
      ? shard >= 0 && shard < this.sharding.shardCount
      : shard === shardOfDatabase(database, this.sharding)
  }

  progressed(replica: Replica): void {
    if (this.all.size === 0 || this.options.host.group(replica.group) !== replica) return
    for (const { database, reports } of this.all.values()) {
      if (!this.hasShard(database.limit.database, replica.group)) continue
      if (replica.writes.sizeLimits === null) this.attach(replica)
      if (database.refresh(replica)) this.schedule()
      reports.sendIfUrgent()
    }
  }

  private attach(replica: Replica): void {
    const { all } = this
    const { clock } = this.options
    replica.writes.sizeLimits = {
      isFull: number => this.isFull(number),
      mustWait: (number, inFlightBytes) => {
        const database = all.get(number)?.database
        if (database === undefined) return false
        return (
          (this.ceilings.isPausing && evicts(database.limit)) || database.mustWait(replica, inFlightBytes)
        )
      },
    }
    replica.sizes.onStored = (number, name, header) => {
      const database = all.get(number)?.database
      if (database !== undefined && evicts(database.limit))
        database.shards.get(replica.group)?.noteStored(name, header, clock.now())
    }
  }

  tick(): void {
    if (this.all.size === 0) return
    const { host } = this.options
    for (const { database } of this.all.values())
      for (const [group, shard] of database.shards) {
        if (host.group(group) === shard.replica) shard.retryLocked()
        else database.forget(group)
      }
    this.updateCeilings()
    for (const replica of host.all()) this.progressed(replica)
    for (const { reports } of this.all.values()) reports.tick()
    // Expired keys and trimmed elements count until they are swept.
    if ([...this.all.values()].some(({ database }) => database.isNearLimit)) host.sweep()
  }

  /** The databases that evict and take space on this node's disk. */
  private get caches(): LimitedDatabase[] {
    const databases = [...this.all.values()].map(({ database }) => database)
    return databases.filter(({ limit, shards }) => evicts(limit) && shards.size > 0)
  }

  private updateCeilings(): void {
    const { caches } = this
    for (const { database } of this.all.values()) {
      if (caches.includes(database)) database.applyCeilings()
      else database.setCeiling(Number.POSITIVE_INFINITY)
    }
    const space = this.options.space()
    if (space !== undefined) this.ceilings.tick(space, caches, this.options.clock.now())
  }

  /** The spare disk space, in units of the margin that caches leave. It is infinite without a cache on this node. */
  get spareMargins(): number {
    const space = this.caches.length === 0 ? undefined : this.options.space()
    return space === undefined ? Number.POSITIVE_INFINITY : space.spareBytes / Math.max(1, space.marginBytes)
  }

  /** See `SizeLimits.isFull`. */
  isFull(database: number): boolean {
    return this.all.get(database)?.database.isFull === true
  }

  /** The increment runs at the start of a turn, so its entries precede the writes of that turn. */
  private schedule(): void {
    const { host, onFatal } = this.options
    if (this.isScheduled || host.isStopped) return
    this.isScheduled = true
    host.background
      .run(async () => {
        this.isScheduled = false
        return !host.isStopped && this.work()
      })
      .then(hasMore => hasMore && this.schedule(), onFatal)
  }

  private work(): boolean {
    // Yields every other turn while the applier is behind: committed sweeps and evictions need the same budget, and writes wait behind
    // them.
    this.hasYielded = this.options.host.applier.isBehind && !this.hasYielded
    if (this.hasYielded) return true
    let hasMore = false
    for (const { database, reports } of this.all.values()) {
      if (database.work()) hasMore = true
      reports.sendIfUrgent()
    }
    return hasMore
  }

  get isActive(): boolean {
    return this.all.size > 0
  }

  /** Called by the node that a client has called, whichever replica or thread then reads the keys. */
  noteUse({ database: number = 0, isNoTouch }: Call, command: Command, keys: readonly Bytes[]): void {
    if (isNoTouch === true && command.name !== 'TOUCH') return
    const found = this.all.get(number)
    if (found === undefined || !evicts(found.database.limit)) return
    if (command.dataKind !== 'key' || inspections.has(command.name)) return
    const nowMs = this.options.clock.now()
    for (const key of keys) {
      const shard = shardOfKey(key, number, this.sharding)
      const hash = hashOfKey(key)
      found.database.shards.get(shard)?.recency.use(hash, nowMs)
      found.reports.noteUse(shard, hash)
    }
  }

  receive({ database: number, shards, uses, node, ceilingBytes }: DatabaseReport): void {
    const found = this.all.get(number)
    if (found === undefined) return
    const { database, reports } = found
    const nowMs = this.options.clock.now()
    visitUses(uses, (shard, hash) => database.shards.get(shard)?.recency.use(hash, nowMs))
    for (const report of shards) if (this.hasShard(number, report[0])) database.receive(report)
    if (node !== undefined) database.receiveCeiling(node, ceilingBytes)
    if (database.isOver) this.schedule()
    reports.sendIfUrgent()
  }

  status(): DatabaseStatus[] {
    return [...this.all.values()]
      .map(({ database }) => database.status())
      .sort((a, b) => a.database - b.database)
  }
}
