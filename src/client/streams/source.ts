/** One stream of a consumer: the cursors of the partitions that it reads, where they start, and which are paused. */
import { setTimeout as sleep } from 'node:timers/promises'
import { rejectionOf } from '../core/call.ts'
import type { CallError } from '../core/call-error.ts'
import type { Engine } from '../core/engine.ts'
import type { Deadline } from '../core/pending-call.ts'
import type { CheckedOptions, Position, Positions } from './consume-options.ts'
import { Cursor, type CursorStart } from './cursor.ts'
import type { Partitions } from './partitions.ts'
import { offsetOf } from './position.ts'
import type { PartitionInfo, Streams } from './streams.ts'

/** What the parts of one consumer share. */
export interface ConsumerContext extends Deadline {
  readonly engine: Engine
  readonly partitions: Partitions
  readonly streams: Streams
  readonly requested: CheckedOptions
  isClosed(): boolean
  /** Makes the loop check for work. */
  wake(): void
  /** Ends the loop with an error. */
  fail(error: unknown): void
}

/** The next offset to read, by partition. */
export type Offsets = ReadonlyMap<number, number>

export interface SeekStep {
  readonly source: Source
  readonly cursor: Cursor
  readonly offset: number
}

const name = 'CONSUME'
const pollMs = 100

export class Source {
  readonly name: string
  readonly cursors = new Map<number, Cursor>()
  /** 0 until the stream has been looked up, and for one that is created on first use. */
  id = 0
  /** The number of partitions that the consumer knows of. */
  count = 0
  /** The number of partitions that the stream had at first. */
  firstCount = 0
  private readonly context: ConsumerContext
  private readonly from: Position | Positions
  /** The number of partitions when the consumer started. */
  private initialCount = Number.POSITIVE_INFINITY
  /** The highest position reached in each partition that was given up. */
  private readonly reached = new Map<number, number>()
  /** Whether the stream is paused, and the partitions for which the opposite holds. This outlasts rebalances. */
  private isPausedAll = false
  private readonly exceptions = new Set<number>()

  constructor(context: ConsumerContext, stream: string, from: Position | Positions) {
    this.context = context
    this.name = stream
    this.from = from
  }

  async lookUp(): Promise<void> {
    const { partitions, streams, requested, timeoutMs, signal } = this.context
    const found = await partitions.lookUp(this.name, { timeoutMs, signal }, 'current')
    // A group needs the ID, which `default` does not have before its first record.
    const isMissing = found.id === 0 && requested.group !== undefined
    const { id, partitions: count } = isMissing ? await streams.describe(this.name) : found
    this.id = id
    this.count = count
    this.firstCount = found.firstPartitions
    this.initialCount = count
  }

  /** Returns the stream's current number of partitions. The readers report a stream that was deleted or created again. */
  async currentCount(): Promise<number> {
    const { partitions, timeoutMs, signal } = this.context
    const found = await partitions.lookUp(this.name, { timeoutMs, signal })
    return found.id === this.id ? found.partitions : this.count
  }

  /** `latest` and an offset are positions in the partitions of that time. Every record of an added one comes after them. */
  startOf(partition: number): Position {
    const { from } = this
    if (typeof from !== 'object') return partition >= this.initialCount ? 'earliest' : from
    return from instanceof Date ? from : (from[partition] ?? 'earliest')
  }

  /** Whether `from` names the partition. */
  hasOwnStart(partition: number): boolean {
    return typeof this.from === 'object' && partition in this.from
  }

  /** Starts on partitions, at the group's offsets where it has any. */
  async open(partitions: readonly number[], committed: Offsets = new Map()): Promise<void> {
    const { engine, requested, timeoutMs, isClosed, wake } = this.context
    const starts = await this.startsOf(partitions.filter(each => !committed.has(each)))
    if (isClosed()) return
    for (const partition of partitions) {
      const offset = committed.get(partition)
      const options = {
        engine,
        stream: this.name,
        partition,
        key: this.context.partitions.keyOf(this.name, partition),
        streamId: this.id,
        timeoutMs,
        isFollowing: requested.follow === true,
        wake,
      }
      const start = offset === undefined ? starts.get(partition)! : atOffset(offset)
      this.cursors.set(partition, new Cursor(options, start))
    }
    wake()
  }

  release(partition: number): void {
    this.reached.set(partition, this.deliveredTo(partition))
    this.cursors.get(partition)!.close()
    this.cursors.delete(partition)
  }

  deliveredTo(partition: number): number {
    return Math.max(this.cursors.get(partition)?.delivered ?? 0, this.reached.get(partition) ?? 0)
  }

  isPaused(partition: number): boolean {
    return this.isPausedAll !== this.exceptions.has(partition)
  }

  /** Without `partition`, it applies to the whole stream. */
  setPaused(isPaused: boolean, partition?: number): void {
    if (partition === undefined) {
      this.isPausedAll = isPaused
      this.exceptions.clear()
    } else if (isPaused === this.isPausedAll) this.exceptions.delete(partition)
    else this.exceptions.add(partition)
    const affected = partition === undefined ? this.cursors.values() : [this.cursors.get(partition)]
    // A call that is not read would hold memory here and on its node.
    if (isPaused) for (const cursor of affected) cursor?.suspend()
  }

