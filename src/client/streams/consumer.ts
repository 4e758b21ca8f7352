/**
 * A consumer as people hold it: an async iterable of records, of one partition, of all, or of those that its group gives it. It
 * reads on when its consumer does: what waits in memory is a few messages a partition.
 *
 * In a group a record counts as read when the loop comes back for the next one, and that is committed every second. What a
 * new generation takes away is given up between two records, after a last commit: no two members process the same record at a
 * time.
 */

import type { Decode } from '../commands/reply.ts'
import { aborted, refused } from '../core/call.ts'
import type { CallError } from '../core/call-error.ts'
import type { Engine } from '../core/engine.ts'
import { isTransient } from '../core/failure.ts'
import { any, flag, integer, oneOf, optionsOf, text } from '../core/options.ts'
import type { Deadline } from '../core/pending-call.ts'
import { GroupMember, isOut, type Membership, type Offsets } from '../groups/member.ts'
import { PartitionReader, type Start } from './partition-reader.ts'
import type { Partitions } from './partitions.ts'
import { readRecord, type StreamRecord } from './record.ts'
import type { PartitionInfo, Streams } from './streams.ts'

/** The next offset, by partition. */
export type Positions = Readonly<Record<number, number>>

export interface ConsumeOptions {
  /**
   * Where to begin: the first record that is kept (the default), behind the last one, an offset, a time, or the positions of an
   * earlier consumer (a partition that is not among them begins with its first record). In a group: where nothing is committed.
   */
  readonly from?: 'earliest' | 'latest' | number | Date | Positions | undefined
  /** true: goes on with what is produced. Else it ends at the end, as it was known to the leaders when they were asked. */
  readonly follow?: boolean | undefined
  /** Only this one. */
  readonly partition?: number | undefined
  /** Shares the partitions with the others of this group, and goes on where the group stood. */
  readonly group?: string | undefined
  /** How a group shares: `sticky` (the default) moves the least, `range` keeps neighbours together. */
  readonly assign?: 'sticky' | 'range' | undefined
  /** Called with a text that names what is skipped: offsets that retention took, or that a partition does not have yet. */
  readonly onSkip?: ((text: string) => void) | undefined
  readonly signal?: AbortSignal | undefined
}

const name = 'CONSUME'
/** Offsets are committed as often. */
const heartbeatMs = 1_000
/** How long closing waits for the loop to come back for the record that it deals with. */
const lastRecordMsMax = 1_000
const pollMs = 100
/** Somebody wakes a reader that waits; a node that fell silent does not. */
const idleMsMax = 5_000

export interface ConsumerOptions<Data> extends Deadline {
  readonly engine: Engine
  readonly partitions: Partitions
  readonly streams: Streams
  readonly stream: string
  readonly asked: ConsumeOptions
  readonly decode: Decode<Data>
}

export class Consumer<Data> implements AsyncIterable<StreamRecord<Data>> {
  private readonly options: ConsumerOptions<Data>
  private readonly asked: ReturnType<typeof checked>
  private readonly places: Record<number, number> = {}
  private readers = new Map<number, PartitionReader>()
  private streamId = 0
  private began: Promise<void> | null = null
  private closed: Promise<void> | null = null
  private isIterated = false
  /** Ends whatever is waited for. */
  private wake: () => void = () => {}
  private readonly onAbort = () => void this.close()
  /** The record that was given out is dealt with. */
  private onReturn: (() => void) | null = null

  // --- Of a group ---
  private member: GroupMember | null = null
  /** The group's latest answer, to be carried out between two records; out: the group has removed this member. */
  private pending: Membership | 'out' | null = null
  private last: Promise<unknown> = Promise.resolve()
  private beating: NodeJS.Timeout | null = null
  private failure: unknown = null

  /** `Client.consume` makes one. Throws TypeError. */
  constructor(options: ConsumerOptions<Data>) {
    this.asked = checked(options.asked)
    this.options = options
  }

  /**
   * Resolves when it is known where to begin: of one that begins behind the last record, when what is acknowledged from then
   * on is certain to come. Iterating waits for it as well.
   */
  ready(): Promise<void> {
    this.began ??= this.begin()
    return this.began
  }

