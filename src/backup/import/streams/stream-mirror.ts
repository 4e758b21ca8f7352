/** The copy of one stream, for `mirror` and `import`. partition-mirror.ts explains why each record is copied exactly once. */

import { compressionField } from '../../../base/api/streams/compression.ts'
import { parsePartitioner } from '../../../base/api/streams/partitioner.ts'
import { hasCode, notReady, RoundhouseError } from '../../../base/errors.ts'
import {
  type ChangeStreamRequest,
  type Stream,
  StreamsClient,
} from '../../../base/gen/roundhouse/v1/streams.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { hasRanges } from '../../../core/metadata/fence-ranges.ts'
import {
  PartitionMirror,
  type PartitionOptions,
  type Ranges,
  recreatedText,
  requireSame,
} from './partition-mirror.ts'
import type { StreamSides } from './ports.ts'
import { describe } from './reads.ts'

export type StreamOptions = Pick<
  PartitionOptions,
  'skipGaps' | 'isPlainLog' | 'checksGaps' | 'signal' | 'ownEndOf' | 'mayDelete' | 'onCopied'
>

/** Each partition that is being copied holds a few MiB of records. */
export const partitionsAtOnce = 16

/** The settings by which a stream deletes records. A higher value keeps more, and an absent one keeps all. */
const limitNames = {
  retentionMs: 'retention',
  retentionBytes: 'size limit',
  compactAfterMs: 'compaction',
} as const
type Limit = keyof typeof limitNames

/** Returns the limits by which the copy deletes records that the source keeps. */
const stricterLimits = (copy: Stream, source: Stream): Limit[] =>
  (Object.keys(limitNames) as Limit[]).filter(
    limit => (copy[limit] ?? Number.POSITIVE_INFINITY) < (source[limit] ?? Number.POSITIVE_INFINITY),
  )

export class StreamMirror {
  readonly name: string
  /** The ID at the source. A recreated stream has a different one. */
  readonly id: bigint
  /** The ID of the copy that `parts` have written to. */
  readonly copyId: bigint
  readonly parts: PartitionMirror[] = []
  /** The copy as it was last created or changed. */
  copy: Stream
  /** The copy's settings at the last time that its limits were no stricter than the source's, or null if they have always been stricter. */
  private followed: Stream | null
  private readonly sides: StreamSides
  private readonly options: StreamOptions

  private constructor(source: Stream, copy: Stream, sides: StreamSides, options: StreamOptions) {
    this.name = source.name
    this.id = source.id
    this.copyId = copy.id
    this.copy = copy
    this.followed = stricterLimits(copy, source).length === 0 ? copy : null
    this.sides = sides
    this.options = options
  }

  /** Creates the copy unless it exists. It has no `parts` yet. */
  static async open(stream: Stream, sides: StreamSides, options: StreamOptions): Promise<StreamMirror> {
    const { name, partitions, retentionMs, retentionBytes, compactAfterMs } = stream
    const request = {
      name,
      partitions,
      retentionMs,
      retentionBytes,
      compactAfterMs,
      ifMissing: true,
      firstPartitions: stream.firstPartitions,
      ...(hasRanges(stream.slots) && { placement: { slots: stream.slots } }),
      kafkaConfigs: stream.kafkaConfigs,
      partitioner: parsePartitioner(stream.partitioner),
      ...compressionField(stream.compression),
    }
    const { stream: copy = stream } = await sides.target.call(
      'write',
      StreamsClient,
      streams => streams.create,
      request,
    )
    const mirror = new StreamMirror(stream, copy, sides, options)
    const atTarget = parsePartitioner(copy.partitioner)
    const atSource = parsePartitioner(stream.partitioner)
    if (partitions > 1 && atTarget !== atSource)
      throw mirror.rejection(`its partitioner is ${atTarget} here but ${atSource} at the source`)
    return mirror
  }

  rejection(why: string): RoundhouseError {
    return new RoundhouseError('MIRROR', { partition: this.name, why })
  }

  async change(settings: Omit<ChangeStreamRequest, 'name'>): Promise<void> {
    const request = { name: this.name, ...settings }
    const { stream } = await this.sides.target.call('write', StreamsClient, each => each.change, request)
    this.copy = stream ?? this.copy
  }

