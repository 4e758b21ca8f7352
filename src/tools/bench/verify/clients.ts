/** The clients of a recorded workload. */

import type { Caller, CallOutcome, Deadline } from './calls.ts'
import type { Kind, Once, Series, SeriesKind } from './ledger.ts'
import type { WorkloadState } from './ports.ts'
import { digestOf, largeBytes, noteFailure, outcomeOf, recordedRead, shortOf, textOf } from './responses.ts'

const weights: Readonly<Record<Kind, number>> = {
  get: 34,
  set: 12,
  cas: 8,
  del: 4,
  incr: 12,
  append: 9,
  put: 12,
  remove: 5,
  expire: 4,
}
const deck = (Object.keys(weights) as Kind[]).flatMap(kind =>
  Array.from({ length: weights[kind] }, () => kind),
)
/**
 * Limit on write-once keys, because all are read back through every node at the end. Past it, clients write registers
 * instead.
 */
const onceMax = 10_000
/** Number of watchers that write. The others read, with a timeout of `watchMs`. */
const writersAtOnce = 3
const watchMs = 6_000
/** The fractions of calls that are sent to two nodes at once, and that are abandoned after `hurriedMs`. */
const doubledShare = 0.03
const hurriedShare = 0.03
const hurriedMs = 300
/** The fraction of write-once values that are large. */
const largeShare = 0.05
const expiryMs = { min: 3_000, max: 8_000 } as const
/** Tolerance for a log clock that runs ahead or a key that expires late. */
const expiryMarginMs = 2_000

/**
 * Either writes hot registers through any node or reads them through one fixed node. A leader that was partitioned or
 * frozen without noticing is thus queried for values that other clients have just changed.
 */
export class Watcher {
  private readonly workload: WorkloadState
  private readonly name: string
  private readonly number: number
  private readonly caller: Caller
  private count = 0

  constructor(workload: WorkloadState, number: number) {
    this.workload = workload
    this.number = number
    this.name = `w${number}`
    const { store } = workload.settings
    const readsFrom = () => {
      const addresses = store.addresses()
      return addresses[(number - writersAtOnce) % addresses.length] ?? store.pick()
    }
    this.caller = workload.caller(number < writersAtOnce ? () => store.pick() : readsFrom)
  }

  async step(): Promise<CallOutcome> {
    const { workload, name, caller } = this
    const { recorder, tryMsMax } = workload.settings
    const series = workload.hot()
    const isWriter = this.number < writersAtOnce
    if (!isWriter) {
      const deadline = { totalMs: 0, attemptMs: watchMs }
      const { result } = await recordedRead(recorder, name, series.key, 'register', caller, deadline)
      workload.ledger.count('get', outcomeOf(result))
      return result
    }
    this.count += 1
    const value = `${name}.${this.count}`
    const call = recorder.invoke(name, 'set', series.key, [value])
    const result = await caller.write('SET', series.key, [value], { totalMs: tryMsMax })
    workload.ledger.count('set', outcomeOf(result))
    if (result.kind === 'reply') {
      call.ok()
      workload.acknowledged(series.key)
    } else noteFailure(call, result)
    return result
  }
}

/** A client that makes one call at a time. */
export class WorkloadClient {
  private readonly workload: WorkloadState
  private readonly name: string
  private readonly caller: Caller
  private callCount = 0
  /** This client's write-once keys, which it later reads, deletes or finds expired. */
  private readonly own: Once[] = []

  constructor(workload: WorkloadState, number: number) {
    this.workload = workload
    this.name = `c${number}`
    this.caller = workload.caller()
  }

  async step(): Promise<CallOutcome> {
    const { random } = this.workload.settings
    const drawn = deck[random.below(deck.length)]!
    const isOnce = drawn === 'put' || drawn === 'expire'
    const kind = isOnce && this.workload.ledger.once.length >= onceMax ? 'set' : drawn
    const retriedBefore = this.caller.retried
    const result = await this.run(kind)
    const { ledger } = this.workload
    ledger.count(kind, outcomeOf(result))
    ledger.retried += this.caller.retried - retriedBefore
    if (result.kind === 'refused' && !isExpectedRejection(result.code))
      ledger.fault(`${kind} by ${this.name} was rejected: ${result.text}`)
    return result
  }

  private run(kind: Kind): Promise<CallOutcome> {
    switch (kind) {
      case 'get':
        return this.read()
      case 'set':
        return this.change('register', 'set', series => ['SET', [this.newValue()], series])
      case 'cas':
        return this.change('register', 'cas', series => {
          const expected = this.workload.seen(series.key)
          return ['SET', expected === null ? [this.newValue()] : [this.newValue(), 'IFEQ', expected], series]
        })
      case 'del':
        return this.change('register', 'del', series => ['DEL', [], series])
      case 'incr':
        return this.change('counter', 'incr', series => ['INCR', [], series])
      case 'append':
        return this.change('list', 'append', series => ['RPUSH', [this.newValue()], series])
      case 'put':
        return this.put(null)
      case 'expire': {
        const { random } = this.workload.settings
        return this.put(expiryMs.min + random.below(expiryMs.max - expiryMs.min))
      }
      case 'remove':
        return this.remove()
    }
  }

