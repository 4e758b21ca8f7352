/** The copy of one stream, for `mirror` and `import`. partition-mirror.ts explains why each record is copied exactly once. */
import { compressionField } from '../../api/streams/compression.ts'
import { parsePartitioner, partitionerField } from '../../api/streams/partitioner.ts'
import { hasCode, RoundhouseError } from '../../errors.ts'
import { type ChangeStreamRequest, type Stream, StreamsClient } from '../../gen/roundhouse/v1/streams.ts'
import { pause } from '../../lib/clock.ts'
import { PartitionMirror, type PartitionOptions } from './partition-mirror.ts'
import type { Sides } from './ports.ts'
import { StreamRanges } from './stream-ranges.ts'

export interface StreamOptions extends Pick<PartitionOptions, 'once' | 'skipGaps' | 'isPlainLog'> {
  readonly signal: AbortSignal
}

const verifiedPollMs = 50

export class StreamMirror {
  readonly name: string
  /** The ID at the source. A recreated stream has a different one. */
  readonly id: bigint
  readonly ranges: Sides<StreamRanges>
  readonly parts: PartitionMirror[] = []
  /** The copy as it was last created or changed. */
  copy: Stream
  private readonly sides: Sides
  private readonly options: StreamOptions

  private constructor({ name, id }: Stream, copy: Stream, sides: Sides, options: StreamOptions) {
    this.name = name
    this.id = id
    this.copy = copy
    this.sides = sides
    this.options = options
    this.ranges = {
      source: new StreamRanges(sides.source, name),
      target: new StreamRanges(sides.target, name),
    }
  }

  /** Creates the copy unless it exists. It has no `parts` yet. */
  static async open(stream: Stream, sides: Sides, options: StreamOptions): Promise<StreamMirror> {
    const { name, partitions, retentionMs, retentionBytes, compactAfterMs } = stream
    const request = {
      name,
      partitions,
      retentionMs,
      retentionBytes,
      compactAfterMs,
      ifMissing: true,
      ...partitionerField(stream.partitioner),
      ...compressionField(stream.compression),
    }
    const create = (kafkaConfigs: Stream['kafkaConfigs']) =>
      sides.target.call('write', StreamsClient, streams => streams.create, { ...request, kafkaConfigs })
    const { stream: copy = stream } = await create(stream.kafkaConfigs).catch(error => {
      // The records matter more than the configs, which a cluster below feature level 6 cannot store.
      if (hasCode(error, 'LEVEL_TOO_LOW')) return create({})
      throw error
    })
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

  /**
   * Adds parts up to this number, and passes each to `start`. Partitions cannot be removed again, so the copy gains some
   * only after its existing ones have proved to be copies.
   */
  async extend(partitions: number, start: (part: PartitionMirror) => void): Promise<void> {
    const { signal, ...options } = this.options
    const { name: stream, id: streamId, parts, sides, ranges } = this
    const addParts = () => {
      while (parts.length < Math.min(partitions, this.copy.partitions)) {
        const beforeAppend = () => this.followCompaction()
        const own = { ...options, stream, streamId, partition: parts.length, beforeAppend }
        parts.push(new PartitionMirror(own, sides, ranges, signal))
        start(parts.at(-1)!)
      }
    }
    addParts()
    if (parts.length >= partitions) return
    while (!signal.aborted && !parts.every(({ isVerified }) => isVerified))
      await pause(verifiedPollMs, signal)
    if (signal.aborted) return
    await this.change({ partitions })
    if (this.copy.partitions !== partitions)
      throw this.rejection(
        `it has ${partitions} partitions at the source, and the release of this cluster cannot add any`,
      )
    addParts()
  }

  /** Runs before each append, because the copy must not compact records that the source keeps. */
  private async followCompaction(): Promise<void> {
    if (this.options.isPlainLog || this.copy.compactAfterMs === undefined) return
    const { stream: source } = await this.ranges.source.all()
    if (source?.id !== this.id || source.compactAfterMs !== undefined) return
    await this.change({ compactAfterMs: 0n })
    if (this.copy.compactAfterMs !== undefined)
      throw this.rejection(
        'it is compacted here but not at the source; set its cleanup.policy to delete, and restart the mirror',
      )
  }
}