  /** Behind the records that were given out, by partition: where another consumer goes on. Empty until it is ready. */
  get positions(): Positions {
    return { ...this.places }
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<StreamRecord<Data>, void, void> {
    if (this.isIterated)
      throw new TypeError('a consumer is iterated once; make another one from its positions')
    this.isIterated = true
    const { decode } = this.options
    try {
      await this.ready()
      reading: while (this.closed === null) {
        if (this.pending !== null) await this.inTurn(() => this.adopt())
        let isBusy = false
        for (const reader of this.readers.values()) {
          for (const record of reader.take() ?? []) {
            if (this.closed !== null) break reading
            isBusy = true
            const next = Number(record.offset) + 1
            // The partition had not come so far when this began.
            if (next <= reader.from) continue
            this.places[reader.partition] = next
            this.onReturn = () => {}
            yield readRecord(record, reader.partition, decode)
            this.onReturn()
            this.onReturn = null
            reader.read = next
            if (this.pending !== null) await this.inTurn(() => this.adopt())
            if (this.readers.get(reader.partition) !== reader) break
          }
        }
        if (isBusy) continue
        await this.check()
        const isAtEnd = [...this.readers.values()].every(reader => reader.isDone)
        if (
          isAtEnd &&
          !this.asked.follow &&
          (this.member === null || (await this.member.isRestRead(each => this.readers.has(each))))
        )
          break
        await this.until(this.member === null ? idleMsMax : heartbeatMs)
      }
    } finally {
      // After `break` or an error it is unknown whether the record was processed: it comes again.
      this.onReturn?.()
      this.onReturn = null
      await this.close()
    }
    await this.check()
  }

  /** In a group it resolves when the group knows what was read, and that this one has left. */
  close(): Promise<void> {
    this.closed ??= this.end()
    return this.closed
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  private async end(): Promise<void> {
    const { engine, signal } = this.options
    for (const reader of this.readers.values()) reader.close()
    this.wake()
    signal?.removeEventListener('abort', this.onAbort)
    if (this.member !== null) await this.leave(this.member)
    engine.unwatch(this)
  }

  private async begin(): Promise<void> {
    const { engine, partitions, streams, stream, signal, timeoutMs } = this.options
    const { partition, group, assign = 'sticky' } = this.asked
    if (this.closed !== null || !engine.watching(this)) throw refused(name, 'CLOSED', 'the client is closed')
    signal?.addEventListener('abort', this.onAbort)
    if (group === undefined) {
      const count = partition === undefined ? await partitions.ask(stream, { timeoutMs, signal }) : null
      await this.read(count === null ? [partition!] : Array.from({ length: count }, (_, i) => i))
      return
    }
    const { id, parts } = await streams.describe(stream)
    this.streamId = id
    const member = new GroupMember(engine, {
      ...{ group, assign, streamId: id, partitions: parts.length, timeoutMs, signal },
    })
    const { assigned } = await member.join()
    if (this.closed !== null) {
      await member.leave()
      return
    }
    this.member = member
    await this.read(assigned)
    this.beatSoon()
  }

  // --- Partitions -----------------------------------------------------------------------------------------------------

  private async read(partitions: readonly number[]): Promise<void> {
    const committed: Offsets = (await this.member?.committed()) ?? new Map()
    const fresh = partitions.filter(partition => !committed.has(partition))
    const starts = fresh.length > 0 ? await this.startsOf(fresh) : new Map<number, Start>()
    for (const partition of partitions) {
      const offset = committed.get(partition) ?? null
      const start = offset === null ? starts.get(partition) : ({ kind: 'offset', offset } as const)
      if (this.closed === null) this.open(partition, start ?? null, offset)
    }
    this.wake()
  }

  /** `start` null: there is nothing to read. */
  private open(partition: number, start: Start | null, committed: number | null): void {
    const { engine, partitions, stream, timeoutMs } = this.options
    if (start?.kind === 'offset') this.places[partition] = start.offset
    const reader = new PartitionReader({
      ...{
        engine,
        stream,
        partition,
        key: partitions.keyOf(stream, partition),
        start: start ?? { kind: 'earliest' },
        streamId: this.streamId,
        timeoutMs,
        committed,
      },
      from: committed === null && typeof this.asked.from === 'number' ? this.asked.from : 0,
      isFollowing: this.asked.follow === true,
      wake: () => this.wake(),
    })
    reader.isDone = start === null
    this.readers.set(partition, reader)
  }

  /** Where to begin; none: that partition has nothing to read. */
  private async startsOf(partitions: readonly number[]): Promise<Map<number, Start>> {
    const { from } = this.asked
    if (from === 'latest') return await this.endsOf(partitions)
    const isOfAll = typeof from === 'number' && this.asked.partition === undefined
    const parts = isOfAll ? (await this.options.streams.describe(this.options.stream)).parts : []
    return new Map(
      parts.length > 1
        ? this.commonStart(parts, from as number, partitions)
        : partitions.map(each => [each, startOf(from, each)]),
    )
  }

  /**
   * One offset for several partitions is where none of them need have a record: one that lost it to retention begins where it
   * does, one that has not come so far waits for it. An offset that none of them has is a mistake, and its node says so.
   */
  private commonStart(
    parts: readonly PartitionInfo[],
    from: number,
    partitions: readonly number[],
  ): [number, Start][] {
    const isShort = ({ end }: PartitionInfo) => end !== null && from > end
    const isNowhere = !this.asked.follow && parts.every(isShort)
    return partitions.flatMap((partition): [number, Start][] => {
      const part = parts[partition]
      const [first, end] = [part?.start ?? from, part?.end ?? from]
      if (from > end) this.skipped(partition, `nothing from ${from} on, its next record gets ${end}`)
      if (from < first) this.skipped(partition, `${from} to ${first - 1} are gone`)
      if (from > end && !this.asked.follow && !isNowhere) return []
      return [
        [partition, { kind: 'offset', offset: isNowhere ? from : Math.min(Math.max(from, first), end) }],
      ]
    })
  }

  /** The ends as they are now: a call that breaks off before anything came must not begin at a later one. */
  private async endsOf(all: readonly number[]): Promise<Map<number, Start>> {
    const { stream, streams, timeoutMs } = this.options
    const deadlineMs = performance.now() + timeoutMs
    const starts = new Map<number, Start>()
    for (;;) {
      const { id, parts } = await streams.describe(stream)
      // Ends of a stream that was recreated meanwhile are no positions in the old one.
      if (id !== this.streamId) starts.clear()
      this.streamId = id
      for (const { partition, end } of parts)
        if (end !== null && !starts.has(partition)) starts.set(partition, { kind: 'offset', offset: end })
      const missing = all.find(each => !starts.has(each))
      if (missing === undefined) return starts
      const found = parts.find(({ partition }) => partition === missing)
      const count = `${stream} has ${parts.length} partitions, there is no ${missing}`
      if (found === undefined) throw refused(name, 'NO_SUCH_PARTITION', count)
      if (performance.now() >= deadlineMs)
        throw refused(name, 'DEADLINE', `the end of ${stream}/${missing} is not known: ${found.error}`)
      await this.until(pollMs)
      await this.check()
    }
  }

  private skipped(partition: number, what: string): void {
    this.asked.onSkip?.(`partition ${partition}: ${what}`)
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
      this.wake()
    })
    this.last = next
    return next
  }

