/**
 * A recorded workload: clients that read, write, compare and set, count, append, delete and let expire. Every call is
 * written down before it is sent and its answer after it came, so that a checker can judge the whole; `Ledger` keep what can
 * be told without one. Some calls are given up early, some writes sent to two nodes at once.
 *
 * Registers, counters and lists are left and begun anew after some use: what is unknown about them would pile up, and
 * the checker's work with it. Memory grows with the calls and is bounded by their number (`callsMax`, `onceMax`).
 */

import { shardOfSlot, slotOf } from '../../api/slot.ts'
import type { Random } from '../../lib/prng.ts'
import type { Value } from '../linearizability/operation.ts'
import type { Recorder } from '../linearizability/recorder.ts'
import { type Answer, Caller, type Store } from './calls.ts'
import { Watcher, WorkloadClient } from './clients.ts'
import { Ledger, type Series, type SeriesKind } from './ledger.ts'

export interface WorkloadOptions {
  readonly store: Store
  readonly recorder: Recorder
  readonly random: Random
  /** Milliseconds since an arbitrary start, and since 1970. */
  readonly now: () => number
  readonly wall: () => number
  readonly after: (ms: number) => Promise<void>
  readonly shardCount: number
  readonly clients: number
  /** Registers, counters and lists in use at a time, from 4. */
  readonly keys: number
  /** Operations that begin in a second, of all clients together, as long as answers come; null: the next when one has ended. */
  readonly rate: number | null
  /** After so many calls no more begin. */
  readonly callsMax: number
  /** A call is tried for so long, ms. */
  readonly tryMsMax: number
  /** Keys begin with it. */
  readonly prefix: string
}

/** Of the keys in use at a time. */
const shares: Readonly<Record<SeriesKind, number>> = { register: 0.5, counter: 0.25, list: 0.25 }
const seriesCallsMax = 150
/** Registers that the watchers use, where there are so many; watchers, no more than clients; their steps in a second. */
const hotRegistersMax = 3
const watchersMax = 9
const watcherRate = 15
/** After a call that brought nothing, of clients without a rate. */
const restMs = 20

export class Workload {
  readonly ledger: Ledger
  /** Longest time without an acknowledged write, ms: anywhere, and in the worst shard, if each is written to. */
  readonly gaps = { anywhereMs: 0, shardMs: 0, shard: 0 }
  private readonly options: WorkloadOptions
  private readonly ackMs: Float64Array
  private anywhereAckMs: number
  private readonly lastSeen = new Map<string, Value>()
  private readonly current: Record<SeriesKind, Series[]>
  /** Keys of `probe`. */
  private readonly probed = new Set<string>()
  /** How long the longest call took until its reply, ms. */
  longestCallMs = 0
  private calls = 0
  private isStopping = false
  private running: Promise<unknown> = Promise.resolve()

  constructor(options: WorkloadOptions) {
    this.options = options
    this.ledger = new Ledger(options.prefix)
    this.anywhereAckMs = options.now()
    this.ackMs = new Float64Array(options.shardCount).fill(this.anywhereAckMs)
    const several = (kind: SeriesKind) =>
      Array.from({ length: Math.floor(options.keys * shares[kind]) }, () => this.ledger.newSeries(kind))
    this.current = { register: several('register'), counter: several('counter'), list: several('list') }
  }

  start(): void {
    this.anywhereAckMs = this.options.now()
    this.ackMs.fill(this.anywhereAckMs)
    const clients = Array.from(
      { length: this.options.clients },
      (_, number) => new WorkloadClient(this, number),
    )
    const { rate } = this.options
    const length = Math.min(watchersMax, clients.length)
    const watchers = Array.from({ length }, (_, number) => new Watcher(this, number))
    this.running = Promise.all([
      ...clients.map(client => this.drive(client, rate === null ? null : rate / clients.length)),
      ...watchers.map(watcher => this.drive(watcher, watcherRate)),
    ])
  }

