/**
 * A consumer is an async iterable of records from one partition, from all partitions, or from those that its group assigns to
 * it. It reads only as fast as the application iterates, and buffers a few messages per partition.
 *
 * In a group, a record counts as processed when the loop requests the next one, and that position is committed every second
 * unless the application commits manually. A rebalance takes partitions away only between two records and after a final
 * commit, so no two members process the same record at the same time.
 *
 * A consumer that follows all partitions also reads those that the stream gains, from their first record.
 */

import { isTransient } from '../../base/errors.ts'
import { Pause } from '../../base/lib/clock.ts'
import type { Decode } from '../commands/reply.ts'
import { aborted, rejectionOf } from '../core/call.ts'
import type { CallError } from '../core/call-error.ts'
import type { Engine } from '../core/engine.ts'
import { any, flag, integer, oneOf, optionsOf, text } from '../core/options.ts'
import type { Deadline } from '../core/pending-call.ts'
import { type Committable, offsetsToCommit } from '../groups/commit.ts'
import { GroupMember, isOut, type Membership, type Offsets } from '../groups/member.ts'
import { GroupStart } from '../groups/start.ts'
import { PartitionReader, type Start } from './partition-reader.ts'
import type { Partitions } from './partitions.ts'
import { readRecord, type StreamRecord } from './record.ts'
import type { PartitionInfo, Streams } from './streams.ts'

/** The next offset, by partition. */
export type Positions = Readonly<Record<number, number>>

export interface ConsumeOptions {
  /**
   * Where to start: the first retained record (the default), after the last record, an offset, a time, or the positions of an
   * earlier consumer (other partitions start at their first record). In a group it applies to partitions without an offset,
   * and the first member decides for all.
   */
  readonly from?: 'earliest' | 'latest' | number | Date | Positions | undefined
  /** Keep waiting for new records. By default the consumer stops at the end of each partition. */
  readonly follow?: boolean | undefined
  /** Read only this partition. */
  readonly partition?: number | undefined
  /** Share the partitions with the other members of this group, and resume at the group's committed offsets. */
  readonly group?: string | undefined
  /** How the group assigns partitions: `sticky` (the default) moves the fewest, and `range` keeps neighbors together. */
  readonly assign?: 'sticky' | 'range' | undefined
  /** With false, the group's offsets advance only through `commit`. */
  readonly autoCommit?: boolean | undefined
  /**
   * Called and awaited before the consumer gives up partitions, in a rebalance or when it closes. This is the last chance to
   * commit them. The member sends no heartbeats meanwhile, so the callback must finish within a few seconds.
   */
  readonly onRevoke?: ((partitions: readonly number[]) => void | Promise<void>) | undefined
  /** Called with a description of skipped offsets: those that retention deleted, or that a partition has not reached. */
  readonly onSkip?: ((text: string) => void) | undefined
  readonly signal?: AbortSignal | undefined
}

const name = 'CONSUME'
/** Automatic commits use the same interval. */
const heartbeatMs = 1_000
/** How long closing waits for the loop to finish its current record. */
const lastRecordMsMax = 1_000
const pollMs = 100
/** How often a consumer that follows a stream checks it for added partitions. */
const growthPollMs = 5_000
/** Readers wake the loop when records arrive; this timer covers a node that stops responding. */
const idleMsMax = 5_000

export interface ConsumerOptions<Data> extends Deadline {
  readonly engine: Engine
  readonly partitions: Partitions
  readonly streams: Streams
  readonly stream: string
  readonly options: ConsumeOptions
  readonly decode: Decode<Data>
}

export class Consumer<Data> implements AsyncIterable<StreamRecord<Data>> {
  private readonly options: ConsumerOptions<Data>
  private readonly requested: ReturnType<typeof checked>
  private readonly offsets: Record<number, number> = {}
  private readers = new Map<number, PartitionReader>()
  private streamId = 0
  /** The number of partitions when the consumer started. */
  private initialCount = Infinity
  private growing: NodeJS.Timeout | undefined
  private started: Promise<void> | null = null
  private closed: Promise<void> | null = null
  private isIterated = false
  private readonly idle = new Pause()
  private readonly onAbort = () => void this.close()
  /** Set while the loop processes a record, and woken when it has finished. */
  private handling: Pause | null = null

  // --- Group state ---
  private member: GroupMember | null = null
  private groupStart: GroupStart | null = null
  /** The latest assignment, to be applied between two records. `out`: the group has removed this member. */
  private pending: Membership | 'out' | null = null
  private last: Promise<unknown> = Promise.resolve()
  private beating: NodeJS.Timeout | null = null
  private failure: unknown = null
  private hasLeft = false
  /** The highest position reached in each partition that was given up. */
  private readonly reached: Record<number, number> = {}

