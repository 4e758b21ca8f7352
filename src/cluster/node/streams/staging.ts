import type { Sharding } from '../../../base/api/slot.ts'
import { RoundhouseError } from '../../../base/errors.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import type { ClusterMetadata, StreamRecord } from '../../../core/metadata/metadata.ts'
import { chooseSlots, slotsByName } from '../../../core/metadata/partition-slots.ts'
import type {
  PublishEntry,
  PublishRequest,
  StagedStream,
  StageRequest,
} from '../../../core/metadata/staged-streams.ts'
import { checkPartitions } from '../../../core/metadata/streams.ts'
import { Component } from '../part.ts'
import { type OwnCalls, runCommand } from '../ports.ts'
import { requireJoined } from '../require.ts'
import type { NodeContext } from '../routing/context.ts'
import { underOneCount } from '../routing/one-count.ts'
import { named } from './names.ts'

interface Options extends NodeContext, OwnCalls {
  /** Brings this node's copy of the metadata up to date. */
  readonly catchUp: () => Promise<unknown>
}

const positionReadsMax = 32

/** The calls of a restore to the stream catalog (metadata/staged-streams.ts). */
export class StreamStaging extends Component<Options> {
  /** The staged streams as of the last change of the metadata. */
  private source: ClusterMetadata['stagedStreams']
  private byId: ReadonlyMap<number, StreamRecord> = new Map()

  /** Called when the local metadata has changed. Returns true if a staged stream was discarded. */
  update({ streams, stagedStreams }: ClusterMetadata): boolean {
    if (stagedStreams === this.source) return false
    const earlier = [...this.byId.values()]
    this.source = stagedStreams
    this.byId = new Map([...(stagedStreams?.values() ?? [])].map(stream => [stream.id, stream]))
    return earlier.some(({ id, name }) => !this.byId.has(id) && streams.get(name)?.id !== id)
  }

  withId(id: number): StreamRecord | undefined {
    return this.byId.get(id)
  }

  /** A record for a stream that is about to be replaced would be lost. Throws STREAM_RESTORING. */
  rejectWrite(name: string): void {
    if (this.options.metadata()?.stagedStreams?.has(named(name)) === true)
      throw new RoundhouseError('STREAM_RESTORING', { stream: named(name) })
  }

  stage(request: StageRequest): Promise<StagedStream[]> {
    const { metadata, leaderOf, random } = this.options
    const { shardCount } = requireJoined(metadata()).settings
    // Counting the partitions of all other streams for each of thousands would take too long.
    const around = { streams: [], shardCount, leaderOf, random }
    const streams = request.streams.map(stream => {
      const { name, partitions, slots } = stream
      checkPartitions(partitions)
      if (slots.length > 0) return stream
      return { ...stream, slots: chooseSlots(name, partitions, around) ?? slotsByName(name, partitions) }
    })
    return this.change('META.STREAM.STAGE', { ...request, streams })
  }

  async publish(request: PublishRequest): Promise<void> {
    const revisions = await underOneCount(this.options, sharding => this.revisions(sharding))
    await this.change('META.STREAM.PUBLISH', { ...request, revisions } satisfies PublishEntry)
  }

  private revisions({ shardCount }: Sharding): Promise<number[]> {
    // Reads the revision of every shard, because the offsets of the streams' groups can be in any of them. STREAM.GONE waits for no
    // transaction, and a shard serves it during a rewind.
    const read = async (shard: number) =>
      (await runCommand(this.options, 'STREAM.GONE', [], { shard })).revision
    return inParallel([...Array(shardCount).keys()], positionReadsMax, read)
  }

  private async change<Result>(command: string, request: object): Promise<Result> {
    const result = await this.options.meta<Result>(command, request)
    await this.options.catchUp()
    return result
  }
}
