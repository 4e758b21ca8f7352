/**
 * What balancing records: the measured sizes and loads, and the target that the meta leader derived from them. None has a
 * safety argument. A late request from a former leader leaves an older record, which the current leader replaces.
 */

import type { BusyShard, NodeLoad, PlacementLoads } from '../../base/api/loads.ts'
import { replicationFactorMax } from '../../base/api/placement.ts'
import { shardCountMax } from '../../base/api/slot.ts'
import { invalid } from '../../base/errors.ts'
import type { Command } from '../commands/command.ts'
import type { SizesRecord, TargetMove, TargetRecord } from './metadata.ts'
import {
  define,
  fits,
  flag,
  id,
  json,
  list,
  loadCluster,
  loadsKey,
  optional,
  sizesKey,
  store,
  storeCluster,
  targetKey,
  text,
} from './rows.ts'

export interface SizesRequest {
  /** Null returns to balancing by count alone. */
  readonly sizes: SizesRecord | null
}

const isSizes = fits<SizesRecord>({
  shardBytes: list(id, shardCountMax),
  capacities: list(fits<SizesRecord['capacities'][number]>({ nodeId: text, bytes: id })),
  isAssumed: optional(flag),
})

const recordSizes = define<SizesRequest>(
  'META.SIZES',
  { sizes: value => value === null || isSizes(value) },
  (keyspace, { sizes }) => {
    const cluster = loadCluster(keyspace)
    const { shardCount } = cluster.settings
    if (sizes !== null && sizes.shardBytes.length !== shardCount)
      throw invalid('request META.SIZES', `${shardCount} sizes`)
    if (sizes === null) keyspace.deleteKey(sizesKey)
    else store(keyspace, sizesKey, sizes)
    // With loads, the next search starts from the leaders of the outdated target.
    if (keyspace.getString(loadsKey) === undefined) keyspace.deleteKey(targetKey)
    storeCluster(keyspace, cluster)
    return json({})
  },
)

export interface LoadsRequest {
  readonly loads: PlacementLoads | null
}

const isNodeLoads = list(fits<NodeLoad>({ nodeId: text, load: id }))

const isLoads = fits<PlacementLoads>({
  shards: list(
    fits<BusyShard>({
      shard: id,
      leader: text,
      leaderLoad: id,
      followerLoad: id,
      forwarding: optional(isNodeLoads),
    }),
    shardCountMax,
  ),
  fixed: isNodeLoads,
  mayCopy: flag,
})

const recordLoads = define<LoadsRequest>(
  'META.LOADS',
  { loads: value => value === null || isLoads(value) },
  (keyspace, { loads }) => {
    const cluster = loadCluster(keyspace)
    const { shardCount } = cluster.settings
    if (loads?.shards.some(({ shard }) => shard >= shardCount))
      throw invalid('request META.LOADS', `shards below ${shardCount}`)
    if (loads === null) keyspace.deleteKey(loadsKey)
    else store(keyspace, loadsKey, loads)
    keyspace.deleteKey(targetKey)
    storeCluster(keyspace, cluster)
    return json({})
  },
)

const isMove = fits<TargetMove>({
  shard: id,
  nodes: list(text, replicationFactorMax),
  relieves: optional(
    fits<NonNullable<TargetMove['relieves']>>({ nodeId: text, percent: id, isLoad: optional(flag) }),
  ),
})

const recordTarget = define<TargetRecord>(
  'META.TARGET',
  { basis: text, moves: list(isMove, shardCountMax), leaders: optional(list(text, shardCountMax)) },
  (keyspace, target) => {
    store(keyspace, targetKey, target)
    storeCluster(keyspace, loadCluster(keyspace))
    return json({})
  },
)

export const sizeCommands: readonly Command[] = [recordSizes, recordTarget, recordLoads]
