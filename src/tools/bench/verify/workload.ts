/**
 * A recorded workload, whose clients read, write, compare-and-set, increment, append, delete and expire keys. Every
 * call is recorded before it is sent and every result after it arrives, so that a checker can verify the history.
 * `Ledger` tracks what can be verified without one. Some calls are abandoned early, and some writes are sent to two
 * nodes at once.
 *
 * Registers, counters and lists are replaced with new keys after some use. Otherwise, unknown outcomes would accumulate
 * and slow down the checker. Memory grows with the number of calls, which `callsMax` and `onceMax` bound.
 */

import { shardOfSlot, slotOf } from '../../../base/api/slot.ts'
import type { Value } from '../linearizability/operation.ts'
import { Caller, type CallOutcome, type Store } from './calls.ts'
import { Watcher, WorkloadClient } from './clients.ts'
import { Ledger, type Series, type SeriesKind } from './ledger.ts'
import type { WorkloadOptions } from './ports.ts'

/** The fraction of active keys of each kind. */
const shares: Readonly<Record<SeriesKind, number>> = { register: 0.5, counter: 0.25, list: 0.25 }
const seriesCallsMax = 150
/**
 * Limits on the hot registers and the watchers (who never outnumber the clients), and each watcher's steps per second.
 */
const hotRegistersMax = 3
const watchersMax = 9
const watcherRate = 15
/** Pause after a failed call in a closed loop. */
const restMs = 20

export class Workload {
  readonly ledger: Ledger
  /**
   * The longest time without an acknowledged write, overall and in the worst shard. The latter assumes writes to every
   * shard.
   */
  readonly gaps = { anywhereMs: 0, shardMs: 0, shard: 0 }
  private readonly options: WorkloadOptions
  private readonly ackMs: Float64Array
  private anywhereAckMs: number
  private readonly lastSeen = new Map<string, Value>()
  private readonly current: Record<SeriesKind, Series[]>
  /** The keys that `probe` has written. */
  private readonly probed = new Set<string>()
  /** The latency of the slowest successful call. */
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

  /** Stops starting calls and waits for those in flight. Rejects if a client hit an unexpected error. */
  async stop(): Promise<void> {
    this.isStopping = true
    await this.running
    for (let shard = 0; shard < this.ackMs.length; shard++) this.noteGap(shard, this.options.now())
  }

  /** Resolves when the workload ends through `stop` or `callsMax`. Rejects with the same error as `stop`. */
  get ended(): Promise<unknown> {
    return this.running
  }

  get callCount(): number {
    return this.calls
  }

  get isFull(): boolean {
    return this.calls >= this.options.callsMax
  }

  /** Yields every key that may exist. */
  *keys(): Generator<string> {
    yield* this.ledger.keys()
    yield* this.probed
  }

  /** The time of each shard's last acknowledged write, on the `now` clock. */
  get acknowledgedMs(): Readonly<Float64Array> {
    return this.ackMs
  }

  series(kind: SeriesKind): Series {
    const { random } = this.options
    const its = this.current[kind]
    // Skew the choice to make some keys hot, because a stale read is detectable only on a recently changed key.
    const index = Math.floor(its.length * random.next() ** 2)
    const series = its[index]!
    series.calls += 1
    if (series.calls >= seriesCallsMax) its[index] = this.ledger.newSeries(kind)
    return series
  }

  /** Returns one of the most frequently written registers. */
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

  /** Writes one key in the given shard, without recording it in the history. */
  async probe(shard: number): Promise<void> {
    const { shardCount, prefix } = this.options
    for (let number = 0; ; number++) {
      const key = `${prefix}probe:${number}`
      if (shardOf(key, shardCount) !== shard) continue
      this.probed.add(key)
      const result = await this.caller().write('SET', key, [String(number)], { totalMs: 0 })
      if (result.kind === 'reply') this.acknowledged(key)
      return
    }
  }

  /** `pick` selects the node for each call. The default is a random node. */
  caller(pick: () => string = () => this.options.store.pick()): Caller {
    const { store } = this.options
    const run: Store['run'] = (address, request, timeoutMs) => store.run(address, request, timeoutMs)
    return new Caller({
      ...this.options,
      store: { pick, run, addresses: () => store.addresses() },
      onFailure: code => this.ledger.recordFailure(code),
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

  /** `rate` is the number of steps started per second. */
  private async drive(client: { step(): Promise<CallOutcome> }, rate: number | null): Promise<void> {
    const { random, after, now } = this.options
    while (!this.isStopping && !this.isFull) {
      this.calls += 1
      const startedMs = now()
      const result = await client.step()
      if (result.kind === 'reply') this.longestCallMs = Math.max(this.longestCallMs, now() - startedMs)
      if (rate === null) {
        if (result.kind !== 'reply') await after(restMs)
        continue
      }
      // Poisson arrivals, minus the duration of the call.
      const leftMs = (-Math.log(1 - random.next()) * 1000) / rate - (now() - startedMs)
      if (leftMs > 0) await after(leftMs)
    }
  }
}

const shardOf = (key: string, shardCount: number): number => shardOfSlot(slotOf(Buffer.from(key)), shardCount)
