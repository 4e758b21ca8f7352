/**
 * Batches and sends records. Each partition has one batch in flight, and records that arrive meanwhile form the next
 * one. Batching therefore adds no delay, and a retried batch cannot be appended after later records.
 *
 * produce → units by partition → [ batch of whole units ] → one entry in the partition's shard → positions
 *
 * A unit is the records of one call for one partition, and is appended atomically. A rejected batch is sent again unit
 * by unit, so that the invalid records of one call do not fail another call.
 */
import type { Partitioning } from '../../base/api/streams/partitioner.ts'
import {
  LogClient,
  type ProduceRequest,
  type ProduceResponse,
  type Record as ProtoRecord,
} from '../../base/gen/log/v1/log.ts'
import { groupBy } from '../../base/lib/lists.ts'
import { Aborts } from '../core/aborts.ts'
import { type AttemptResult, aborted, carriedBy, destroyedError, givenUp, lateFailure } from '../core/call.ts'
import { CallError } from '../core/call-error.ts'
import type { Engine } from '../core/engine.ts'
import type { ActiveCall } from '../core/engine-options.ts'
import { type Failure, isOfSession } from '../core/failure.ts'
import { type Deadline, deliver, type Outcome } from '../core/pending-call.ts'
import { type Failures, recordFailure } from '../core/retry.ts'
import type { Partitions } from './partitions.ts'
import { bytesOf } from './record.ts'

const name = 'PRODUCE'

/**
 * The limits of a batch with several units. A larger unit is sent alone, and the node decides whether it is too large.
 */
const produceRequestLimits = { recordsMax: 2_000, bytesMax: 512 * 1024 } as const

/** The position of an appended record. */
export interface Produced {
  readonly partition: number
  readonly offset: number
}

export interface ProduceInput extends Deadline {
  readonly stream: string
  readonly records: readonly ProtoRecord[]
  /** null selects the partition by key, or any partition for a record without a key. */
  readonly partition: number | null
}

export class Producer {
  private readonly engine: Engine
  private readonly partitions: Partitions
  private readonly aborts = new Aborts()
  private readonly streams = new Map<string, StreamProducer>()
  /** The partition for a stream's first record without a key. It rotates, so that sequential calls are spread too. */
  private turn = Math.floor(Math.random() * 1024)

  constructor(engine: Engine, partitions: Partitions) {
    this.engine = engine
    this.partitions = partitions
  }

  /** Returns the position of each record. Rejects with CallError. */
  produce(options: ProduceInput): Promise<readonly Produced[]> {
    return new Promise((resolve, reject) => {
      const bytes = options.records.reduce((sum, record) => sum + bytesOf(record), 0)
      const call = new ProduceCall(options, resolve, reject)
      const rejection = this.engine.enter(call, { name, bytes, signal: options.signal })
      if (rejection !== null) {
        reject(rejection)
        return
      }
      call.onSettled = () => this.engine.leave(call, bytes)
      if (options.records.length === 0) {
        call.finish()
        return
      }
      call.watch(this.aborts)
      this.stream(options.stream).add(call)
    })
  }

  private stream(stream: string): StreamProducer {
    let found = this.streams.get(stream)
    if (found === undefined) {
      const onIdle = () => void this.streams.delete(stream)
      found = new StreamProducer(stream, this.engine, this.partitions, this.turn++, onIdle)
      this.streams.set(stream, found)
    }
    return found
  }
}

/** The pending records of one stream. It is discarded when it has none. */
class StreamProducer {
  readonly name: string
  readonly engine: Engine
  readonly partitions: Partitions
  private readonly onIdle: () => void
  /** Calls that wait until the number of partitions is known. */
  private waiting: ProduceCall[] = []
  private readonly lines = new Map<number, PartitionLine>()
  /** The partition for records without a key. */
  private turn: number

