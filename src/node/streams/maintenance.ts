import { type GoneStreams, isGone } from '../../keyspace/streams/partitions.ts'
import { fromUtf8, toUtf8 } from '../../lib/bytes.ts'
import type { ClusterMetadata, StreamRecord } from '../../metadata/metadata.ts'
import type { PartitionLocation } from '../../metadata/partition-slots.ts'
import { partitionKey } from '../../metadata/partition-slots.ts'
import { tombstoneMsMinOf } from '../../metadata/topic-configs.ts'
import { type Call, type CallResult, plainCall } from '../ports.ts'
import type { NodeContext } from '../routing/context.ts'

/**
 * The background work of a shard's leader on its partitions: retention, compaction and the removal of deleted streams. Each
 * step is an ordinary log entry, so all replicas truncate at the same offset, and repeating an earlier leader's proposal has
 * no effect.
 */
export interface MaintenanceOptions extends Pick<NodeContext, 'timeMs' | 'log' | 'metadata'> {
  /** Shards that this node leads. */
  readonly led: () => readonly number[]
  readonly shardOf: (key: Uint8Array) => number
  /** Runs the call within the node's budget for background work (shard/upkeep/background.ts). */
  readonly execute: (call: Call) => Promise<CallResult>
}

export const maintenanceLimits = {
  /** Interval between checks of retention. */
  retainMs: 10_000,
  /** The partitions that one round checks, for retention and for compaction. A node that leads more takes turns. */
  partitionsPerRoundMax: 1_000,
  /** How long a tombstone is retained, unless its stream asks for longer. A consumer of a compacted stream must read it within this time. */
  deletionMs: 24 * 3_600_000,
  /** Interval between searches for partitions of deleted streams; a deletion triggers one at once. */
  sweepMs: 60_000,
  callMs: 5_000,
} as const

/**
 * Returns the deleted streams in a canonical form, in which `next - 1` is deleted unless nothing is. Creating a stream does
 * not change it. Higher IDs may belong to streams that this copy of the metadata does not have yet.
 */
export function goneOf({
  streams,
  nextStream,
}: Pick<ClusterMetadata, 'streams' | 'nextStream'>): GoneStreams {
  const alive = [...streams.values()].map(each => each.id).sort((a, b) => a - b)
  let next = nextStream
  while (alive.at(-1) === next - 1) next = alive.pop()!
  return { next, alive }
}

export class StreamMaintenance {
  private readonly options: MaintenanceOptions
  private readonly inProgress = new Set<string>()
  /** The last truncation offset of each partition, so that it is not proposed again. */
  private readonly trimOffsets = new Map<string, number>()
  /** The position among the led partitions at which the next round starts. */
  private readonly turns = { retention: 0, compaction: 0 }

  constructor(options: MaintenanceOptions) {
    this.options = options
  }

  /** Truncates the partitions that this node leads to their retention limits. */
  retain(): Promise<void> {
    return this.alone('retention', async metadata => {
      const isLimited = (each: StreamRecord) => each.retentionMs !== null || each.retentionBytes !== null
      for (const { stream, partition, key } of this.inTurn('retention', [...this.ledOf(metadata, isLimited)]))
        await this.trim(stream, partition, key)
    })
  }

  private *ledOf(metadata: ClusterMetadata, isWanted: (stream: StreamRecord) => boolean) {
    const wanted = [...metadata.streams.values()].filter(isWanted)
    if (wanted.length === 0) return
    const led = new Set(this.options.led())
    for (const stream of wanted)
      for (let partition = 0; partition < stream.partitions; partition++) {
        const key = partitionKey(stream, partition)
        if (led.has(this.options.shardOf(key))) yield { stream, partition, key }
      }
  }

  /** Returns this round's share of the partitions, so that an idle node's cost does not grow with their number. */
  private inTurn<Partition>(work: keyof typeof this.turns, all: readonly Partition[]): Partition[] {
    const from = this.turns[work] < all.length ? this.turns[work] : 0
    this.turns[work] = from + maintenanceLimits.partitionsPerRoundMax
    return all.slice(from, this.turns[work])
  }

  private async trim(stream: StreamRecord, partition: number, key: Uint8Array): Promise<void> {
    const { id, name, retentionMs, retentionBytes } = stream
    const before = retentionMs === null ? '-' : Math.max(0, this.options.timeMs() - retentionMs)
    const args = [key, ...[id, partition].map(text)]
    const start = await this.count(
      'STREAM.RETAIN',
      [...args, text(retentionBytes ?? '-'), text(before)],
      'stale',
    )
    const partitionKey = `${id}/${partition}`
    if (start <= (this.trimOffsets.get(partitionKey) ?? 0)) return
    await this.count('STREAM.TRIM', [...args, text(start)], 'linearizable')
    this.trimOffsets.set(partitionKey, start)
    this.options.log.debug('retention truncated a partition', { stream: name, partition, start })
  }