  /** Use `Client.consume`. Throws TypeError. */
  constructor(options: ConsumerOptions<Data>) {
    this.requested = checked(options.options)
    this.options = options
  }

  /**
   * Resolves when the start positions are known. With `from: 'latest'`, every record acknowledged after that is delivered,
   * in a group to one of its members. Iterating waits for this too.
   */
  ready(): Promise<void> {
    this.started ??= this.start()
    return this.started
  }

  /** The offset after the last delivered record of each partition, where another consumer can resume. Empty until ready. */
  get positions(): Positions {
    return { ...this.offsets }
  }

  /**
   * Commits the group's offsets through the given records, or at the given positions; by default through all records
   * delivered so far. Resolves when the commit is durable. Offsets never move back. If a partition no longer belongs to this
   * member, nothing is committed, the call rejects with STALE_GENERATION or NO_SUCH_MEMBER, and its new owner repeats the records.
   */
  async commit(through: Committable = this.positions): Promise<void> {
    if (this.requested.group === undefined)
      throw new TypeError('commit: this consumer has no group to commit to')
    const { member } = this
    if (this.hasLeft) {
      const text = 'the consumer has left its group; commit inside the loop or in onRevoke'
      throw rejectionOf('COMMIT', 'CLOSED', text)
    }
    const offsets = offsetsToCommit(through, each =>
      Math.max(this.offsets[each] ?? 0, this.reached[each] ?? 0),
    )
    await member?.commit(offsets)
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<StreamRecord<Data>, void, void> {
    if (this.isIterated)
      throw new TypeError('a consumer can be iterated only once; create another one from its positions')
    this.isIterated = true
    const { decode } = this.options
    try {
      await this.ready()
      reading: while (this.closed === null) {
        if (this.pending !== null) await this.inTurn(() => this.adopt())
        let hasRecords = false
        for (const reader of this.readers.values()) {
          for (const record of reader.take() ?? []) {
            if (this.closed !== null) break reading
            hasRecords = true
            const next = Number(record.offset) + 1
            // The partition had not reached the start offset when the reader opened.
            if (next <= reader.from) continue
            this.offsets[reader.partition] = next
            this.handling = new Pause()
            yield readRecord(record, reader.partition, decode)
            this.handling.wake()
            this.handling = null
            reader.read = next
            if (this.pending !== null) await this.inTurn(() => this.adopt())
            if (this.readers.get(reader.partition) !== reader) break
          }
        }
        if (hasRecords) continue
        await this.check()
        const isAtEnd = [...this.readers.values()].every(reader => reader.isDone)
        if (
          isAtEnd &&
          !this.requested.follow &&
          (this.member === null || (await this.member.isRestRead(each => this.readers.has(each))))
        )
          break
        await this.idle.wait(this.member === null ? idleMsMax : heartbeatMs)
      }
    } finally {
      // After `break` or an error it is unknown whether the record was processed, so it is not committed.
      this.handling?.wake()
      this.handling = null
      await this.close()
    }
    await this.check()
  }

  /** In a group, resolves after the final commit, once the member has left. */
  close(): Promise<void> {
    this.closed ??= this.end()
    return this.closed
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  private async end(): Promise<void> {
    const { engine, signal } = this.options
    clearTimeout(this.growing)
    for (const reader of this.readers.values()) reader.close()
    this.idle.wake()
    signal?.removeEventListener('abort', this.onAbort)
    if (this.member !== null) await this.leave(this.member)
    engine.unwatch(this)
  }

  private async start(): Promise<void> {
    const { engine, partitions, streams, stream, signal, timeoutMs } = this.options
    const { partition, group, assign = 'sticky' } = this.requested
    if (this.closed !== null || !engine.watching(this))
      throw rejectionOf(name, 'CLOSED', 'the client is closed')
    signal?.addEventListener('abort', this.onAbort)
    if (partition !== undefined) return this.read([partition])
    if (group === undefined) {
      const { id, partitions: count } = await partitions.lookUp(stream, { timeoutMs, signal }, 'current')
      this.initialCount = count
      await this.read(range(0, count))
      this.growSoon(id, count)
      return
    }
    const { id, parts } = await streams.describe(stream)
    this.streamId = id
    this.initialCount = parts.length
    const member = new GroupMember(engine, {
      group,
      assign,
      streamId: id,
      partitions: parts.length,
      timeoutMs,
      signal,
    })
    this.groupStart = new GroupStart({
      engine,
      member,
      stream,
      streamId: id,
      timeoutMs,
      signal,
      startOf: each => {
        const from = this.fromOf(each)
        return from === 'latest' ? { kind: 'latest' } : startOf(from, each)
      },
      describe: required => this.rangesOf(required),
    })
    await this.groupStart.record(parts.length)
    const { assigned } = await member.join()
    if (this.closed !== null) {
      await member.leave()
      return
    }
    this.member = member
    await this.read(assigned)
    this.beatSoon()
    this.growSoon(id, parts.length)
  }

  // --- Partitions -----------------------------------------------------------------------------------------------------

  /** `latest` and an offset are positions in the partitions of that time. Every record of an added one comes after them. */
  private fromOf(partition: number): ConsumeOptions['from'] {
    const { from } = this.requested
    return partition >= this.initialCount && typeof from !== 'object' ? 'earliest' : from
  }

  private growSoon(id: number, count: number): void {
    if (this.closed !== null || this.requested.follow !== true) return
    this.growing = setTimeout(async () => this.growSoon(id, await this.grow(id, count)), growthPollMs)
  }

  /** Starts on the partitions beyond `count`, and returns how many are covered now. Never rejects. */
  private async grow(id: number, count: number): Promise<number> {
    const { partitions, stream, timeoutMs, signal } = this.options
    try {
      const found = await partitions.lookUp(stream, { timeoutMs, signal })
      // The readers report a stream that was deleted or created again.
      if (found.id !== id || found.partitions <= count || this.closed !== null) return count
      await this.groupStart?.record(found.partitions)
      await (this.member?.extend(found.partitions) ?? this.read(range(count, found.partitions)))
      return found.partitions
    } catch (error) {
      // The next check repeats this one. A lasting failure of the cluster also ends the readers.
      if (!isTransient(error) && this.closed === null) this.failure ??= error
      this.idle.wake()
      return count
    }
  }

  private async read(partitions: readonly number[]): Promise<void> {
    const committed: Offsets = (await this.groupStart?.offsets(partitions)) ?? new Map()
    const fresh = partitions.filter(partition => !committed.has(partition) && partition < this.initialCount)
    const starts = fresh.length > 0 ? await this.startsOf(fresh) : new Map<number, Start>()
    for (const each of partitions)
      if (each >= this.initialCount) starts.set(each, startOf(this.fromOf(each), each))
    for (const partition of partitions) {
      const offset = committed.get(partition) ?? null
      const start = offset === null ? starts.get(partition) : ({ kind: 'offset', offset } as const)
      if (this.closed === null) this.open(partition, start ?? null, offset)
    }
    this.idle.wake()
  }

  /** A null `start` means that there is nothing to read. */
  private open(partition: number, start: Start | null, committed: number | null): void {
    const { engine, partitions, stream, timeoutMs } = this.options
    const from = this.fromOf(partition)
    if (start?.kind === 'offset') this.offsets[partition] = start.offset
    const reader = new PartitionReader({
      engine,
      stream,
      partition,
      key: partitions.keyOf(stream, partition),
      start: start ?? { kind: 'earliest' },
      streamId: this.streamId,
      timeoutMs,
      committed,
      from: committed === null && typeof from === 'number' ? from : 0,
      isFollowing: this.requested.follow === true,
      wake: () => this.idle.wake(),
    })
    reader.isDone = start === null
    this.readers.set(partition, reader)
  }

  /** The start of each partition. A partition with nothing to read is left out. */
  private async startsOf(partitions: readonly number[]): Promise<Map<number, Start>> {
    const { from } = this.requested
    if (from === 'latest') return await this.endsOf(partitions)
    const isOfAll = typeof from === 'number' && this.requested.partition === undefined
    const parts = isOfAll ? (await this.options.streams.describe(this.options.stream)).parts : []
    return new Map(
      parts.length > 1
        ? this.commonStart(parts, from as number, partitions)
        : partitions.map(each => [each, startOf(from, each)]),
    )
  }

  /**
   * Applies one offset to several partitions. A partition that lost it to retention starts at its first record, and one that
   * has not reached it waits for it. An offset that no partition has is an error, which the node reports.
   */
  private commonStart(
    parts: readonly PartitionInfo[],
    from: number,
    partitions: readonly number[],
  ): [number, Start][] {
    const isShort = ({ end }: PartitionInfo) => end !== null && from > end
    const isNowhere = !this.requested.follow && parts.every(isShort)
    return partitions.flatMap((partition): [number, Start][] => {
      const part = parts[partition]
      const [first, end] = [part?.start ?? from, part?.end ?? from]
      if (from > end)
        this.skipped(
          partition,
          `nothing from ${from} on, its next record gets ${part?.hidden?.logEnd ?? end}`,
        )
      if (from < first) this.skipped(partition, `${from} to ${first - 1} are gone`)
      if (from > end && !this.requested.follow && !isNowhere) return []
      return [
        [partition, { kind: 'offset', offset: isNowhere ? from : Math.min(Math.max(from, first), end) }],
      ]
    })
  }

  /** Fixes the current ends, so that a call that is interrupted before its first record does not resume at a later end. */
  private async endsOf(all: readonly number[]): Promise<Map<number, Start>> {
    const parts = await this.rangesOf(all)
    return new Map(all.map(each => [each, { kind: 'offset', offset: parts[each]!.end! }]))
  }

  /** Describes the partitions, and waits until the range of each required one is known. */
  private async rangesOf(required: readonly number[]): Promise<readonly PartitionInfo[]> {
    const { stream, streams, timeoutMs } = this.options
    const deadlineMs = performance.now() + timeoutMs
    let known: readonly PartitionInfo[] = []
    for (;;) {
      const { id, parts } = await streams.describe(stream)
      // Offsets of a deleted stream mean nothing in the stream that replaced it.
      if (id !== this.streamId) known = []
      if (id !== this.streamId && this.groupStart !== null)
        throw rejectionOf(
          name,
          'STREAM_REMADE',
          `${stream} was deleted and created again; create a new consumer`,
        )
      this.streamId = id
      known = parts.map((part, i) => (known[i]?.error === null ? known[i] : part))
      const missing = required.find(each => known[each]?.error !== null)
      if (missing === undefined) return known
      const found = parts.find(({ partition }) => partition === missing)
      const count = `${stream} has ${parts.length} partitions, there is no ${missing}`
      if (found === undefined) throw rejectionOf(name, 'NO_SUCH_PARTITION', count)
      if (performance.now() >= deadlineMs)
        throw rejectionOf(name, 'DEADLINE', `the end of ${stream}/${missing} is not known: ${found.error}`)
      await this.idle.wait(pollMs)
      await this.check()
    }
  }

  private skipped(partition: number, description: string): void {
    this.requested.onSkip?.(`partition ${partition}: ${description}`)
  }

  // --- The group --------------------------------------------------------------------------------------------------------

  private beatSoon(): void {
    if (this.closed !== null) return
    this.beating = setTimeout(
      () => void this.inTurn(() => this.beat()).then(() => this.beatSoon()),
      heartbeatMs,
    )
  }

  /** Sends one command at a time to the group. */
  private inTurn(work: () => Promise<void>): Promise<void> {
    const next = this.last.then(work).catch(error => {
      this.failure ??= error
      this.idle.wake()
    })
    this.last = next
    return next
  }

  /** Commits, sends a heartbeat and receives the current assignment. */
  private async beat(): Promise<void> {
    const { member } = this
    if (member === null || this.closed !== null || this.pending === 'out') return
    try {
      await this.autoCommit(member)
      const response = await member.beat()
      const isChanged =
        response.generation !== member.generation || response.assigned.some(each => !this.readers.has(each))
      if (response.generation !== 0 && isChanged) this.pending = response
    } catch (error) {
      if (isOut(error)) this.pending = 'out'
      // Reading continues during a transient failure. If it lasts too long, the group removes this member.
      else if (!isTransient(error)) throw error
    }
    this.idle.wake()
  }

  private async adopt(): Promise<void> {
    const { member, pending } = this
    this.pending = null
    if (member === null || pending === null || this.closed !== null) return
    try {
      await this.carryOut(member, pending)
    } catch (error) {
      if (!isTransient(error)) throw error
      this.pending ??= pending
    }
  }

  private async carryOut(member: GroupMember, options: Membership | 'out'): Promise<void> {
    // A removed member rejoins, and the records since its last commit are delivered again.
    const now = options === 'out' ? await member.join() : options
    const going = [...this.readers.keys()].filter(each => options === 'out' || !now.assigned.includes(each))
    if (options !== 'out' && going.length > 0) {
      // Both commits precede `accept`: only the old generation may commit the revoked partitions.
      await this.revoke(going)
      await this.autoCommit(member)
    }
    for (const partition of going) {
      this.readers.get(partition)!.close()
      this.readers.delete(partition)
      this.reached[partition] = Math.max(this.reached[partition] ?? 0, this.offsets[partition] ?? 0)
      delete this.offsets[partition]
    }
    member.accept(now)
    await this.read(now.assigned.filter(partition => !this.readers.has(partition)))
    // The heartbeat hands the revoked partitions to the members that wait for them.
    if (going.length > 0) void this.inTurn(() => this.beat())
  }

  private async revoke(partitions: readonly number[]): Promise<void> {
    if (partitions.length > 0) await this.requested.onRevoke?.(partitions)
  }

  private async autoCommit(member: GroupMember): Promise<void> {
    if (this.requested.autoCommit === false) return
    const moved = [...this.readers.values()].filter(
      ({ read, committed }) => read !== null && read !== committed,
    )
    const offsets = new Map(moved.map(({ partition, read }) => [partition, read!]))
    await member.commit(offsets)
    for (const reader of moved) reader.committed = offsets.get(reader.partition)!
  }

  private async leave(member: GroupMember): Promise<void> {
    if (this.beating !== null) clearTimeout(this.beating)
    await this.handling?.wait(lastRecordMsMax)
    await this.last
    // After an abort it is unknown whether the last records were processed.
    const mayCommit = this.options.signal?.aborted !== true
    // The member leaves even if the callback fails, so that its partitions do not stay blocked.
    if (mayCommit && this.pending !== 'out') await this.inTurn(() => this.revoke([...this.readers.keys()]))
    this.hasLeft = true
    try {
      if (mayCommit) await this.autoCommit(member)
      await member.leave()
    } catch (error) {
      if (!isOut(error)) this.failure ??= error
    }
  }

  // --- Waiting ----------------------------------------------------------------------------------------------------------

  /** Rejects if the consumer was aborted or has failed permanently. */
  private async check(): Promise<void> {
    const { engine, signal } = this.options
    if (signal?.aborted) throw aborted(name, signal)
    // A member without partitions has no reader that would fail.
    const loss = this.closed === null ? engine.nodes.loss : null
    if (loss !== null) this.failure = rejectionOf(name, loss.code, loss.text)
    if (this.failure !== null) throw this.failure
    for (const reader of this.readers.values())
      if (reader.error !== null) await this.skipDeleted(reader, reader.error)
  }

  /** Skips records that retention deleted before the group read them. Rethrows any other error. */
  private async skipDeleted(
    { partition, position, committed }: PartitionReader,
    error: CallError,
  ): Promise<void> {
    if (this.member === null || error.code !== 'OFFSET_OUT_OF_RANGE' || position === null) throw error
    const { parts } = await this.options.streams.describe(this.options.stream)
    const first = parts[partition]?.start ?? 0
    if (position >= first) throw error
    this.skipped(partition, `${position} to ${first - 1} are gone`)
    this.open(partition, { kind: 'offset', offset: first }, committed)
  }
}

function checked(requested: ConsumeOptions) {
  const isOffset = (value: unknown) => Number.isSafeInteger(value) && (value as number) >= 0
  const known = {
    from: any<NonNullable<ConsumeOptions['from']>>(),
    follow: flag,
    partition: integer(0),
    group: text,
    assign: oneOf('sticky', 'range'),
    autoCommit: flag,
    onRevoke: any<NonNullable<ConsumeOptions['onRevoke']>>(),
    onSkip: any<(text: string) => void>(),
    signal: any<AbortSignal>(),
  }
  const options = optionsOf(requested, known, name)
  const { from } = options
  const isRight =
    from === undefined ||
    from === 'earliest' ||
    from === 'latest' ||
    isOffset(from) ||
    (from instanceof Date
      ? from.getTime() >= 0
      : typeof from === 'object' && from !== null && Object.values(from).every(isOffset))
  if (!isRight)
    throw new TypeError(
      `from: expected earliest, latest, an offset, a Date or a consumer's positions, got ${JSON.stringify(from)}`,
    )
  if (options.group !== undefined && options.partition !== undefined)
    throw new TypeError(
      `${name}: partition cannot be combined with group, because the group assigns the partitions`,
    )
  if (options.group === undefined && (options.autoCommit !== undefined || options.onRevoke !== undefined))
    throw new TypeError(`${name}: autoCommit and onRevoke require a group`)
  return options
}

const range = (from: number, to: number) => Array.from({ length: to - from }, (_, i) => from + i)

function startOf(from: ConsumeOptions['from'], partition: number): Start {
  if (typeof from === 'number') return { kind: 'offset', offset: from }
  if (from instanceof Date) return { kind: 'time', ms: from.getTime() }
  const offset = typeof from === 'object' ? from[partition] : undefined
  return offset === undefined ? { kind: 'earliest' } : { kind: 'offset', offset }
}
