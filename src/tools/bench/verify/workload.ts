/**
 * A recorded workload, whose clients read, write, compare-and-set, increment, append, delete and expire keys. Every
 * call is recorded before it is sent and every result after it arrives, so that a checker can verify the history.
 * `Ledger` tracks what can be verified without one. Some calls are abandoned early, and some writes are sent to two
 * nodes at once.
 *
 * Registers, counters and lists are replaced with new keys after some use. Otherwise, unknown outcomes would accumulate
 * and slow down the checker. Memory grows with the number of calls, which `callsMax` and `onceMax` bound.
 */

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
  readonly settings: WorkloadOptions
  /** The longest time without an acknowledged write, and the time of the last one. */
  longestGapMs = 0
  private ackMs = 0
  private readonly lastSeen = new Map<string, Value>()
  private readonly current: Record<SeriesKind, Series[]>
  /** The latency of the slowest successful call. */
  longestCallMs = 0
  callCount = 0
  private isStopping = false
  private running: Promise<unknown> = Promise.resolve()

  constructor(options: WorkloadOptions) {
    this.settings = options
    this.ledger = new Ledger(options.prefix)
    const several = (kind: SeriesKind) =>
      Array.from({ length: Math.floor(options.keys * shares[kind]) }, () => this.ledger.newSeries(kind))
    this.current = { register: several('register'), counter: several('counter'), list: several('list') }
  }

  start(): void {
    this.ackMs = this.settings.now()
    const clients = Array.from(
      { length: this.settings.clients },
      (_, number) => new WorkloadClient(this, number),
    )
    const { rate } = this.settings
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
    this.noteGap()
  }

  /** Resolves when the workload ends through `stop` or `callsMax`. Rejects with the same error as `stop`. */
  get ended(): Promise<unknown> {
    return this.running
  }

  get isFull(): boolean {
    return this.callCount >= this.settings.callsMax
  }

  series(kind: SeriesKind): Series {
    const { random } = this.settings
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
    const series = register[this.settings.random.below(Math.min(hotRegistersMax, register.length))]!
    series.calls += 1
    return series
  }

  seen(key: string, value?: Value): Value {
    if (value !== undefined) this.lastSeen.set(key, value)
    return this.lastSeen.get(key) ?? null
  }

  acknowledged(_key: string): void {
    this.noteGap()
  }

  /** `pick` selects the node for each call. The default is a random node. */
  caller(pick: () => string = () => this.settings.store.pick()): Caller {
    const { store } = this.settings
    const run: Store['run'] = (address, request, timeoutMs) => store.run(address, request, timeoutMs)
    return new Caller({
      ...this.settings,
      store: { pick, run, addresses: () => store.addresses() },
      onFailure: code => this.ledger.recordFailure(code),
    })
  }

  private noteGap(): void {
    const nowMs = this.settings.now()
    this.longestGapMs = Math.max(this.longestGapMs, nowMs - this.ackMs)
    this.ackMs = nowMs
  }

  /** `rate` is the number of steps started per second. */
  private async drive(client: { step(): Promise<CallOutcome> }, rate: number | null): Promise<void> {
    const { random, after, now } = this.settings
    while (!this.isStopping && !this.isFull) {
      this.callCount += 1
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
