/**
 * What balancing by size records: the measured sizes, and the target that the meta leader derived from them. Neither has a
 * safety argument. A late request from a former leader leaves an older record, which the current leader replaces.
 */
import { replicationFactorMax } from '../../base/api/placement.ts'
import { shardCountMax } from '../../base/api/slot.ts'
import { invalid } from '../../base/errors.ts'
import { featureLevels } from '../../base/feature-levels.ts'
import type { Command } from '../commands/command.ts'
import type { SizesRecord, TargetMove, TargetRecord } from './metadata.ts'
import {
  define,
  fits,
  id,
  json,
  list,
  loadCluster,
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
    keyspace.deleteKey(targetKey)
    storeCluster(keyspace, cluster)
    return json({})
  },
)

const isMove = fits<TargetMove>({
  shard: id,
  nodes: list(text, replicationFactorMax),
  relieves: optional(fits<NonNullable<TargetMove['relieves']>>({ nodeId: text, percent: id })),
})

const recordTarget = define<TargetRecord>(
  'META.TARGET',
  { basis: text, moves: list(isMove, shardCountMax) },
  (keyspace, target) => {
    store(keyspace, targetKey, target)
    storeCluster(keyspace, loadCluster(keyspace))
    return json({})
  },
)

export const sizeCommands: readonly Command[] = [recordSizes, recordTarget].map(command => ({
  ...command,
  since: featureLevels.placement,
}))