  constructor(name: string, engine: Engine, partitions: Partitions, turn: number, onIdle: () => void) {
    this.name = name
    this.engine = engine
    this.partitions = partitions
    this.onIdle = onIdle
    this.turn = turn
  }

  add(call: ProduceCall): void {
    const { partition } = call.options
    const partitioning = partition === null ? this.partitions.cached(this.name) : null
    if (this.waiting.length === 0 && (partition !== null || partitioning !== null)) {
      this.assignPartitions(call, partitioning)
      return
    }
    this.waiting.push(call)
    if (this.waiting.length === 1) void this.loadPartitions()
  }

  private async loadPartitions(): Promise<void> {
    // The lookup uses the first call's timeout. Calls that arrive during it cause another lookup.
    const [{ options }] = this.waiting as [ProduceCall]
    const earlierCalls = this.waiting.length
    let partitioning: Partitioning | null = null
    let failure: unknown = null
    try {
      partitioning = await this.partitions.lookUp(this.name, { ...options, isContinuation: true })
    } catch (error) {
      failure = error
    }
    const calls = this.waiting
    this.waiting = []
    for (const [i, call] of calls.entries()) {
      if (partitioning !== null || call.options.partition !== null) this.assignPartitions(call, partitioning)
      else if (i < earlierCalls || (failure as CallError).code === 'NO_SUCH_STREAM')
        call.fail(failure as CallError)
      else this.add(call)
    }
    this.forgetIdle()
  }

  /** `partitioning` may be null if the call names its partition. */
  private assignPartitions(call: ProduceCall, partitioning: Partitioning | null): void {
    if (call.isSettled) return
    const { records, partition } = call.options
    if (partition !== null || partitioning === null || partitioning.partitions === 1) {
      this.line(partition ?? 0).add(call.unit(records.map((_, i) => i)))
      return
    }
    const keyless = records.some(({ key }) => key === undefined) ? this.nextTurn(partitioning.partitions) : 0
    const byPartition = groupBy(records.keys(), i => {
      const { key } = records[i]!
      return key === undefined ? keyless : this.partitions.ofKey(key, partitioning)
    })
    const units = [...byPartition].map(([index, indexes]) => [index, call.unit(indexes)] as const)
    for (const [index, unit] of units) this.line(index).add(unit)
  }

  /** A waiting batch is filled before another one is started. */
  private nextTurn(count: number): number {
    if (this.lines.get(this.turn % count)?.hasWaiting !== true) this.turn++
    return this.turn % count
  }

  private line(partition: number): PartitionLine {
    let line = this.lines.get(partition)
    if (line === undefined) {
      const onIdle = () => {
        this.lines.delete(partition)
        this.forgetIdle()
      }
      line = new PartitionLine(this, partition, onIdle)
      this.lines.set(partition, line)
    }
    return line
  }

  private forgetIdle(): void {
    if (this.lines.size === 0 && this.waiting.length === 0) this.onIdle()
  }
}

/** Sends the records of one partition, one batch at a time. */
class PartitionLine {
  private readonly stream: StreamProducer
  private readonly partition: number
  private readonly onIdle: () => void
  private units: Unit[] = []
  private isRunning = false

  constructor(stream: StreamProducer, partition: number, onIdle: () => void) {
    this.stream = stream
    this.partition = partition
    this.onIdle = onIdle
  }

  get hasWaiting(): boolean {
    return this.units.length > 0
  }

  add(unit: Unit): void {
    this.units.push(unit)
    if (this.isRunning) return
    this.isRunning = true
    // Records from the same turn of the event loop share a batch.
    queueMicrotask(() => void this.run())
  }

  private async run(): Promise<void> {
    for (let batch = this.next(); batch.length > 0; batch = this.next()) {
      const outcome = await this.send(batch)
      if (outcome.ok) this.onResponse(batch, outcome.response)
      else if (batch.length > 1 && isDefiniteFailure(outcome.tried))
        for (const unit of batch) await this.alone(unit)
      else this.failed(batch, outcome.tried)
    }
    this.isRunning = false
    this.onIdle()
  }

