/**
 * Decides where a consumer group starts in partitions that have no offset yet. `latest`, and a time after the last record,
 * mean a later offset whenever records arrive. If each new owner of a partition resolved them again, the group would skip the
 * records in between. A member therefore records a start for every partition of the stream before it joins, and the first
 * start that reaches the group's shard holds for all members.
 */
import { ConsumeRequest, From, LogClient } from '../../base/gen/log/v1/log.ts'
import { CallError } from '../core/call-error.ts'
import type { Engine } from '../core/engine.ts'
import { type Deadline, sendRequest, unary } from '../core/pending-call.ts'
import type { Start } from '../streams/partition-reader.ts'
import type { PartitionInfo } from '../streams/streams.ts'
import type { GroupMember, Offsets } from './member.ts'

export interface GroupStartOptions extends Deadline {
  readonly engine: Engine
  readonly member: GroupMember
  readonly stream: string
  readonly streamId: number
  /** The start that the application has requested. */
  readonly startOf: (partition: number) => Start | { readonly kind: 'latest' }
  /** Describes the partitions, and waits until the range of each required one is known. */
  readonly describe: (required: readonly number[]) => Promise<readonly PartitionInfo[]>
}

export class GroupStart {
  private readonly options: GroupStartOptions

  constructor(options: GroupStartOptions) {
    this.options = options
  }

  /** Makes the start of every partition durable. Call it before joining, and before reporting added partitions. */
  async record(partitionCount: number): Promise<void> {
    const all = Array.from({ length: partitionCount }, (_, partition) => partition)
    await this.recordMissing(all, await this.options.member.committed())
  }

  /**
   * Returns the group's offsets for a member that has just received the partitions `owned`. A partition is absent only if
   * its start does not move: an offset outside its range, or the first record of a partition that is unavailable.
   */
  async offsets(owned: readonly number[]): Promise<Offsets> {
    const { member } = this.options
    const committed = await member.committed()
    // An operator may have deleted offsets since `record`.
    return (await this.recordMissing(owned, committed)) ? member.committed() : committed
  }

  /** Returns true if the group's offsets may have changed. */
  private async recordMissing(partitions: readonly number[], committed: Offsets): Promise<boolean> {
    const missing = partitions.filter(each => !committed.has(each))
    const starts = missing.length === 0 ? new Map<number, number>() : await this.resolve(missing)
    if (starts.size === 0) return false
    await this.options.member.start(starts)
    return true
  }

  private async resolve(partitions: readonly number[]): Promise<Map<number, number>> {
    const { member, startOf, describe } = this.options
    const moving = partitions.filter(each => ['latest', 'time'].includes(startOf(each).kind))
    // A member that joins with GROUP.JOIN alone records no start. A group that has had such members started when they did.
    const sinceMs = moving.some(each => startOf(each).kind === 'latest') ? await member.activeSinceMs() : null
    const parts = await describe(moving)
    const starts = new Map<number, number>()
    const resolveOne = async (partition: number): Promise<void> => {
      const { start: first = null, end = null, lastMs = null } = parts[partition] ?? {}
      if (first === null || end === null) return
      const start = startOf(partition)
      if (start.kind === 'earliest') starts.set(partition, first)
      else if (start.kind === 'offset') {
        if (start.offset >= first && start.offset <= end) starts.set(partition, start.offset)
      } else {
        const ms = start.kind === 'time' ? start.ms : sinceMs
        const isAtEnd = ms === null || lastMs === null || lastMs < ms
        starts.set(partition, isAtEnd ? end : Math.min(end, (await this.seek(partition, ms)) ?? end))
      }
    }
    await Promise.all(partitions.map(resolveOne))
    return starts
  }

  /** Returns the offset of the first record at or after the time, or null if there is none. */
  private async seek(partition: number, ms: number): Promise<number | null> {
    const { engine, stream, streamId, timeoutMs, signal } = this.options
    const request = ConsumeRequest.fromPartial({
      stream,
      streamId: BigInt(streamId),
      partition,
      from: From.TIMESTAMP,
      timestampMs: BigInt(ms),
      linearizable: true,
    })
    try {
      const call = unary(LogClient, log => log.consume, request)
      const { record } = await sendRequest(
        engine,
        { name: 'CONSUME', access: 'read', timeoutMs, signal },
        call,
      )
      return record === undefined ? null : Number(record.offset)
    } catch (error) {
      if (error instanceof CallError && error.code === 'OFFSET_OUT_OF_RANGE') return null
      throw error
    }
  }
}
