/** The copy of one stream, for `mirror` and `import`. partition-mirror.ts explains why each record is copied exactly once. */
import { compressionField } from '../../../base/api/streams/compression.ts'
import { parsePartitioner } from '../../../base/api/streams/partitioner.ts'
import { notReady, RoundhouseError } from '../../../base/errors.ts'
import {
  type ChangeStreamRequest,
  type Stream,
  StreamsClient,
} from '../../../base/gen/roundhouse/v1/streams.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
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
  'skipGaps' | 'isPlainLog' | 'checksGaps' | 'signal' | 'ownEndOf' | 'onCopied'
>

/** Each holds a few MiB of records. */
export const partitionsAtOnce = 16

export class StreamMirror {
  readonly name: string
  /** The ID at the source. A recreated stream has a different one. */
  readonly id: bigint
  /** The ID of the copy that `parts` have written to. */
  readonly copyId: bigint
  readonly parts: PartitionMirror[] = []
  /** The copy as it was last created or changed. */
  copy: Stream
  private readonly wasCompacted: boolean
  private readonly sides: StreamSides
  private readonly options: StreamOptions

  private constructor(
    { name, id, compactAfterMs }: Stream,
    copy: Stream,
    sides: StreamSides,
    options: StreamOptions,
  ) {
    this.name = name
    this.id = id
    this.copyId = copy.id
    this.copy = copy
    this.wasCompacted = compactAfterMs !== undefined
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
      // Partitions cannot be removed again, so the copy gains some only after its existing ones have proved to be copies.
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
    const tombstoneMs = source?.stream ? sides.from.tombstoneMsOf(source.stream) : Number.POSITIVE_INFINITY
    const isCompacted = source?.stream?.compactAfterMs !== undefined
    return parts.map(({ progress }, i) => {
      progress.end = Number(source?.partitions[i]?.endOffset ?? 0)
      return { copy: copy?.partitions[i], source: source?.partitions[i], atMs, tombstoneMs, isCompacted }
    })
  }

  /** Runs before each append, because the copy must not compact records that the source keeps. */
  private async followCompaction(): Promise<void> {
    // An import leaves compaction off until its drain.
    if (this.options.isPlainLog || this.options.ownEndOf || this.copy.compactAfterMs === undefined) return
    const streams = await this.sides.from.list(this.name)
    if (!streams.some(({ id, compactAfterMs }) => id === this.id && compactAfterMs === undefined)) return
    // A client may have turned it on here.
    if (!this.wasCompacted)
      throw this.rejection('it is compacted only here; turn that off, and restart the mirror')
    await this.change({ compactAfterMs: 0n })
  }
}