  private async alone(unit: Unit): Promise<void> {
    if (unit.call.isSettled) return
    const outcome = await this.send([unit])
    if (outcome.ok) this.onResponse([unit], outcome.response)
    else this.failed([unit], outcome.tried)
  }

  /** Takes as many units as fit, and at least one. Calls that have already failed are skipped. */
  private next(): Unit[] {
    const batch: Unit[] = []
    let records = 0
    let bytes = 0
    let taken = 0
    for (const unit of this.units) {
      if (!unit.call.isSettled) {
        records += unit.records.length
        bytes += unit.bytes
        if (
          batch.length > 0 &&
          (records > produceRequestLimits.recordsMax || bytes > produceRequestLimits.bytesMax)
        )
          break
        batch.push(unit)
      }
      taken++
    }
    this.units.splice(0, taken)
    return batch
  }

  /** Sends one entry, and retries until every call that waits for it has ended. */
  private async send(batch: readonly Unit[]): Promise<Outcome<ProduceResponse>> {
    const end = new AbortController()
    let left = batch.length
    const onGivenUp = () => {
      if (--left === 0) end.abort()
    }
    for (const { call } of batch) {
      call.start()
      call.onAbandoned.push(onGivenUp)
    }
    try {
      const outcome = await this.attempt(batch, end.signal, false)
      // The batch was rejected only because of its session, so nothing was appended. A separate session may have
      // capacity.
      const goesOn =
        !outcome.ok && outcome.tried.undecided === null && isOfSession(outcome.tried.last ?? { code: '' })
      return goesOn ? await this.attempt(batch, end.signal, true) : outcome
    } finally {
      for (const { call } of batch) call.onAbandoned.splice(call.onAbandoned.indexOf(onGivenUp), 1)
    }
  }

  private async attempt(
    batch: readonly Unit[],
    signal: AbortSignal,
    isOwn: boolean,
  ): Promise<Outcome<ProduceResponse>> {
    const { stream, partition } = this
    const { engine, partitions } = stream
    const number = await engine.sequence(signal, isOwn)
    if (number === null) return { ok: false, tried: untried }
    const records = batch.length === 1 ? batch[0]!.records : batch.flatMap(unit => unit.records)
    try {
      return await deliver(engine, {
        name,
        key: partitions.keyOf(stream.name, partition),
        access: 'write',
        isRepeatable: true,
        signal,
        deadlineMs: Math.max(...batch.map(({ call }) => call.deadlineMs)),
        send: async (link, timeoutMs) => {
          for (const { call } of batch) call.attempts++
          const request: ProduceRequest = {
            record: undefined,
            stream: stream.name,
            partition,
            acks: 0,
            records,
            ...carriedBy(number),
          }
          const attempt = await link.call(LogClient, log => log.produce, request, timeoutMs, signal)
          if (!attempt.ok) for (const { call } of batch) recordFailure(call, 'write', attempt.failure)
          return attempt
        },
      })
    } finally {
      number.settle()
    }
  }

  private onResponse(batch: readonly Unit[], { partition, offset }: ProduceResponse): void {
    let next = Number(offset)
    for (const unit of batch) {
      unit.call.appended(unit, partition, next)
      next += unit.records.length
    }
  }

  private failed(batch: readonly Unit[], tried: AttemptResult): void {
    const code = tried.last?.code
    if (code === 'NO_SUCH_STREAM' || code === 'NO_SUCH_PARTITION')
      this.stream.partitions.forget(this.stream.name)
    for (const { call } of batch) call.unitFailed(givenUp(tried))
  }
}

const untried: AttemptResult = { command: name, startedMs: 0, attempts: 0, last: null, undecided: null }

/** True if it is certain that nothing was appended. */
function isDefiniteFailure({ last, undecided }: AttemptResult): boolean {
  return last !== null && last.retry === 'never' && (undecided === null || last.isFromStateMachine)
}

