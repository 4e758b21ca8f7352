/** Creates and changes streams through the meta shard. */

import { shardOfSlot, slotOf } from '../../api/slot.ts'
import { partitionerField } from '../../api/streams/partitioner.ts'
import { hasCode, invalid, RoundhouseError } from '../../errors.ts'
import { featureLevels } from '../../feature-levels.ts'
import { fromUtf8 } from '../../lib/bytes.ts'
import { awaitsRestore, restoreHold } from '../../metadata/backups.ts'
import { requireLevel } from '../../metadata/feature-level.ts'
import type { StreamRecord } from '../../metadata/metadata.ts'
import {
  chooseSlots,
  partitionIn,
  partitionKey,
  slotsByName,
  slotsInAllShards,
} from '../../metadata/partition-slots.ts'
import {
  type ChangeStreamRequest,
  type CreateStreamRequest,
  checkCompactAfter,
  checkPartitions,
  checkRetention,
  checkStreamName,
  type ExtendStreamRequest,
  type PlaceStreamRequest,
  revisionOf,
} from '../../metadata/streams.ts'
import { checkConfigs, configsField, withCompression } from '../../metadata/topic-configs.ts'
import { type Call, plainCall } from '../ports.ts'
import { requireJoined } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'
import type { Router } from '../routing/router.ts'
import { named, type StreamNames } from './names.ts'
import type { StreamChanges, StreamOptions } from './ports.ts'

interface Options extends Pick<NodeContext, 'metadata' | 'meta' | 'leaderOf' | 'random' | 'timeoutMsMax'> {
  readonly router: Pick<Router, 'execute'>
}

export class CatalogChanges {
  private readonly options: Options
  private readonly names: StreamNames

  constructor(options: Options, names: StreamNames) {
    this.options = options
    this.names = names
  }

  async create(options: StreamOptions): Promise<StreamRecord> {
    checkStreamName(options.name)
    checkPartitions(options.partitions)
    checkRetention(options)
    checkCompactAfter(options.compactAfterMs)
    checkConfigs(options.configs)
    // This also covers the streams that a node creates by itself.
    if (awaitsRestore(this.options.metadata())) throw restoreHold(this.options.metadata())
    const { name, partitions, retentionMs, retentionBytes, compactAfterMs, leastId, ifMissing } = options
    const nonce = Math.floor(this.options.random.next() * 2 ** 48)
    const request: CreateStreamRequest = { name, partitions, retentionMs, retentionBytes, nonce, ifMissing }
    const create = async () => this.names.note(await this.options.meta('META.STREAM.CREATE', request))
    const slots = options.slots ?? this.slotsFor(name, partitions)
    const hashing = partitionerField(options.partitioner)
    // A metadata leader of an earlier release would ignore the setting instead of rejecting it.
    if ('partitioner' in hashing)
      requireLevel(this.options.metadata(), 'a partitioner', featureLevels.partitioners)
    const configured = configsField(options.configs)
    if ('configs' in configured) this.requireAlteration('a stream with compression or Kafka configs')
    const hasMore =
      compactAfterMs !== undefined ||
      leastId !== undefined ||
      'partitioner' in hashing ||
      'configs' in configured
    if (slots === null && !hasMore) return create()
    const placement: PlaceStreamRequest = {
      ...request,
      slots: slots ?? slotsByName(name, partitions),
      ...(compactAfterMs === undefined ? {} : { compactAfterMs }),
      ...(leastId === undefined ? {} : { leastId }),
      ...hashing,
      ...configured,
    }
    try {
      return this.names.note(await this.options.meta('META.STREAM.PLACE', placement))
    } catch (error) {
      // The metadata leader has not reached the feature level yet.
      if (hasMore || !hasCode(error, 'LEVEL_TOO_LOW')) throw error
      return create()
    }
  }

  /**
   * Returns a stream with a partition in every shard, for records that the shards write themselves. If an existing stream
   * lacks some, it adds them with `maySpread` and throws INVALID_ARGUMENT otherwise.
   */
  async inAllShards(name: string, maySpread: boolean): Promise<StreamRecord> {
    checkStreamName(name)
    const { metadata, random, meta } = this.options
    const { shardCount } = requireJoined(metadata()).settings
    checkPartitions(shardCount)
    const stream = this.names.note(
      await meta<StreamRecord>('META.STREAM.PLACE', {
        name,
        partitions: shardCount,
        retentionMs: null,
        retentionBytes: null,
        ifMissing: true,
        nonce: Math.floor(random.next() * 2 ** 48),
        slots: slotsInAllShards(shardCount, random),
      } satisfies PlaceStreamRequest),
    )
    const missing = [...Array(shardCount).keys()].filter(
      shard => partitionIn(stream, shard, shardCount) === null,
    )
    if (missing.length === 0) return stream
    if (maySpread) {
      const all = slotsInAllShards(shardCount, random)
      const { id, partitions } = stream
      const slots = missing.map(shard => all[shard]!)
      await meta('META.STREAM.EXTEND', { name, id, partitions, slots } satisfies ExtendStreamRequest)
      // The request adds nothing if another one has added partitions first.
      return this.inAllShards(name, maySpread)
    }
    throw invalid(
      `stream ${name}, which lacks a partition in some shards`,
      'the stream of another fence, an unused name for a new stream, or SPREAD to add partitions to this one',
    )
  }

