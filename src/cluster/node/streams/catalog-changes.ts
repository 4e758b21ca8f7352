/** Creates and changes streams through the meta shard. */

import { type Sharding, shardOfSlot, slotOf } from '../../../base/api/slot.ts'
import { defaultPartitioner, partitionerField } from '../../../base/api/streams/partitioner.ts'
import { hasCode, invalid, RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { awaitsRestore, restoreHold } from '../../../core/metadata/backups.ts'
import { fenceRangesMin, rangeStarts } from '../../../core/metadata/fence-ranges.ts'
import type { StreamRecord } from '../../../core/metadata/metadata.ts'
import {
  chooseSlots,
  partitionKey,
  shardsWithout,
  slotsByName,
  slotsOfStream,
} from '../../../core/metadata/partition-slots.ts'
import {
  type ChangeStreamRequest,
  type CreateStreamRequest,
  checkCompactAfter,
  checkKeysStay,
  checkPartitions,
  checkRetention,
  checkStreamName,
  type ExtendStreamRequest,
  type PlaceStreamRequest,
  revisionOf,
  streamLimits,
} from '../../../core/metadata/streams.ts'
import {
  checkConfigs,
  checkInSyncReplicas,
  configsField,
  inSyncConfig,
  inSyncReplicasOf,
  type TopicConfigs,
  withCompression,
} from '../../../core/metadata/topic-configs.ts'
import { Component } from '../part.ts'
import { type OwnCalls, runCommand, type Session } from '../ports.ts'
import { requireJoined } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'
import { underOneCount } from '../routing/one-count.ts'
import { named, type StreamNames } from './names.ts'
import type { StreamChanges, StreamOptions } from './ports.ts'

interface Options extends NodeContext, OwnCalls {
  readonly names: StreamNames
}

export class CatalogChanges extends Component<Options> {
  async create(options: StreamOptions, session: Session | null): Promise<StreamRecord> {
    checkStreamName(options.name)
    checkPartitions(options.partitions)
    checkRetention(options)
    checkCompactAfter(options.compactAfterMs)
    checkConfigs(options.configs)
    // This also covers the streams that a node creates by itself.
    if (awaitsRestore(this.options.metadata())) throw restoreHold(this.options.metadata())
    const { name, partitions, retentionMs, retentionBytes, compactAfterMs, leastId, ifMissing } = options
    const { firstPartitions } = options
    if (firstPartitions !== undefined && (firstPartitions < 1 || firstPartitions >= partitions))
      throw invalid(
        `first number of partitions ${firstPartitions}`,
        `at least 1, and fewer than ${partitions}`,
      )
    // A restore, which sets `leastId`, brings back what was stored, whatever the size of the cluster.
    if (leastId === undefined) this.checkReplicas(name, options.configs, this.options.names.known(name))
    const nonce = Math.floor(this.options.random.next() * 2 ** 48)
    const slots = options.slots ?? this.slotsFor(name, partitions) ?? slotsByName(name, partitions)
    const request: CreateStreamRequest = { name, partitions, retentionMs, retentionBytes, nonce, ifMissing }
    return this.place(session, {
      ...request,
      slots,
      ...(compactAfterMs === undefined ? {} : { compactAfterMs }),
      ...(leastId === undefined ? {} : { leastId }),
      ...(firstPartitions !== undefined && { firstPartitions }),
      ...partitionerField(options.partitioner ?? defaultPartitioner),
      ...configsField(options.configs),
    })
  }

  /**
   * Returns a stream with a partition in every shard, for the events of a fence (metadata/fence-ranges.ts). If an existing stream
   * lacks some, it adds them with `maySpread` and throws INVALID_ARGUMENT otherwise.
   */
  async inAllShards(name: string, maySpread: boolean): Promise<StreamRecord> {
    checkStreamName(name)
    const { metadata, random, meta } = this.options
    const { settings, level, doubling } = requireJoined(metadata())
    const { shardCount } = settings
    const plannedCount = Math.min(doubling?.targetCount ?? 0, streamLimits.partitionsMax)
    const starts = rangeStarts(
      level < featureLevels.fenceRanges ? shardCount : Math.max(shardCount, plannedCount, fenceRangesMin),
    )
    checkPartitions(starts.length)
    const stream = await this.place(null, {
      name,
      partitions: starts.length,
      retentionMs: null,
      retentionBytes: null,
      ifMissing: true,
      nonce: Math.floor(random.next() * 2 ** 48),
      slots: starts,
      partitioner: defaultPartitioner,
    })
    if (shardsWithout(stream, shardCount).length === 0) return stream
    if (!maySpread)
      throw invalid(
        `stream ${name}, which lacks a partition in some shards`,
        'the stream of another fence, an unused name for a new stream, or SPREAD to add partitions to this one',
      )
    const { id, partitions } = stream
    const taken = new Set(slotsOfStream(stream))
    const slots = starts.filter(slot => !taken.has(slot))
    // `force` permits this for a compacted stream too, which a restore needs. It is safe, because fence events are not partitioned by key.
    const request: ExtendStreamRequest = { name, id, partitions, slots, force: true }
    await meta('META.STREAM.EXTEND', request)
    // The request adds nothing if another one has added partitions first.
    return this.inAllShards(name, maySpread)
  }

  private async place(session: Session | null, request: PlaceStreamRequest): Promise<StreamRecord> {
    const plan = () => ({ command: 'META.STREAM.PLACE', request })
    const { response } = await this.options.decide<StreamRecord>(session, plan)
    return this.options.names.note(response)
  }

  /** Returns null if the name has a hash tag, which then determines the slots. */
  private slotsFor(name: string, partitions: number, existing?: readonly number[]): readonly number[] | null {
    const { metadata, leaderOf, random } = this.options
    const { streams, settings } = requireJoined(metadata())
    const around = { streams: streams.values(), shardCount: settings.shardCount, leaderOf, random }
    return chooseSlots(name, partitions, around, existing)
  }

  async change(given: string, changes: StreamChanges, session: Session | null): Promise<StreamRecord> {
    const { partitions, ifId, compression, ...settings } = changes
    checkRetention(settings)
    checkCompactAfter(settings.compactAfterMs)
    checkConfigs(settings.configs)
    if (partitions !== undefined) checkPartitions(partitions)
    const name = named(given)
    const { response } = await this.options.decide<StreamRecord>(session, async () => {
      // `find` creates `default`. `lookUp` must follow, because the local record may be that of an earlier stream of the same name.
      await this.options.names.find(name)
      const stream = await this.options.names.lookUp(name)
      if (stream.id !== (ifId ?? stream.id)) throw new RoundhouseError('STREAM_CHANGED', { stream: name })
      if (partitions !== undefined) this.checkExtension(stream, partitions)
      checkKeysStay(stream, changes)
      this.checkReplicas(name, settings.configs, stream)
      // The revision turns a concurrent change of the other configs into STREAM_CHANGED, instead of overwriting it.
      const compressed =
        compression === undefined
          ? {}
          : { configs: withCompression(stream, compression), ifRevision: revisionOf(stream) }
      const request: ChangeStreamRequest = { name, id: stream.id, ...compressed, ...settings }
      return { command: 'META.STREAM.CHANGE', request }
    })
    // A retry of the call may run the remaining steps too: they name the stream by its ID, and only ever raise a number.
    const changed = this.options.names.note(response)
    const { retentionMs, retentionBytes, compactAfterMs, configs } = settings
    if ([retentionMs, retentionBytes, compactAfterMs, configs].some(each => each !== undefined))
      await underOneCount(this.options, sharding => this.revise(changed, sharding))
    return partitions === undefined ? changed : this.extend(changed, partitions, settings.force === true)
  }

  /**
   * Resolves when no shard accepts a deletion under earlier settings (commands/streams/stream-settings.ts). A partition that
   * is added later needs no such entry, because no earlier revision has it.
   */
  private async revise(stream: StreamRecord, { shardCount }: Sharding): Promise<void> {
    const byShard = new Map<number, (Bytes | number)[]>()
    for (let partition = 0; partition < stream.partitions; partition++) {
      const key = partitionKey(stream, partition)
      byShard.set(shardOfSlot(slotOf(key), shardCount), [key, stream.id, partition, revisionOf(stream)])
    }
    try {
      await Promise.all([...byShard.values()].map(words => runCommand(this.options, 'STREAM.REVISE', words)))
    } catch (error) {
      if (!hasCode(error)) throw error
      throw new RoundhouseError('OUTCOME_UNKNOWN', {
        why: `the settings of ${stream.name} are stored, but a shard has not confirmed them (${error.message})`,
        advice: 'repeat the change',
      })
    }
  }

  /** Checks the number of in-sync replicas only if it changes, so that the stream's present value does not block other changes. */
  private checkReplicas(
    name: string,
    configs: TopicConfigs | undefined,
    stream: StreamRecord | undefined,
  ): void {
    const value = configs?.[inSyncConfig]
    if (value === undefined || value === stream?.configs?.[inSyncConfig]) return
    checkInSyncReplicas(name, value, inSyncReplicasOf(requireJoined(this.options.metadata()).shards.values()))
  }

  private checkExtension({ name, partitions }: StreamRecord, wanted: number): void {
    if (partitions > wanted)
      throw invalid(
        `partitions ${wanted}`,
        `at least the ${partitions} that ${name} has, because partitions cannot be removed`,
      )
  }

  private async extend(stream: StreamRecord, wanted: number, force: boolean): Promise<StreamRecord> {
    let seen = stream
    // A round ends with more partitions than it saw, whether this request or a concurrent one added them.
    while (seen.partitions !== wanted) {
      this.checkExtension(seen, wanted)
      const { name, id, partitions } = seen
      const existing = slotsOfStream(seen)
      const slots = this.slotsFor(name, wanted, existing) ?? slotsByName(name, wanted).slice(partitions)
      const request: ExtendStreamRequest = { name, id, partitions, slots, force }
      seen = this.options.names.note(await this.options.meta('META.STREAM.EXTEND', request))
    }
    return seen
  }
}
