/**
 * Keeps the destination's keys equal to those of a source that is in use. The source only names the keys that have changed.
 * Each is read again after it was named, so its last copy has its last value, whatever the order of the changes.
 */
import { setMaxListeners } from 'node:events'
import { CallError } from '../../client/core/call-error.ts'
import { pause } from '../../lib/clock.ts'
import type { Changes, Source, Subscription } from '../source.ts'
import { Backlog, databaseOf, type Entry, idOf, type Lane, nameOf, type Round } from './backlog.ts'
import { copyKeys, type Destination, removeStaged } from './copy-keys.ts'
import { isReserved } from './ledger.ts'

export interface FollowOptions {
  /** Starts the drain. */
  readonly stop: AbortSignal
  /** How long a drain keeps retrying after its first failure. */
  readonly retryMs: number
  /** Returns the message of an error after which to try again, and null for any other. */
  temporary(error: unknown): string | null
  log(line: string): void
}

export interface Progress {
  readonly written: number
  readonly deleted: number
  readonly waiting: number
  /** The destination has everything that the source had this long ago. Null until the first copy is complete. */
  readonly behindMs: number | null
}

const workers: readonly Lane[] = ['small', 'small', 'small', 'large', 'large']
const batchKeys = { small: 4_000, large: 1 }
/** The pause between syncs, and between batches that are not full, each of which costs an entry in every shard. */
const paceMs = 200
const pollMs = 20
const retryPauseMs = 500
/** A large key that has changed during its copy makes its worker rest for twice the time of the copy, up to this. */
const restMsMax = 10_000
/** The rest lasts up to this much longer while small keys are behind, since that copy would soon be obsolete too. */
const yieldMsMax = 30_000
const positionEveryMs = 1_000
/** The second round confirms that the source did not fail over or move keys during the first. */
const drainRounds = 2
const leftOutMax = 10_000

export class Follower {
  /** The reasons why keys are not imported, by ID. A key is removed once it has been copied or deleted. */
  readonly leftOut = new Map<string, string>()
  /** Some keys did not fit into `leftOut`. */
  hasMoreLeftOut = false
  private readonly source: Source
  private readonly destination: Destination
  private readonly options: FollowOptions
  private readonly backlog: Backlog
  private readonly counts = { written: 0, deleted: 0 }
  private position: string | null = null
  private hasSubscribed = false
  private lastBatchMs = 0
  /** When a drain that has failed stops retrying. */
  private retryUntilMs = Number.POSITIVE_INFINITY
  private lastRetry: { readonly message: string; readonly complete: Backlog['complete'] } | null = null

  constructor(source: Source, destination: Destination, options: FollowOptions, backlog = new Backlog()) {
    this.source = source
    this.destination = destination
    this.options = options
    this.backlog = backlog
  }

  get progress(): Progress {
    const { complete, keyCount } = this.backlog
    const behindMs = complete === null ? null : performance.now() - complete.startedMs
    return { ...this.counts, waiting: keyCount, behindMs }
  }

  /** Resolves once the drain is complete. */
  async run(): Promise<void> {
    this.position = await this.destination.ledger.claim()
    for (; ; await pause(retryPauseMs, new AbortController().signal)) {
      try {
        return await this.attempt()
      } catch (error) {
        if (!this.hasSubscribed || !this.mayRetry(error)) throw error
      }
    }
  }

  /** Logs the error if it is retried, unless that would repeat the last line without any progress since. */
  private mayRetry(error: unknown): boolean {
    const { stop, retryMs, temporary, log } = this.options
    const message = temporary(error)
    if (stop.aborted) this.retryUntilMs = Math.min(this.retryUntilMs, performance.now() + retryMs)
    if (message === null || performance.now() >= this.retryUntilMs) return false
    const { complete } = this.backlog
    if (message !== this.lastRetry?.message || complete !== this.lastRetry.complete)
      log(`retrying: ${message}`)
    this.lastRetry = { message, complete }
    return true
  }

  /**
   * Repeats work in which a call to a cluster has failed. The client reconnects by itself, so the subscription is intact, and a
   * new one could mean copying everything again.
   */
  private async repeat(signal: AbortSignal, work: () => Promise<void>): Promise<void> {
    for (; ; await pause(retryPauseMs, signal)) {
      signal.throwIfAborted()
      try {
        return await work()
      } catch (error) {
        if (!(error instanceof CallError && this.mayRetry(error))) throw error
      }
    }
  }

  /** Runs one subscription. All its work has ended when it returns or throws, and what is unfinished is in the backlog. */
  private async attempt(): Promise<void> {
    const controller = new AbortController()
    const { signal } = controller
    // Each worker and each connection listens.
    setMaxListeners(0, signal)
    const fail = (error: unknown) => controller.abort(error)
    const tasks: Promise<void>[] = []
    let subscription: Subscription | undefined
    try {
      await removeStaged(this.destination)
      const changes = { ...this.changesUntil(signal), fail }
      const from = await this.source.subscribe(changes, this.position, signal)
      subscription = from
      this.hasSubscribed = true
      for (const task of [this.scan(from, signal), ...workers.map(lane => this.work(lane, from, signal))])
        tasks.push(task.catch(fail))
      await this.follow(from, signal)
      await from.finish?.()
      controller.abort()
    } catch (error) {
      fail(error)
      throw signal.reason
    } finally {
      subscription?.close()
      await Promise.all(tasks)
    }
    // A copy of a later change may have been interrupted.
    await removeStaged(this.destination)
    await this.destination.ledger.markDrained()
  }