  /** Skips the records that were deleted before the cursor read them, if the application allows it. Otherwise it throws. */
  async recover(cursor: Cursor, cause: CallError): Promise<void> {
    const { partition, delivered } = cursor
    if (cause.code !== 'OFFSET_OUT_OF_RANGE' || delivered === null) throw cause
    const first = (await this.rangesOf([partition]))[partition]!.start!
    // A seek or a pause has discarded the reader meanwhile.
    if (cursor.error !== cause) return
    if (delivered >= first) throw cause
    const { onSkip } = this.context.requested
    const error = this.deletedError(partition, delivered, first, cause)
    if (onSkip === undefined) throw error
    this.skipped(partition, `${delivered} to ${first - 1} are gone`, error)
    cursor.moveTo(first)
  }

  /** Resolves the target of a seek. Rejects with OFFSET_OUT_OF_RANGE. */
  async locate(cursors: readonly Cursor[], position: Position): Promise<SeekStep[]> {
    const parts = cursors.length === 0 ? [] : await this.rangesOf(cursors.map(each => each.partition))
    const locateOne = async (cursor: Cursor) => {
      const part = parts[cursor.partition]!
      const offset = await this.offsetOf(position, part)
      if (offset >= part.start! && offset <= (part.hidden?.logEnd ?? part.end!))
        return { source: this, cursor, offset }
      const text = `${this.name}/${cursor.partition} has no offset ${offset}; expected ${part.start} to ${part.end}`
      throw rejectionOf('SEEK', 'OFFSET_OUT_OF_RANGE', text)
    }
    return await Promise.all(cursors.map(locateOne))
  }

  offsetOf(position: Position, part: PartitionInfo): Promise<number> {
    return offsetOf(this.context, this, part, position)
  }

  /** Describes the partitions, and waits until the range of each required one is known. */
  async rangesOf(required: readonly number[]): Promise<readonly PartitionInfo[]> {
    const { streams, timeoutMs, isClosed } = this.context
    const deadlineMs = performance.now() + timeoutMs
    let known: readonly PartitionInfo[] = []
    for (;;) {
      const { id, parts } = await streams.describe(this.name)
      // Offsets of a deleted stream mean nothing in the stream that replaced it.
      if (this.id !== 0 && id !== this.id)
        throw rejectionOf(
          name,
          'STREAM_REMADE',
          `${this.name} was deleted and created again; create a new consumer`,
        )
      this.id = id
      known = parts.map((part, i) => (known[i]?.error === null ? known[i] : part))
      const missing = required.find(each => known[each]?.error !== null)
      if (missing === undefined) return known
      const found = parts.find(({ partition }) => partition === missing)
      const count = `${this.name} has ${parts.length} partitions, there is no ${missing}`
      if (found === undefined) throw rejectionOf(name, 'NO_SUCH_PARTITION', count)
      if (performance.now() >= deadlineMs || isClosed())
        throw rejectionOf(name, 'DEADLINE', `the end of ${this.name}/${missing} is not known: ${found.error}`)
      await sleep(pollMs)
    }
  }

  private async startsOf(partitions: readonly number[]): Promise<Map<number, CursorStart>> {
    const { from, context } = this
    const initial = partitions.filter(each => each < this.initialCount)
    const isCommon = typeof from === 'number' && context.requested.partition === undefined && this.count > 1
    // `latest` is fixed now, so that a call that is interrupted before its first record does not resume at a later end.
    const isDescribed = initial.length > 0 && (from === 'latest' || isCommon)
    const parts = isDescribed ? await this.rangesOf(isCommon ? [] : initial) : []
    const startOf = (partition: number): CursorStart => {
      const start = this.startOf(partition)
      if (start === 'earliest') return { start: { kind: 'earliest' } }
      if (start === 'latest') return atOffset(parts[partition]!.end!)
      if (start instanceof Date) return { start: { kind: 'time', ms: start.getTime() } }
      return isCommon ? this.commonStart(parts, partition, start) : atOffset(start)
    }
    return new Map(partitions.map(each => [each, startOf(each)]))
  }

  /**
   * Applies an offset that is meant for several partitions. One that has not reached it waits for it. An offset that no
   * partition has is an error, which the node reports.
   */
  private commonStart(parts: readonly PartitionInfo[], partition: number, from: number): CursorStart {
    const { follow, onSkip } = this.context.requested
    const part = parts[partition]
    const [first, end] = [part?.start ?? from, part?.end ?? from]
    if (from < first && onSkip === undefined) throw this.deletedError(partition, from, first)
    if (from < first) this.skipped(partition, `${from} to ${first - 1} are gone`, null)
    if (from <= end) return atOffset(Math.max(from, first))
    this.skipped(
      partition,
      `nothing from ${from} on, its next record gets ${part?.hidden?.logEnd ?? end}`,
      null,
    )
    if (follow) return { ...atOffset(end), from }
    return parts.every(each => each.end !== null && from > each.end) ? atOffset(from) : { start: null }
  }

  private skipped(partition: number, description: string, error: CallError | null): void {
    const { onSkip, isList } = this.context.requested
    const where = isList ? `${this.name}, partition ${partition}` : `partition ${partition}`
    onSkip?.(`${where}: ${description}`, { stream: this.name, partition, error })
  }

  private deletedError(partition: number, from: number, first: number, cause?: CallError): CallError {
    const text =
      `ERR offset out of range: offsets ${from} to ${first - 1} of ${this.name}/${partition} were deleted before they were read; ` +
      'to continue after them, set onSkip, or pass --skip-deleted to "roundhouse consume"'
    return rejectionOf(name, 'OFFSET_OUT_OF_RANGE', text, cause)
  }
}

const atOffset = (offset: number): CursorStart => ({ start: { kind: 'offset', offset } })

export const range = (from: number, to: number) => Array.from({ length: to - from }, (_, i) => from + i)
