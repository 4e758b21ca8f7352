/**
 * Streams that a restore is filling. A *staged* stream has its ID and slots, but is in a catalog of its own, so no client
 * and no retention or compaction finds it. One entry then moves it to the stream catalog, in place of any stream with its
 * name.
 *
 * Invariants:
 * - All staged streams belong to the restore in progress. When it ends or another one starts, they are discarded, and the
 *   shards drop their partitions like those of any deleted stream.
 * - While a name is staged, no stream of that name is created and no fence is attached to it. Publishing therefore
 *   replaces only what staging has allowed, and the IDs under one name still increase.
 */
import { isPartitioner, type Partitioner, partitionerField } from '../../base/api/streams/partitioner.ts'
import { RoundhouseError } from '../../base/errors.ts'
import { featureLevels } from '../../base/feature-levels.ts'
import type { Command } from '../commands/command.ts'
import type { Keyspace } from '../keyspace/keyspace.ts'
import { rejectIfFenced } from './fences.ts'
import { pastLostIds } from './lost-ids.ts'
import type { ClusterRow, StreamRecord } from './metadata.ts'
import { copiedGrowths } from './partition-growth.ts'
import { define, fits, flag, id, json, list, loadCluster, optional, storeCluster, text } from './rows.ts'
import { StreamCatalog, totalsOf } from './stream-catalog.ts'
import {
  checkPartitions,
  checkPlacement,
  checkRetention,
  checkStreamName,
  checkTotals,
  isLeastId,
  isRetention,
  isSlots,
  nextStreamOf,
} from './streams.ts'
import { configsField, isTopicConfigs, type TopicConfigs } from './topic-configs.ts'

/** The streams in one request. Each rewrites a page of the catalog. */
export const stagedPerCallMax = 200

export interface StreamToStage {
  readonly name: string
  readonly partitions: number
  /** The node that receives the request chooses the slots if there are none. */
  readonly slots: readonly number[]
  readonly compactAfterMs?: number | undefined
  readonly partitioner?: Partitioner | undefined
  readonly configs?: TopicConfigs | undefined
  /** The number of partitions that the original had at first, if it has gained some. */
  readonly firstPartitions?: number | undefined
  /** That of the original. A rewind that brings the stream back keeps it. */
  readonly origin?: StreamRecord['origin'] | undefined
  /** Otherwise an existing stream of that name causes STREAM_EXISTS. */
  readonly isReplacing: boolean
}

export interface StagedStream {
  readonly id: number
  readonly slots: readonly number[]
  /** An earlier run of the restore has finished it. */
  readonly isPublished: boolean
  /** The ID of the stream that it will replace or has replaced, or 0. */
  readonly replacedId: number
}

export interface StreamToPublish {
  readonly name: string
  readonly retentionMs: number | null
  readonly retentionBytes: number | null
}

export interface StageRequest {
  readonly restoreId: string
  /** See `PlaceStreamRequest`. */
  readonly leastId: number
  readonly streams: readonly StreamToStage[]
}

export interface PublishRequest {
  readonly restoreId: string
  readonly streams: readonly StreamToPublish[]
}

export interface PublishEntry extends PublishRequest {
  /** By shard, a revision that includes the loads of the streams. Only a roll-forward reads it (archive/causality.ts). */
  readonly revisions?: readonly number[]
}

const isToStage = fits<StreamToStage>({
  name: text,
  partitions: id,
  slots: isSlots,
  compactAfterMs: optional(id),
  partitioner: optional(isPartitioner),
  configs: optional(isTopicConfigs),
  firstPartitions: optional(id),
  origin: optional(fits({ id, nonce: id })),
  isReplacing: flag,
})