  /** Returns null below the feature level that stores placements; the stream's name then determines its slots. */
  private slotsFor(name: string, partitions: number, existing?: readonly number[]): readonly number[] | null {
    const { metadata, leaderOf, random } = this.options
    const known = metadata()
    if (known === null || known.level < featureLevels.recordedSlots) return null
    const { streams, settings } = known
    const around = { streams: streams.values(), shardCount: settings.shardCount, leaderOf, random }
    return chooseSlots(name, partitions, around, existing)
  }

  async change(
    given: string,
    { partitions, ifId, compression, ...settings }: StreamChanges,
  ): Promise<StreamRecord> {
    checkRetention(settings)
    checkCompactAfter(settings.compactAfterMs)
    checkConfigs(settings.configs)
    if (partitions !== undefined) checkPartitions(partitions)
    const { compactAfterMs, configs, ifRevision } = settings
    if ([compactAfterMs, configs, ifRevision].some(each => each !== undefined))
      this.requireAlteration('changing the compaction or the Kafka configs of a stream')
    const name = named(given)
    // This creates `default`. The local record may be that of an earlier stream of the same name.
    await this.names.find(name)
    const stream = await this.names.lookUp(name)
    if (stream.id !== (ifId ?? stream.id)) throw new RoundhouseError('STREAM_CHANGED', { stream: name })
    if (compression !== undefined) await this.setCompression(stream, compression)
    if (partitions !== undefined) await this.extend(stream, partitions)
    const request: ChangeStreamRequest = { name, id: stream.id, ...settings }
    const changed = this.names.note(await this.options.meta('META.STREAM.CHANGE', request))
    // A request that changes nothing may be the retry of one that failed at this point.
    const { retentionMs, retentionBytes } = settings
    if ([retentionMs, retentionBytes, compactAfterMs, configs].some(each => each !== undefined))
      await this.revise(changed)
    return changed
  }

  /**
   * Resolves when no shard accepts a deletion under earlier settings (commands/streams/stream-settings.ts). A partition that
   * is added later needs no such entry, because no earlier revision has it.
   */
  private async revise(stream: StreamRecord): Promise<void> {
    const { metadata, router, timeoutMsMax } = this.options
    const { level, settings } = requireJoined(metadata())
    if (level < featureLevels.settingsRevisions) return
    const calls = new Map<number, Call>()
    for (let partition = 0; partition < stream.partitions; partition++) {
      const key = partitionKey(stream, partition)
      const args = [key, ...[stream.id, partition, revisionOf(stream)].map(each => fromUtf8(String(each)))]
      calls.set(shardOfSlot(slotOf(key), settings.shardCount), plainCall('STREAM.REVISE', args, timeoutMsMax))
    }
    try {
      await Promise.all([...calls.values()].map(call => router.execute(call)))
    } catch (error) {
      if (!hasCode(error)) throw error
      throw new RoundhouseError('OUTCOME_UNKNOWN', {
        why: `the settings of ${stream.name} are stored, but a shard has not confirmed them (${error.message})`,
        advice: 'repeat the change',
      })
    }
  }

  /** Throws STREAM_CHANGED instead of overwriting a concurrent change of the other configs. */
  private async setCompression(stream: StreamRecord, compression: string): Promise<void> {
    const configs = withCompression(stream, compression)
    this.requireAlteration('changing the compression of a stream')
    const request: ChangeStreamRequest = {
      name: stream.name,
      id: stream.id,
      configs,
      ifRevision: revisionOf(stream),
    }
    await this.options.meta('META.STREAM.CHANGE', request)
  }

  private async extend(stream: StreamRecord, wanted: number): Promise<void> {
    // A round ends with more partitions than it saw, whether this request or a concurrent one added them.
    for (let seen = stream; seen.partitions !== wanted; ) {
      const { name, id, partitions } = seen
      if (partitions > wanted)
        throw invalid(
          `partitions ${wanted}`,
          `at least the ${partitions} that ${name} has, because partitions cannot be removed`,
        )
      this.requireAlteration('adding partitions')
      const existing = seen.slots ?? slotsByName(name, partitions)
      const slots = this.slotsFor(name, wanted, existing) ?? slotsByName(name, wanted).slice(partitions)
      const request: ExtendStreamRequest = { name, id, partitions, slots }
      seen = this.names.note(await this.options.meta('META.STREAM.EXTEND', request))
    }
  }

  /** A metadata leader of an earlier release would ignore the new fields of a request instead of rejecting them. */
  private requireAlteration(description: string): void {
    requireLevel(this.options.metadata(), description, featureLevels.streamAlteration)
  }
}