  /** Commits, and receives changes of the group. */
  private async beat(): Promise<void> {
    const { member } = this
    if (member === null || this.closed !== null || this.pending === 'out') return
    try {
      await this.commit(member)
      const answer = await member.beat()
      const isChanged =
        answer.generation !== member.generation || answer.assigned.some(each => !this.readers.has(each))
      if (answer.generation !== 0 && isChanged) this.pending = answer
    } catch (error) {
      if (isOut(error)) this.pending = 'out'
      // Reading goes on meanwhile; when it takes too long, the group removes this member.
      else if (!isTransient(error)) throw error
    }
    this.wake()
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

  private async carryOut(member: GroupMember, asked: Membership | 'out'): Promise<void> {
    // What was read since the last commit belongs to others then: they read it again.
    const now = asked === 'out' ? await member.join() : asked
    const going = [...this.readers.keys()].filter(each => asked === 'out' || !now.assigned.includes(each))
    // Under the old generation still: the new one is not this one's to commit for what goes.
    if (asked !== 'out' && going.length > 0) await this.commit(member)
    for (const partition of going) {
      this.readers.get(partition)!.close()
      this.readers.delete(partition)
      delete this.places[partition]
    }
    member.accept(now)
    await this.read(now.assigned.filter(partition => !this.readers.has(partition)))
    // Others may wait for what was given up.
    if (going.length > 0) void this.inTurn(() => this.beat())
  }

  private async commit(member: GroupMember): Promise<void> {
    const moved = [...this.readers.values()].filter(
      ({ read, committed }) => read !== null && read !== committed,
    )
    const offsets = new Map(moved.map(({ partition, read }) => [partition, read!]))
    await member.commit(offsets)
    for (const reader of moved) reader.committed = offsets.get(reader.partition)!
  }

  private async leave(member: GroupMember): Promise<void> {
    if (this.beating !== null) clearTimeout(this.beating)
    if (this.onReturn !== null)
      await new Promise<void>(resolve => {
        const timer = setTimeout(resolve, lastRecordMsMax)
        this.onReturn = () => {
          clearTimeout(timer)
          resolve()
        }
      })
    await this.last
    try {
      // A member that lost everything does not know what became of the last records.
      if (this.options.signal?.aborted !== true) await this.commit(member)
      await member.leave()
    } catch (error) {
      if (!isOut(error)) this.failure ??= error
    }
  }

  // --- Waiting ----------------------------------------------------------------------------------------------------------

  /** Rejects with CallError: it is aborted, or something has failed for good. */
  private async check(): Promise<void> {
    const { signal } = this.options
    if (signal?.aborted) throw aborted(name, signal)
    if (this.failure !== null) throw this.failure
    for (const reader of this.readers.values())
      if (reader.error !== null) await this.goOn(reader, reader.error)
  }

  /** Where retention has taken what a group was to read next. Else it rejects with the error. */
  private async goOn({ partition, position, committed }: PartitionReader, error: CallError): Promise<void> {
    if (this.member === null || error.code !== 'OFFSET_OUT_OF_RANGE' || position === null) throw error
    const { parts } = await this.options.streams.describe(this.options.stream)
    const first = parts[partition]?.start ?? 0
    if (position >= first) throw error
    this.skipped(partition, `${position} to ${first - 1} are gone`)
    this.open(partition, { kind: 'offset', offset: first }, committed)
  }

  /** Until something happens, or so long. */
  private until(ms: number): Promise<void> {
    return new Promise(resolve => {
      const timer = setTimeout(resolve, ms)
      this.wake = () => {
        clearTimeout(timer)
        resolve()
      }
    })
  }
}

function checked(asked: ConsumeOptions) {
  const isOffset = (value: unknown) => Number.isSafeInteger(value) && (value as number) >= 0
  const known = {
    from: any<NonNullable<ConsumeOptions['from']>>(),
    ...{ follow: flag, partition: integer(0), group: text, assign: oneOf('sticky', 'range') },
    ...{ onSkip: any<(text: string) => void>(), signal: any<AbortSignal>() },
  }
  const options = optionsOf(asked, known, name)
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
      `from: earliest, latest, an offset, a Date or a consumer's positions are accepted, not ${JSON.stringify(from)}`,
    )
  if (options.group !== undefined && options.partition !== undefined)
    throw new TypeError(`${name}: partition and group are given: the group says who reads which partition`)
  return options
}

function startOf(from: ConsumeOptions['from'], partition: number): Start {
  if (typeof from === 'number') return { kind: 'offset', offset: from }
  if (from instanceof Date) return { kind: 'time', ms: from.getTime() }
  const offset = typeof from === 'object' ? from[partition] : undefined
  return offset === undefined ? { kind: 'earliest' } : { kind: 'offset', offset }
}