  /** Compacts the partitions that this node leads, one step each in turn, so that a large one does not delay the others. */
  compact(): Promise<void> {
    return this.alone('compaction', async metadata => {
      const compacted = this.ledOf(metadata, ({ compactAfterMs }) => compactAfterMs !== undefined)
      let left = this.inTurn('compaction', [...compacted])
      while (left.length > 0) {
        const unfinished: typeof left = []
        for (const each of left) {
          const { stream, partition, key } = each
          const beforeMs = Math.max(0, this.options.timeMs() - stream.compactAfterMs!)
          if (
            await this.compactStep({ key, id: stream.id, stream: stream.name, partition }, beforeMs, 'stale')
          )
            unfinished.push(each)
        }
        left = unfinished
      }
    })
  }

  /** Compacts a partition completely, wherever its leader is. It stops early if another compaction is in progress. */
  async compactWhole(partitionKey: PartitionLocation): Promise<void> {
    while (await this.compactStep(partitionKey, Number.MAX_SAFE_INTEGER, 'linearizable'));
  }

  /** Returns true if there may be more to compact and no other compaction is in progress. */
  private async compactStep(
    { key, id, stream, partition }: Omit<PartitionLocation, 'shard'>,
    beforeMs: number,
    read: Call['read'],
  ): Promise<boolean> {
    const partitionKey = [key, ...[id, partition].map(text)]
    const ownMs = tombstoneMsMinOf(this.options.metadata()?.streams.get(stream) ?? {})
    const deletedBeforeMs = text(
      Math.max(0, this.options.timeMs() - Math.max(ownMs, maintenanceLimits.deletionMs)),
    )
    const request = plainCall(
      'STREAM.COMPACTABLE',
      [...partitionKey, text(beforeMs), deletedBeforeMs],
      maintenanceLimits.callMs,
    )
    const { reply } = await this.options.execute({ ...request, read })
    if (reply.kind !== 'list' || reply.cursor === undefined) return false
    const [from = 0, to = 0, isSweepDue = 0] = toUtf8(reply.cursor).split(' ').map(Number)
    if (from === to && isSweepDue === 0) return false
    const retained = reply.items.flatMap(item => [item.key!, item.value!])
    const args = [...partitionKey, text(from), text(to), deletedBeforeMs, ...retained]
    return (await this.count('STREAM.COMPACT', args, 'linearizable')) === to
  }

  /** Reports deleted streams to the shards that this node leads, which then remove their partitions. */
  sweep(): Promise<void> {
    return this.alone('sweep of streams', async metadata => {
      const gone = goneOf(metadata)
      for (const partitionKey of this.trimOffsets.keys())
        if (isGone(gone, Number(partitionKey.split('/')[0]))) this.trimOffsets.delete(partitionKey)
      for (const shard of this.options.led()) {
        const call = plainCall('STREAM.GONE', [], maintenanceLimits.callMs)
        const { reply } = await this.options.execute({ ...call, shard, read: 'stale' })
        if (reply.kind !== 'list') continue
        const [next = 1, ...alive] = reply.items.map(({ value }) => Number(toUtf8(value!)))
        // The shard may already know of these deletions, possibly from a node with newer metadata.
        const isUpdate = gone.next > next || alive.some(id => isGone(gone, id))
        if (isUpdate) await this.drop(shard, gone)
      }
    })
  }

  /** Resolves when the shard has recorded the deletions and rejects appends to those streams. */
  async drop(shard: number, { next, alive }: GoneStreams): Promise<void> {
    const call = plainCall('STREAM.DROP', [next, ...alive].map(text), maintenanceLimits.callMs)
    await this.options.execute({ ...call, shard })
  }

  private async count(command: string, args: Uint8Array[], read: Call['read']): Promise<number> {
    const { reply } = await this.options.execute({
      ...plainCall(command, args, maintenanceLimits.callMs),
      read,
    })
    return reply.kind === 'count' ? Number(reply.count) : 0
  }

  /** Runs one round at a time. The next round retries whatever fails. */
  private async alone(name: string, work: (metadata: ClusterMetadata) => Promise<void>): Promise<void> {
    const metadata = this.options.metadata()
    if (metadata === null || this.inProgress.has(name)) return
    this.inProgress.add(name)
    try {
      await work(metadata)
    } catch (error) {
      this.options.log.debug(`${name} interrupted`, { error: (error as Error).message })
    } finally {
      this.inProgress.delete(name)
    }
  }
}

function text(value: number | string): Uint8Array {
  return fromUtf8(String(value))
}
