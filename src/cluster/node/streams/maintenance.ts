import { hasCode, notReady } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, fromUtf8, toUtf8 } from '../../../base/lib/bytes.ts'
import type { Reply } from '../../../core/commands/command.ts'
import { recordsIn } from '../../../core/commands/streams/records-reply.ts'
import { type Cutoffs, keepAll } from '../../../core/keyspace/streams/compacted.ts'
import {
  type GoneStreams,
  type IdRange,
  isGone,
  rangesIn,
  rangesOf,
  without,
} from '../../../core/keyspace/streams/deleted-streams.ts'
import { stepLimits } from '../../../core/keyspace/streams/partitions.ts'
import { goneOf } from '../../../core/metadata/gone-streams.ts'
import type { StreamRecord } from '../../../core/metadata/metadata.ts'
import { argsOf, type PartitionLocation, partitionKey } from '../../../core/metadata/partition-slots.ts'
import { revisionOf } from '../../../core/metadata/streams.ts'
import { tombstoneMsMinOf } from '../../../core/metadata/topic-configs.ts'
import { Component } from '../part.ts'
import { type Call, type CallResult, plainCall } from '../ports.ts'
import type { NodeContext } from '../routing/context.ts'
import { MaintenanceQueue } from './maintenance-queue.ts'
import type { StreamNames } from './names.ts'

/**
 * The background work of a shard's leader on its partitions: retention, compaction and the removal of deleted streams. Each
 * step is an ordinary log entry, so all replicas truncate at the same offset, and repeating an earlier leader's proposal has
 * no effect.
 *
 * A step plans a deletion, confirms the stream's settings with the meta shard, and then proposes it. It thus deletes only
 * records that were due while those settings were current, however stale or slow this node is, and even if the node that
 * changed them has crashed. The shard also rejects the step once a change has been acknowledged
 * (commands/streams/stream-settings.ts).
 */
export interface MaintenanceOptions
  extends Pick<NodeContext, 'nodeId' | 'timeMs' | 'log' | 'metadata' | 'onEvent'> {
  readonly names: Pick<StreamNames, 'known' | 'lookUp'>
  /** Shards that this node leads. */
  readonly led: () => readonly number[]
  readonly shardOf: (key: Uint8Array) => number
  /** Runs the call within the node's budget for background work. */
  readonly execute: (call: Call) => Promise<CallResult>
}

type Work = 'retention' | 'compaction'

interface CompactionPlan {
  readonly from: number
  readonly to: number
  /** The offset and the bytes of each record that stays. */
  readonly retained: readonly Bytes[]
  readonly isSweepDue: boolean
}

export const maintenanceLimits = {
  /** Interval between checks of retention. */
  retainMs: 10_000,
  /** The partitions that one round checks, for retention and for compaction. A node that leads more takes turns. */
  partitionsPerRoundMax: 1_000,
  /**
   * How long a tombstone outlasts the values that it deletes, unless its stream sets a longer time. A consumer of a compacted stream must
   * read the tombstone within this time.
   */
  deletionMs: 24 * 3_600_000,
  /** Interval between searches for partitions of deleted streams; a deletion itself is reported at once. */
  sweepMs: 60_000,
  callMs: 5_000,
} as const

export class StreamMaintenance extends Component<MaintenanceOptions> {
  private readonly queue = new MaintenanceQueue()
  /** The last truncation offset of each partition, so that it is not proposed again. */
  private readonly trimOffsets = new Map<string, number>()
  /** The position among the led partitions at which the next round starts. */
  private readonly turns = { retention: 0, compaction: 0 }
  /** The deletions that each shard is about to be sent, or `unknown` if it must be queried for those that it lacks. */
  private readonly unreported = new Map<number, IdRange[] | 'unknown'>()
  private lastFailure: string | null = null

  /** See `MemberDetails.failures`. */
  get failure(): string | null {
    return this.failing === 0 ? null : this.lastFailure
  }

  /** The number of tasks that keep failing. */
  get failing(): number {
    return this.queue.failing
  }

  /** Starts a round of retention and compaction on the partitions that this node leads. */
  startRound(): void {
    const led = new Set(this.options.led())
    const retained = this.partitionsIn(led, each => each.retentionMs !== null || each.retentionBytes !== null)
    const compacted = this.partitionsIn(led, each => each.compactAfterMs !== undefined)
    const current = new Set([
      ...retained.map(each => taskId('retention', each)),
      ...compacted.map(each => taskId('compaction', each)),
      ...[...led].map(sweepId),
    ])
    this.queue.forgetFailures(id => !current.has(id))
    this.scheduleTurn('retention', retained)
    this.scheduleTurn('compaction', compacted)
  }

  private partitionsIn(shards: ReadonlySet<number>, isWanted: (stream: StreamRecord) => boolean) {
    const found: PartitionLocation[] = []
    for (const stream of this.options.metadata()?.streams.values() ?? []) {
      if (!isWanted(stream)) continue
      for (let partition = 0; partition < stream.partitions; partition++) {
        const key = partitionKey(stream, partition)
        const shard = this.options.shardOf(key)
        if (shards.has(shard)) found.push({ stream: stream.name, id: stream.id, partition, shard, key })
      }
    }
    return found
  }