/** The records of one call for one partition. */
interface Unit {
  readonly call: ProduceCall
  readonly records: ProtoRecord[]
  /** The indexes of the records in the call. */
  readonly indexes: readonly number[]
  readonly bytes: number
}

class ProduceCall implements ActiveCall, Failures {
  readonly options: ProduceInput
  deadlineMs = 0
  isSettled = false
  /** The number of units sent, including retries. */
  attempts = 0
  /** Kept for a timeout during a retry, which must still report the cause. */
  last: Failure | null = null
  undecided: Failure | null = null
  onSettled: () => void = () => {}
  /** Called if the call settles before its units do. */
  readonly onAbandoned: (() => void)[] = []
  private startedMs = 0
  private readonly resolve: (results: readonly Produced[]) => void
  private readonly reject: (error: CallError) => void
  private readonly results: Produced[]
  private unitsLeft = 0
  private unitsDone = 0
  private firstError: CallError | null = null
  private timer: NodeJS.Timeout | null = null
  private unlisten: (() => void) | null = null

  constructor(
    options: ProduceInput,
    resolve: (results: readonly Produced[]) => void,
    reject: (error: CallError) => void,
  ) {
    this.options = options
    this.resolve = resolve
    this.reject = reject
    this.results = new Array(options.records.length)
  }

  /** The timeout starts when the first unit is sent. */
  start(): void {
    if (this.timer !== null) return
    const { timeoutMs } = this.options
    this.startedMs = performance.now()
    this.deadlineMs = this.startedMs + timeoutMs
    this.timer = setTimeout(() => this.late(), timeoutMs)
  }

  watch(aborts: Aborts): void {
    const { signal } = this.options
    if (signal !== null)
      this.unlisten = aborts.listen(signal, () => this.fail(aborted(name, signal, this.ending)))
  }

  unit(indexes: readonly number[]): Unit {
    this.unitsLeft++
    const records = indexes.map(i => this.options.records[i]!)
    return { call: this, records, indexes, bytes: records.reduce((sum, each) => sum + bytesOf(each), 0) }
  }

  appended({ indexes }: Unit, partition: number, offset: number): void {
    for (const [i, index] of indexes.entries()) this.results[index] = { partition, offset: offset + i }
    this.unitsDone++
    this.unitSettled()
  }

  unitFailed(error: CallError): void {
    this.firstError ??= error
    this.unitSettled()
  }

  fail(error: CallError): void {
    if (this.isSettled) return
    this.end()
    for (const each of [...this.onAbandoned]) each()
    this.reject(error)
  }

  finish(): void {
    if (this.isSettled) return
    this.end()
    this.resolve(this.results)
  }

  destroy(): void {
    this.fail(destroyedError({ command: name, ...this.ending }))
  }

  private unitSettled(): void {
    if (--this.unitsLeft > 0) return
    const { firstError: error, unitsDone } = this
    if (error === null) this.finish()
    else if (unitsDone === 0 || error.outcome !== 'refused') this.fail(error)
    else {
      const { code, attempts } = error
      const message = `${error.message}; its records for ${unitsDone} other partitions were appended`
      this.fail(new CallError({ code, message, outcome: 'unknown', command: name, attempts, cause: error }))
    }
  }

  private late(): void {
    const { startedMs, attempts } = this
    if (attempts > 0)
      recordFailure(this, 'write', { ...lateFailure('no node responded'), outcome: 'unknown' })
    this.fail(givenUp({ command: name, startedMs, attempts, last: this.last, undecided: this.undecided }))
  }

  private get ending() {
    return {
      ...({ access: 'write', undecided: null, isSent: this.attempts > 0, attempts: this.attempts } as const),
    }
  }

  private end(): void {
    this.isSettled = true
    if (this.timer !== null) clearTimeout(this.timer)
    this.unlisten?.()
    this.onSettled()
  }
}