  /** Writes to one of the series. */
  private async change(
    kind: SeriesKind,
    f: 'set' | 'cas' | 'del' | 'incr' | 'append',
    create: (series: Series) => readonly [command: string, args: readonly string[], series: Series],
  ): Promise<CallOutcome> {
    const { recorder } = this.workload.settings
    const [command, args, series] = create(this.workload.series(kind))
    const { key } = series
    const isCas = f === 'cas' && args.length > 1
    const recorded = isCas ? [args[2]!, args[0]!] : f === 'append' ? [`${args[0]},`] : args
    if (f === 'append') series.sent.add(args[0]!)
    const call = recorder.invoke(this.name, f === 'cas' && !isCas ? 'set' : f, key, recorded)
    const result = await this.caller.write(command, key, args, this.deadline())
    if (result.kind !== 'reply') {
      if (result.kind === 'unknown') series.unknown += 1
      noteFailure(call, result)
      return result
    }
    this.workload.acknowledged(key)
    series.acknowledged += 1
    const { response } = result.response
    const amount = response?.$case === 'count' ? response.value.toString() : null
    if (isCas) call.ok(String(response?.$case === 'success' && response.value))
    else if (f === 'incr' || f === 'del') call.ok(amount ?? `no count: ${response?.$case}`)
    else call.ok()
    if (f === 'append') series.elements.add(args[0]!)
    if (f === 'incr' && amount !== null) {
      if (series.elements.has(amount))
        this.workload.ledger.recordViolation(`two increments of ${key} both returned ${amount}`, 'lost')
      series.elements.add(amount)
    }
    if (f === 'set' || f === 'cas') this.workload.seen(key, args[0])
    return result
  }

  /** Reads a series or one of this client's write-once keys. */
  private async read(): Promise<CallOutcome> {
    const { random } = this.workload.settings
    const draw = random.next()
    if (draw < 0.3 && this.own.length > 0)
      return await this.readOnce(this.own[random.below(this.own.length)]!)
    const kind = draw < 0.75 ? 'register' : draw < 0.88 ? 'counter' : 'list'
    const { key } = this.workload.series(kind)
    const { recorder } = this.workload.settings
    const { result, value } = await recordedRead(recorder, this.name, key, kind, this.caller, this.deadline())
    if (kind === 'register' && value !== undefined) this.workload.seen(key, value)
    return result
  }

  private async readOnce(once: Once): Promise<CallOutcome> {
    const { recorder, now } = this.workload.settings
    const startedMs = now()
    const result =
      once.expiry === null
        ? (await recordedRead(recorder, this.name, once.key, 'register', this.caller, this.deadline())).result
        : await this.caller.read('GET', once.key, [], this.deadline())
    if (result.kind !== 'reply') return result
    const exists = result.response.response !== undefined
    const text = shortOf(textOf(result.response))
    this.workload.ledger.checkOnce(once, text, startedMs, now(), expiryMarginMs, this.name)
    // Keep reading some of the absent keys, to check that they do not come back.
    if (!exists && this.own.length > 40) this.own.splice(this.own.indexOf(once), 1)
    return result
  }

  /** Writes a write-once key. It never expires if `ttlMs` is null. */
  private async put(ttlMs: number | null): Promise<CallOutcome> {
    const { recorder, random, now } = this.workload.settings
    const { ledger } = this.workload
    const key = ledger.newKey(ttlMs === null ? 'put' : 'expire')
    const small = this.newValue()
    const value = random.next() < largeShare ? small.padEnd(largeBytes, '.') : small
    const sentMs = now()
    const once: Once = { key, value: digestOf(value), written: 'unknown', removed: null, expiry: null }
    ledger.once.push(once)
    // The checker's model has no notion of time, so expiring keys stay out of the history.
    const call = ttlMs === null ? recorder.invoke(this.name, 'set', key, [digestOf(value)]) : null
    const expiry = ttlMs === null ? [] : ['PX', String(ttlMs)]
    if (ttlMs !== null) once.expiry = { earliestMs: sentMs + ttlMs, latestMs: Number.POSITIVE_INFINITY }
    const result = await this.caller.write('SET', key, [value, ...expiry], this.deadline())
    once.written = outcomeOf(result)
    if (result.kind === 'reply') {
      call?.ok()
      this.workload.acknowledged(key)
      if (ttlMs !== null) once.expiry = { earliestMs: sentMs + ttlMs, latestMs: now() + ttlMs }
      if (this.own.length < 200) this.own.push(once)
    } else noteFailure(call, result)
    return result
  }

  /** Permanently deletes one of this client's write-once keys. */
  private async remove(): Promise<CallOutcome> {
    const { recorder, random } = this.workload.settings
    const candidates = this.own.filter(each => each.removed === null && each.expiry === null)
    const once = candidates[random.below(Math.max(1, candidates.length))]
    if (once === undefined) return await this.read()
    const call = recorder.invoke(this.name, 'del', once.key)
    once.removed = 'unknown'
    const result = await this.caller.write('DEL', once.key, [], this.deadline())
    once.removed = result.kind === 'refused' ? null : outcomeOf(result)
    if (result.kind === 'reply') {
      const { response } = result.response
      call.ok(response?.$case === 'count' ? response.value.toString() : `no count: ${response?.$case}`)
      this.workload.acknowledged(once.key)
    } else noteFailure(call, result)
    return result
  }

  private newValue(): string {
    this.callCount += 1
    return `${this.name}.${this.callCount}`
  }

  private deadline(): Deadline {
    const { random, tryMsMax } = this.workload.settings
    if (random.next() < hurriedShare) return { totalMs: 0, attemptMs: hurriedMs }
    return { totalMs: tryMsMax, isDoubled: random.next() < doubledShare }
  }
}

/** Whether a fault can cause this error. The listed codes mean that a valid request was treated as invalid. */
function isExpectedRejection(code: string): boolean {
  return ![
    'SESSION_STALE',
    'WRONG_TYPE',
    'NOT_INTEGER',
    'OVERFLOW',
    'SYNTAX',
    'CROSS_SHARD',
    'UNKNOWN_COMMAND',
  ].includes(code)
}