  /** Schedules this round's share of the partitions, so that an idle node's cost does not grow with their number. */
  private scheduleTurn(work: Work, all: readonly PartitionLocation[]): void {
    const from = this.turns[work] < all.length ? this.turns[work] : 0
    this.turns[work] = from + maintenanceLimits.partitionsPerRoundMax
    for (const each of all.slice(from, this.turns[work])) this.schedule(work, each)
  }

  /** Removes the rows that a truncation has left in the compacted part, even if the stream is no longer compacted. */
  truncated(location: PartitionLocation): void {
    this.schedule('compaction', location)
  }

  private schedule(work: Work, location: PartitionLocation): void {
    // All steps of a task use this time, so it ends even under steady writes.
    const nowMs = this.options.timeMs()
    const { stream: name, id, partition, shard } = location
    this.queue.add({
      id: taskId(work, location),
      shard,
      step: async () => {
        const stream = this.options.names.known(name)
        if (stream?.id !== id) return false
        return work === 'retention'
          ? this.trim(stream, location, nowMs)
          : this.compact(stream, location, nowMs)
      },
      onFailing: error => this.report(`${work} of partition ${partition} of ${name}`, shard, error, name),
    })
  }

  private async trim(stream: StreamRecord, location: PartitionLocation, nowMs: number): Promise<boolean> {
    const { retentionMs, retentionBytes } = stream
    const { id, partition } = location
    const before = retentionMs === null ? '-' : Math.max(0, nowMs - retentionMs)
    const start = countOf(
      await this.call('STREAM.RETAIN', location, [retentionBytes ?? '-', before], 'stale'),
    )
    if (start <= (this.trimOffsets.get(`${id}/${partition}`) ?? 0)) return false
    const revision = await this.confirm(stream)
    if (revision === null) return false
    await this.call('STREAM.TRIM.CHECKED', location, [revision, start])
    this.trimOffsets.set(`${id}/${partition}`, start)
    this.options.log.debug('retention truncated a partition', { stream: stream.name, partition, start })
    this.truncated(location)
    return false
  }

  /** Returns true if there may be more to compact and no other compaction is in progress. */
  private async compact(stream: StreamRecord, location: PartitionLocation, nowMs: number): Promise<boolean> {
    const cutoffs = cutoffsOf(stream, nowMs)
    const isLed = this.options.led().includes(location.shard)
    const plan = await this.plan(location, cutoffs, isLed ? 'stale' : 'linearizable')
    if (plan.from === plan.to && !plan.isSweepDue) return false
    const revision = await this.confirm(stream)
    return revision !== null && this.propose(location, plan, cutoffs, revision)
  }

  /** Returns the stream's current revision, or null if it is deleted or no longer deletes the same records. */
  private async confirm(stream: StreamRecord): Promise<number | null> {
    try {
      const current = await this.options.names.lookUp(stream.name)
      return rulesOf(current) === rulesOf(stream) ? revisionOf(current) : null
    } catch (error) {
      if (hasCode(error, 'NO_SUCH_STREAM')) return null
      throw error
    }
  }

  /** Moves the next records of a partition's log into its compacted part, as a copy requires before it can leave a gap. */
  async spill(location: PartitionLocation): Promise<void> {
    const { from } = await this.plan(location, keepAll)
    const { records, offsets, stable, end } = recordsIn(
      await this.call('STREAM.READ', location, [from, stepLimits.bytes]),
    )
    if (stable < end) throw notReady(`${location.stream}/${location.partition} has an open transaction`)
    // If compaction has moved the records meanwhile, the step has no effect.
    const moved = records.views(stepLimits.records)
    const offsetOf = (i: number) => offsets?.[i] ?? from + i
    const retained = moved.flatMap((record, i) => [text(offsetOf(i)), record])
    const to = moved.length === 0 ? end : offsetOf(moved.length - 1) + 1
    // The step deletes nothing, so it is valid under all settings.
    await this.propose(location, { from, to, retained }, keepAll, Number.MAX_SAFE_INTEGER)
  }

  private async plan(
    location: PartitionLocation,
    { supersededMs, tombstoneMs }: Cutoffs,
    read?: Call['read'],
  ): Promise<CompactionPlan> {
    const reply = await this.call('STREAM.COMPACTABLE', location, [supersededMs, tombstoneMs], read)
    assert(
      reply.kind === 'list' && reply.cursor !== undefined,
      'STREAM.COMPACTABLE returns a list and a cursor',
    )
    const [from = 0, to = 0, isSweepDue = 0] = toUtf8(reply.cursor).split(' ').map(Number)
    const retained = reply.items.flatMap(item => [item.key!, item.value!])
    return { from, to, retained, isSweepDue: isSweepDue === 1 }
  }