  private changesUntil(signal: AbortSignal): Omit<Changes, 'fail'> {
    const everything: Changes['everything'] = (databases, reason) => {
      const added = databases.filter(database => this.backlog.addScan(database))
      if (added.length > 0 && reason !== null) this.options.log(`copying again: ${reason}`)
    }
    return {
      everything,
      key: (database, name) => {
        if (!isReserved(database, name) && !this.backlog.addChanged(idOf(database, name)))
          everything([database], `database ${database} changes faster than it can be copied`)
      },
      keys: (database, names) => this.addScanned(database, names, null, signal),
    }
  }

  /** Syncs until the drain is complete. */
  private async follow(from: Subscription, signal: AbortSignal): Promise<void> {
    const { stop } = this.options
    let savedMs = 0
    for (let drained = 0; drained < drainRounds; ) {
      const isDraining = stop.aborted
      const startedMs = performance.now()
      await this.repeat(signal, () => this.destination.ledger.requireOwner())
      const sync = { startedMs, position: await from.sync() }
      signal.throwIfAborted()
      this.backlog.endRound(sync)
      if (isDraining) drained++
      // A slow sync burdens the source, so it takes at most half of the time.
      const nextMs = performance.now() + Math.max(paceMs, performance.now() - startedMs)
      while (isDraining ? this.backlog.complete !== sync : !stop.aborted && performance.now() < nextMs) {
        await pause(pollMs, signal)
        signal.throwIfAborted()
      }
      if (!isDraining && performance.now() < savedMs + positionEveryMs) continue
      savedMs = performance.now()
      await this.repeat(signal, () => this.savePosition())
    }
  }

  private async savePosition(): Promise<void> {
    const position = this.backlog.complete?.position ?? this.position
    // A process that resumed after a key that was left out would not report it.
    if (position === null || position === this.position || this.leftOut.size > 0) return
    await this.destination.ledger.savePosition(position)
    this.position = position
  }

  /** Queues the keys that were copied and no longer exist, and then all that exist. */
  private async scan(from: Subscription, signal: AbortSignal): Promise<void> {
    const { backlog } = this
    while (!signal.aborted) {
      const scan = backlog.takeScan()
      if (scan === null) {
        await pause(pollMs, signal)
        continue
      }
      const { database, round } = scan
      try {
        const leftOut = [...this.leftOut.keys()].filter(id => databaseOf(id) === database).map(nameOf)
        await this.addScanned(database, leftOut, round, signal)
        for await (const names of this.destination.ledger.pages(database))
          await this.addScanned(database, await from.missing(database, names), round, signal)
        for await (const names of from.scan(database)) await this.addScanned(database, names, round, signal)
      } catch (error) {
        backlog.addScan(database, round)
        throw error
      } finally {
        backlog.endScan(scan)
      }
    }
  }

  /** Without a round, the keys belong to the one that is open when there is capacity. */
  private async addScanned(
    database: number,
    names: readonly Buffer[],
    round: Round | null,
    signal: AbortSignal,
  ) {
    while (this.backlog.isFullOfScanned && !signal.aborted) await pause(pollMs, signal)
    signal.throwIfAborted()
    for (const name of names)
      if (!isReserved(database, name))
        this.backlog.add(
          { id: idOf(database, name), round: round ?? this.backlog.round, isScanned: true },
          'small',
        )
  }

  private async work(lane: Lane, from: Subscription, signal: AbortSignal): Promise<void> {
    const { backlog } = this
    const { stop } = this.options
    let restUntilMs = Number.NEGATIVE_INFINITY
    while (!signal.aborted) {
      const startedMs = performance.now()
      const hasFullBatch = backlog.sizeOf('small') >= batchKeys.small
      const dueMs =
        lane === 'small'
          ? this.lastBatchMs + (hasFullBatch ? 0 : paceMs)
          : restUntilMs + (hasFullBatch ? yieldMsMax : 0)
      const entries = startedMs >= dueMs || stop.aborted ? backlog.take(lane, batchKeys[lane]) : []
      if (entries.length === 0) {
        await pause(pollMs, signal)
        continue
      }
      if (lane === 'small') this.lastBatchMs = startedMs
      try {
        for (const database of new Set(entries.map(({ id }) => databaseOf(id))))
          await this.repeat(signal, () => this.copy(lane, from, database, entries))
      } catch (error) {
        for (const entry of entries) backlog.add(entry, lane)
        throw error
      } finally {
        backlog.release(entries)
      }
      const isBusyLarge = lane === 'large' && backlog.isWaiting(entries[0]!.id)
      if (isBusyLarge)
        restUntilMs = performance.now() + Math.min(2 * (performance.now() - startedMs), restMsMax)
    }
  }

  private async copy(lane: Lane, from: Subscription, database: number, all: readonly Entry[]): Promise<void> {
    const entries = all.filter(({ id }) => databaseOf(id) === database)
    const names = entries.map(({ id }) => nameOf(id))
    const copied = await copyKeys(from, this.destination, database, names, lane === 'small')
    this.counts.written += copied.written
    this.counts.deleted += copied.deleted
    for (const entry of entries) {
      this.leftOut.delete(entry.id)
      if (copied.deferred.has(entry.id)) this.backlog.add(entry, 'large')
    }
    for (const [id, reason] of copied.leftOut)
      if (this.leftOut.size < leftOutMax) this.leftOut.set(id, reason)
      else this.hasMoreLeftOut = true
  }
}