  /** Returns this many parts, with the ranges for their `run`. Throws MIRROR if the source has recreated the stream. */
  async plan(partitions: number): Promise<{ part: PartitionMirror; ranges: Ranges }[]> {
    if (this.copy.partitions < partitions) {
      // Partitions cannot be removed again, so partitions are added only after the existing ones have been verified as copies.
      await this.verify()
      await this.change({ partitions, force: true })
    }
    const { name: stream, id: streamId, parts } = this
    for (let partition = parts.length; partition < partitions; partition++) {
      const beforeAppend = () => this.followCompaction()
      const describeAgain = async () => (await this.describe())[partition]!
      parts.push(
        new PartitionMirror({
          ...this.sides,
          ...this.options,
          stream,
          streamId,
          copy: this.copy,
          partition,
          beforeAppend,
          describeAgain,
        }),
      )
    }
    return (await this.describe()).map((ranges, i) => ({ part: parts[i]!, ranges }))
  }

  /** Throws MIRROR unless its partitions are copies. It checks at most `countMax` of them. */
  async verify(countMax = Number.POSITIVE_INFINITY): Promise<void> {
    const plans = await this.plan(Math.min(countMax, this.copy.partitions))
    await inParallel(plans, partitionsAtOnce, each => each.part.run(each.ranges, 0))
  }

  private async describe(): Promise<Ranges[]> {
    const { name, id, parts, sides } = this
    const atMs = Date.now()
    const copy = parts.every(({ isTrusted }) => isTrusted) ? null : await describe(sides.target, name)
    if (copy !== null && this.options.ownEndOf) requireSame(this.copy, copy.stream!)
    const source = this.options.isPlainLog ? null : await sides.from.describe(name)
    const sourceId = source?.stream?.id ?? id
    if (sourceId > id) throw this.rejection(recreatedText)
    if (sourceId < id || [source, copy].some(side => side !== null && side.partitions.length < parts.length))
      throw notReady(`a node has an outdated ${name}`)
    if (source?.stream) await this.followLimits(source.stream)
    const tombstoneMs = source?.stream ? sides.from.tombstoneMsOf(source.stream) : Number.POSITIVE_INFINITY
    const isCompacted = source?.stream?.compactAfterMs !== undefined
    return parts.map(({ progress }, i) => {
      progress.end = Number(source?.partitions[i]?.endOffset ?? 0)
      return { copy: copy?.partitions[i], source: source?.partitions[i], atMs, tombstoneMs, isCompacted }
    })
  }

  /** Runs before each append, because the copy may compact a record as soon as it has the next one of its key. */
  private async followCompaction(): Promise<void> {
    if (this.options.isPlainLog || this.options.ownEndOf || this.copy.compactAfterMs === undefined) return
    const source = (await this.sides.from.list(this.name)).find(({ id }) => id === this.id)
    if (source !== undefined) await this.followLimits(source)
  }

  /**
   * Raises each limit of a mirror's copy to the source's, if the source has raised or removed it. Throws MIRROR for a stricter limit that a
   * client may have set.
   */
  private async followLimits(source: Stream): Promise<void> {
    // An import sets no limits until its drain.
    if (this.options.ownEndOf || stricterLimits(this.copy, source).length === 0) return
    const copy = (await describe(this.sides.target, this.name)).stream!
    const stricter = stricterLimits(copy, source)
    const foreign = stricter.find(limit => copy[limit] !== this.followed?.[limit])
    if (foreign !== undefined)
      throw this.rejection(
        `its ${limitNames[foreign]} here deletes records that the source keeps; give it the source's setting, or delete the stream here`,
      )
    this.copy = copy
    // 0 removes a limit.
    const lifted = Object.fromEntries(stricter.map(limit => [limit, source[limit] ?? 0n]))
    if (stricter.length > 0)
      await this.change({ ...lifted, force: true, ifId: copy.id, ifRevision: copy.revision ?? 0n }).catch(
        error => {
          throw hasCode(error, 'STREAM_CHANGED') ? notReady(`${this.name} has just been changed here`) : error
        },
      )
    this.followed = this.copy
  }
}