/** Returns the streams in the order of the request. Those that this restore has staged or published are unchanged. */
const stage = define<StageRequest>(
  'META.STREAM.STAGE',
  { restoreId: text, leastId: isLeastId, streams: list(isToStage, stagedPerCallMax) },
  (keyspace, { restoreId, leastId, streams }) => {
    const cluster = loadRestoring(keyspace, restoreId)
    const [catalog, staged] = [new StreamCatalog(keyspace), new StreamCatalog(keyspace, 'staged')]
    let nextStream = nextStreamOf(cluster)
    const keepsTopicIds = cluster.restore!.rewind !== undefined && keyspace.level >= featureLevels.liveRewinds
    const originOf = ({ id, nonce, origin = { id, nonce } }: StreamRecord) => origin
    const taken = new Set(
      keepsTopicIds ? [...catalog.all(), ...staged.all()].map(each => originOf(each).id) : [],
    )
    // The backup may be that of another cluster, whose IDs this one has used or will use.
    const unusedOf = ({ origin }: StreamToStage) =>
      origin && origin.id < nextStream && taken.size < taken.add(origin.id).size ? origin : undefined
    const add = (given: StreamToStage, replaced: StreamRecord | undefined) => {
      const { name, partitions, slots, compactAfterMs, partitioner, configs, firstPartitions } = given
      const origin = !keepsTopicIds ? undefined : replaced ? originOf(replaced) : unusedOf(given)
      const stream: StreamRecord = {
        name,
        id: pastLostIds(keyspace, Math.max(nextStream, leastId)),
        partitions,
        slots,
        ...(compactAfterMs === undefined ? {} : { compactAfterMs }),
        ...partitionerField(partitioner),
        ...configsField(configs),
        ...copiedGrowths(firstPartitions, keyspace.level),
        retentionMs: null,
        retentionBytes: null,
        createdMs: keyspace.nowMs,
        nonce: 0,
        restoreId,
        ...(replaced && { replacedId: replaced.id }),
        ...(origin && { origin }),
      }
      nextStream = stream.id + 1
      taken.add(originOf(stream).id)
      staged.put(stream)
      return stream
    }
    const results = streams.map((given): StagedStream => {
      const { name } = given
      checkStreamName(name)
      checkPartitions(given.partitions)
      checkPlacement(given)
      const known = catalog.find(name)
      if (known?.restoreId === restoreId)
        return { id: known.id, slots: known.slots!, isPublished: true, replacedId: known.replacedId ?? 0 }
      if (known !== undefined && !given.isReplacing)
        throw new RoundhouseError('STREAM_EXISTS', { stream: name })
      if (known !== undefined) rejectIfFenced(keyspace, known)
      const { id, slots, replacedId = 0 } = staged.find(name) ?? add(given, known)
      return { id, slots: slots!, isPublished: false, replacedId }
    })
    if (nextStream === nextStreamOf(cluster)) return json(results)
    // The restore fails now instead of after it has loaded the records.
    const afterward = new Map([...catalog.all(), ...staged.all()].map(each => [each.name, each]))
    checkTotals(totalsOf([...afterward.values()]))
    storeCluster(keyspace, { ...cluster, nextStream })
    return json(results)
  },
)

const isToPublish = fits<StreamToPublish>({
  name: text,
  retentionMs: isRetention,
  retentionBytes: isRetention,
})

export const publish = define<PublishRequest>(
  'META.STREAM.PUBLISH',
  { restoreId: text, streams: list(isToPublish, stagedPerCallMax) },
  (keyspace, { restoreId, streams }) => {
    const cluster = loadRestoring(keyspace, restoreId)
    const [catalog, staged] = [new StreamCatalog(keyspace), new StreamCatalog(keyspace, 'staged')]
    for (const { name, retentionMs, retentionBytes } of streams) {
      checkRetention({ retentionMs, retentionBytes })
      const stream = staged.find(name)
      // The request may be a retry.
      if (stream === undefined && catalog.find(name)?.restoreId === restoreId) continue
      if (stream === undefined) throw new RoundhouseError('NO_SUCH_STREAM', { stream: name })
      staged.remove(name)
      catalog.put({ ...stream, retentionMs, retentionBytes })
    }
    checkTotals(catalog.totals)
    storeCluster(keyspace, cluster)
    return json({})
  },
)

/** Throws RESTORE_ENDED. */
function loadRestoring(keyspace: Keyspace, restoreId: string): ClusterRow {
  const cluster = loadCluster(keyspace)
  if (cluster.restore?.id !== restoreId) throw new RoundhouseError('RESTORE_ENDED', {})
  return cluster
}

export const stagingCommands: readonly Command[] = [stage, publish]