  /** No more calls begin; those under way are settled. Rejects with what no client should meet. */
  async stop(): Promise<void> {
    this.isStopping = true
    await this.running
    for (let shard = 0; shard < this.ackMs.length; shard++) this.noteGap(shard, this.options.now())
  }

  /** Settles when it has ended: by `stop`, by `callsMax`, or with what `stop` rejects with. */
  get ended(): Promise<unknown> {
    return this.running
  }

  get callsMade(): number {
    return this.calls
  }

  get isFull(): boolean {
    return this.calls >= this.options.callsMax
  }

  /** Every key that may be there. */
  *keys(): Generator<string> {
    yield* this.ledger.keys()
    yield* this.probed
  }

  /** When each shard last acknowledged a write, by `now`. */
  get acknowledgedMs(): Readonly<Float64Array> {
    return this.ackMs
  }

  series(kind: SeriesKind): Series {
    const { random } = this.options
    const its = this.current[kind]
    // Some are hot: a stale read can only be seen of what has just been changed.
    const place = Math.floor(its.length * random.next() ** 2)
    const series = its[place]!
    series.calls += 1
    if (series.calls >= seriesCallsMax) its[place] = this.ledger.newSeries(kind)
    return series
  }

  /** One of those that change most. */
  hot(): Series {
    const { register } = this.current
    const series = register[this.options.random.below(Math.min(hotRegistersMax, register.length))]!
    series.calls += 1
    return series
  }

  seen(key: string, value?: Value): Value {
    if (value !== undefined) this.lastSeen.set(key, value)
    return this.lastSeen.get(key) ?? null
  }

  acknowledged(key: string): void {
    const shard = shardOf(key, this.options.shardCount)
    const nowMs = this.options.now()
    this.noteGap(shard, nowMs)
    this.ackMs[shard] = nowMs
    this.anywhereAckMs = nowMs
  }

  /** One write to a key of a shard, beside the history. */
  async probe(shard: number): Promise<void> {
    const { shardCount, prefix } = this.options
    for (let number = 0; ; number++) {
      const key = `${prefix}probe:${number}`
      if (shardOf(key, shardCount) !== shard) continue
      this.probed.add(key)
      const answer = await this.caller().write('SET', key, [String(number)], { totalMs: 0 })
      if (answer.kind === 'reply') this.acknowledged(key)
      return
    }
  }

  /** `pick`: where its calls go, when not to any node. */
  caller(pick: () => string = () => this.options.store.pick()): Caller {
    const { store } = this.options
    const run: Store['run'] = (address, request, timeoutMs) => store.run(address, request, timeoutMs)
    return new Caller({
      ...this.options,
      store: { pick, run, addresses: () => store.addresses() },
      onFailure: code => this.ledger.trouble(code),
    })
  }

  get settings(): WorkloadOptions {
    return this.options
  }

  private noteGap(shard: number, nowMs: number): void {
    const { gaps } = this
    gaps.anywhereMs = Math.max(gaps.anywhereMs, nowMs - this.anywhereAckMs)
    const gap = nowMs - this.ackMs[shard]!
    if (gap <= gaps.shardMs) return
    gaps.shardMs = gap
    gaps.shard = shard
  }

  /** `rate`: steps that begin in a second. */
  private async drive(client: { step(): Promise<Answer> }, rate: number | null): Promise<void> {
    const { random, after, now } = this.options
    while (!this.isStopping && !this.isFull) {
      this.calls += 1
      const begunMs = now()
      const answer = await client.step()
      if (answer.kind === 'reply') this.longestCallMs = Math.max(this.longestCallMs, now() - begunMs)
      if (rate === null) {
        if (answer.kind !== 'reply') await after(restMs)
        continue
      }
      // Poisson arrivals, less what the call took.
      const leftMs = (-Math.log(1 - random.next()) * 1000) / rate - (now() - begunMs)
      if (leftMs > 0) await after(leftMs)
    }
  }
}

const shardOf = (key: string, shardCount: number): number => shardOfSlot(slotOf(Buffer.from(key)), shardCount)
