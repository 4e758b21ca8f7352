/** The administration of databases: lists them and changes their limits. */

import {
  type DatabaseLimit,
  databaseCount,
  evicts,
  noLimit,
  shardOfDatabase,
} from '../../../base/api/databases.ts'
import type { Sharding } from '../../../base/api/slot.ts'
import { hasCode, isTransient, RoundhouseError } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, toUtf8 } from '../../../base/lib/bytes.ts'
import { sleep } from '../../../base/lib/clock.ts'
import { bytesText } from '../../../base/lib/units.ts'
import type { Command, Reply } from '../../../core/commands/command.ts'
import { type ShardUsage, sampleSize, usage } from '../../../core/commands/eviction/eviction.ts'
import { integerBytes } from '../../../core/commands/shared/integer.ts'
import { changeDatabase, type DatabaseChange } from '../../../core/metadata/databases.ts'
import type { ClusterStatus } from '../control/ports.ts'
import type { SizeSurvey } from '../control/size-survey.ts'
import { Component } from '../part.ts'
import { plainCall, type Session } from '../ports.ts'
import { requireSharding } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'
import { underOneCount } from '../routing/one-count.ts'
import type { ShardCalls } from '../routing/shard-calls.ts'
import { diskBytesPerByte } from './disk-ceilings.ts'
import type { Evictor } from './evictor.ts'
import type { DatabaseStatus, DatabaseUsage } from './ports.ts'

export interface DatabasesOptions extends NodeContext {
  readonly shards: Pick<ShardCalls, 'run'>
  readonly evictor: Pick<Evictor, 'status'>
  readonly sizes: Pick<SizeSurvey, 'collect'>
  /** Resolves when the local metadata has every acknowledged change. */
  readonly catchUp: () => Promise<void>
}

export interface ListedDatabase extends DatabaseUsage {
  readonly isEstimate: boolean
}

const sampledKeys = { perDatabase: 512, perShardMin: 64 } as const
const pollMs = 20

const unmeasured = (limit: DatabaseLimit) => ({
  ...limit,
  keys: 0,
  bytes: 0,
  evictedKeys: 0,
  isEstimate: false,
})

export class Databases extends Component<DatabasesOptions> {
  /** What this node knows without a call. */
  status(): DatabaseStatus[] {
    return this.options.evictor.status()
  }

  pressure(): ClusterStatus['databasePressure'] {
    const all = this.status()
    const full = all.filter(each => each.isFull).map(each => each.database)
    const shrunk = all.filter(each => each.isShrunk).map(each => each.database)
    return full.length + shrunk.length === 0 ? undefined : { full, shrunk }
  }

  /** Returns a warning if the disk of some node may fill up before the database reaches its limit. */
  async checkFit(limit: DatabaseLimit): Promise<string | undefined> {
    if (limit.maxBytes === 0) return undefined
    const own = new Set(shardsOf(limit.database, requireSharding(this.options)))
    const [{ reports }, { bytes }] = await Promise.all([
      this.options.sizes.collect(),
      // The change has been applied, so it must not fail here.
      this.measure(limit).catch(error => (hasCode(error) ? unmeasured(limit) : Promise.reject(error))),
    ])
    for (const [node, { shards, capacityBytes }] of reports) {
      if (capacityBytes === null) continue
      const spareBytes = shards.reduce((left, [, flushedBytes]) => left - flushedBytes, capacityBytes)
      const share = shards.filter(([shard]) => own.has(shard)).length / own.size
      const neededBytes = diskBytesPerByte * share * (limit.maxBytes - bytes)
      if (neededBytes <= Math.max(0, spareBytes)) continue
      const outcome = evicts(limit)
        ? 'keys are then evicted below the limit'
        : 'writes then fail with DISK_FULL'
      return `the limit may not fit: reaching it can take another ${bytesText(neededBytes)} on the disk of ${node}, which has ${bytesText(Math.max(0, spareBytes))} to spare; ${outcome}`
    }
    return undefined
  }

  /** The limits that were ever changed. */
  async limits(): Promise<readonly DatabaseLimit[]> {
    await this.options.catchUp()
    return this.options.metadata()!.databases ?? []
  }

  /** Returns database 0, and the others that have keys or whose limit was ever changed. */
  async list(isLimitsOnly = false): Promise<ListedDatabase[]> {
    const limits = await this.limits()
    if (isLimitsOnly) return limits.map(unmeasured)
    const all = await Promise.all(
      Array.from({ length: databaseCount }, (_, number) =>
        this.measure(limits.find(({ database }) => database === number) ?? noLimit(number)),
      ),
    )
    return all.filter(({ database, keys, revision }) => database === 0 || keys > 0 || revision > 0)
  }

  private measure(limit: DatabaseLimit): Promise<ListedDatabase> {
    return underOneCount(this.options, sharding => this.measureShards(limit, sharding))
  }

  private async measureShards(limit: DatabaseLimit, sharding: Sharding): Promise<ListedDatabase> {
    const { database } = limit
    const shards = shardsOf(database, sharding)
    const samples = integerBytes(Math.max(sampledKeys.perShardMin, sampledKeys.perDatabase / shards.length))
    const total = unmeasured(limit)
    await Promise.all(
      shards.map(async shard => {
        const { keys, bytes, evictedKeys } = await this.usageIn(database, shard)
        const sampled = bytes === null ? await this.read(database, shard, sampleSize, [samples]) : null
        total.keys += keys
        total.evictedKeys += evictedKeys
        total.bytes += sampled?.kind === 'count' ? Number(sampled.count) : bytes!
        total.isEstimate ||= bytes === null
      }),
    )
    return total
  }

  /** Resolves when no shard can evict under an earlier limit anymore. */
  async change(request: DatabaseChange, session: Session | null = null): Promise<DatabaseLimit> {
    const { decide, clock, timeoutMsMax, catchUp } = this.options
    await catchUp()
    const plan = () => ({ command: changeDatabase.name, request })
    const { response: limit } = await decide<DatabaseLimit>(session, plan)
    const untilMs = clock.now() + timeoutMsMax
    const awaitAdoption = async (shard: number) => {
      while (!(await this.hasAdopted(shard, limit))) {
        if (clock.now() >= untilMs)
          throw new RoundhouseError('OUTCOME_UNKNOWN', {
            why: `the change is recorded, but shard ${shard} has not confirmed it`,
            advice: 'that shard may still follow the previous limit, so repeat the change',
          })
        await sleep(clock, pollMs)
      }
    }
    await underOneCount(this.options, sharding =>
      Promise.all(shardsOf(limit.database, sharding).map(awaitAdoption)),
    )
    return limit
  }

  private async hasAdopted(shard: number, { database, revision }: DatabaseLimit): Promise<boolean> {
    try {
      return (await this.usageIn(database, shard)).limitRevision >= revision
    } catch (error) {
      if (!isTransient(error)) throw error
      return false
    }
  }

  private async usageIn(database: number, shard: number): Promise<ShardUsage> {
    const reply = await this.read(database, shard, usage, [])
    assert(reply.kind === 'value', `a ${reply.kind} for ${usage.name}`)
    return JSON.parse(toUtf8(reply.value)) as ShardUsage
  }

  private async read(
    database: number,
    shard: number,
    command: Command,
    args: readonly Bytes[],
  ): Promise<Reply> {
    const call = { ...plainCall(command.name, args, this.options.timeoutMsMax), database }
    return (await this.options.shards.run({ shard, command, args }, call)).reply
  }
}

const shardsOf = (database: number, sharding: Sharding) =>
  database === 0 ? [...Array(sharding.shardCount).keys()] : [shardOfDatabase(database, sharding)]