  /** Returns false if another proposal won. */
  private async propose(
    location: PartitionLocation,
    { from, to, retained }: Omit<CompactionPlan, 'isSweepDue'>,
    { supersededMs, tombstoneMs }: Cutoffs,
    revision: number,
  ): Promise<boolean> {
    const step = [revision, supersededMs, from, to, tombstoneMs, ...retained]
    return countOf(await this.call('STREAM.COMPACT.CHECKED', location, step)) === to
  }

  /** Sends each shard that this node leads the deletions of streams that it has missed. The shard then removes their partitions. */
  sweep(): void {
    const metadata = this.options.metadata()
    if (metadata === null) return
    const gone = goneOf(metadata)
    for (const partitionKey of this.trimOffsets.keys())
      if (isGone(gone, Number(partitionKey.split('/')[0]))) this.trimOffsets.delete(partitionKey)
    for (const shard of this.options.led()) this.scheduleSweep(shard, 'unknown', () => gone)
  }

  /** Like `sweep` for streams that have just been deleted, at a cost that does not depend on the number of earlier deletions. */
  deleted(ids: readonly number[]): void {
    const metadata = this.options.metadata()
    if (metadata === null) return
    for (const shard of this.options.led()) {
      const due = this.unreported.get(shard) ?? []
      if (due !== 'unknown') for (const id of ids) due.push([id, id + 1])
      this.scheduleSweep(shard, due, () => goneOf(metadata))
    }
  }

  private scheduleSweep(shard: number, due: IdRange[] | 'unknown', gone: () => GoneStreams): void {
    this.unreported.set(shard, due)
    this.queue.add({
      id: sweepId(shard),
      shard,
      step: async () => {
        const taken = this.unreported.get(shard) ?? []
        this.unreported.delete(shard)
        try {
          await (taken === 'unknown' ? this.sweepShard(shard, gone()) : this.dropRanges(shard, taken))
          return false
        } catch (error) {
          this.unreported.set(shard, 'unknown')
          throw error
        }
      },
      onFailing: error => this.report(`removal of deleted streams from shard ${shard}`, shard, error),
    })
  }

  private async sweepShard(shard: number, gone: GoneStreams): Promise<void> {
    const reply = await this.call('STREAM.GONE', shard, ['RANGES'], 'stale')
    if (reply.kind !== 'list') return
    // The shard may already know of these deletions, possibly from a node with newer metadata.
    const known = reply.items.map(({ value }) => Number(toUtf8(value!)))
    await this.dropRanges(shard, without(rangesOf(gone), rangesIn(known)))
  }

  /**
   * Resolves when these shards have recorded the deletion of a stream and reject appends to it. A shard that is unreachable now is
   * updated later by its leader's sweep.
   */
  async drop(id: number, shards: readonly number[]): Promise<void> {
    await Promise.allSettled(shards.map(shard => this.dropRanges(shard, [[id, id + 1]])))
  }

  private async dropRanges(shard: number, ranges: readonly IdRange[]): Promise<void> {
    if (ranges.length > 0) await this.call('STREAM.DROP', shard, ['RANGES', ...ranges.flat()])
  }

  /** Runs a command on a partition, or on a whole shard. */
  private async call(
    command: string,
    at: PartitionLocation | number,
    words: readonly (number | string | Bytes)[],
    read: Call['read'] = 'linearizable',
  ): Promise<Reply> {
    const [shard, first] = typeof at === 'number' ? [at, []] : [null, argsOf(at)]
    const args = [...first, ...words.map(each => (typeof each === 'object' ? each : text(each)))]
    const call = { ...plainCall(command, args, maintenanceLimits.callMs), shard, read }
    return (await this.options.execute(call)).reply
  }

  private report(work: string, shard: number, { message: cause }: Error, stream?: string): void {
    const { nodeId, log, onEvent } = this.options
    this.lastFailure = `keeps failing at the ${work}: ${cause}`
    log.warn('stream maintenance keeps failing', { work, error: cause })
    const message = `${work} keeps failing on ${nodeId}`
    onEvent({ kind: 'maintenance_failed', message, cause, nodes: [nodeId], shard, stream })
  }
}

/** Everything that determines which records maintenance deletes. */
function rulesOf(stream: StreamRecord): string {
  return [
    stream.id,
    stream.retentionMs,
    stream.retentionBytes,
    stream.compactAfterMs,
    tombstoneMsMinOf(stream),
  ].join()
}

function cutoffsOf(stream: StreamRecord, nowMs: number): Cutoffs {
  if (stream.compactAfterMs === undefined) return keepAll
  const retainedMs = Math.max(tombstoneMsMinOf(stream), maintenanceLimits.deletionMs)
  return {
    supersededMs: Math.max(0, nowMs - stream.compactAfterMs),
    // A consumer can read a value until it is superseded, and must then have time to reach the tombstone.
    tombstoneMs: Math.max(0, nowMs - stream.compactAfterMs - retainedMs),
  }
}

const taskId = (work: Work, { id, partition }: PartitionLocation) => `${work} ${id}/${partition}`
const sweepId = (shard: number) => `sweep ${shard}`
const countOf = (reply: Reply) => (reply.kind === 'count' ? Number(reply.count) : 0)
const text = (value: number | string) => fromUtf8(String(value))
