/**
 * Keeps the destination's keys equal to those of a source that is in use. The source only names the keys that have changed.
 * Each is read again after it was named, so its last copy has its last value, whatever the order of the changes.
 */

import { setMaxListeners } from 'node:events'
import { hasCode } from '../../../base/errors.ts'
import { quote } from '../../../base/lib/bytes.ts'
import { pause } from '../../../base/lib/clock.ts'
import { differencesAmong } from '../compare.ts'
import type { ChangeSource, Changes, Retry, Subscription } from '../source.ts'
import { Backlog, databaseOf, type Entry, idOf, type Lane, nameOf, type Wave } from './backlog.ts'
import { CopiedKeys } from './copied-keys.ts'
import { copyKeys, type Destination, removeStaged } from './copy-keys.ts'
import { isReserved } from './ledger.ts'
import { Patches } from './patches.ts'
import { Patience } from './patience.ts'
import { VanishedKeys, type VanishedRule } from './vanished.ts'
import { Writers } from './writers.ts'

export interface FollowOptions {
  /** Starts the drain. */
  readonly stop: AbortSignal
  /** Ends the import at once, with its reason as the error. */
  readonly abort: AbortSignal
  /** How long a drain or a one-time copy keeps retrying without progress. */
  readonly retryMs: number
  /** Until `stop`, it retries without a time limit. */
  readonly follows: boolean
  /** For how long a drain at least watches the source for further changes. */
  readonly quietMs: number
  /** For how long it at most waits for the next write of a slow writer. */
  readonly quietMsMax: number
  /** The source is read once, and may keep changing. The destination must ignore the writes. */
  readonly isDryRun?: boolean
  /** The first wave also replaces the keys that clients have written. */
  readonly overwrites?: boolean
  readonly vanished?: VanishedRule
  /** Returns the message of an error after which to try again, and null for any other. `hasCopied` rules out wrong settings. */
  temporary(error: unknown, hasCopied: boolean): string | null
  /** Returns the reason to leave out a key whose copy fails with this error, or null if the key is not the cause. */
  rejection(error: unknown): string | null
  log(line: string): void
}

export interface Progress {
  readonly written: number
  readonly kept: number
  readonly expired: number
  readonly deleted: number
  readonly waiting: number
  /** The destination has everything that the source had this long ago. Null until the first copy is complete. */
  readonly behindMs: number | null
}

/** The keys that were not imported for one reason. */
export interface LeftOut {
  keys: number
  readonly example: Buffer
}

const workers: readonly Lane[] = ['small', 'small', 'small', 'large', 'large', 'large']
const batchKeys = { small: 4_000, large: 1 }
/** The pause between syncs. */
const paceMs = 200
/** The pause between batches that are not full, each of which costs an entry in every shard. */
const batchPaceMs = 400
const pollMs = 20
/** A large key that has changed during its copy makes its worker rest for a multiple of the time of the copy. */
const rests = { patched: { factor: 3, msMax: 1_000 }, whole: { factor: 2, msMax: 10_000 } }
/** The rest lasts up to this much longer while small keys are further behind, since both lanes share one thread. */
const yieldMs = 30_000
const positionEveryMs = 1_000
const leftOutMax = 10_000

export class Follower {
  readonly backlog: Backlog
  /** An item that the source has changed after the drain had started, such as `key "a"`. */
  lateChange: string | null = null
  /** A writer with a timer, whose next write is due after the drain. Its item is a key's ID, another item or empty. */
  slowWriter: ReturnType<Writers['expectedBy']>['later'] = null
  /** The reasons why keys are not imported, by ID. A key is removed once it has been copied or deleted. */
  private readonly leftOut = new Map<string, string>()
  /** The keys that did not fit into `leftOut`, by reason. They are not tried again, and can be counted repeatedly. */
  private readonly moreLeftOut = new Map<string, LeftOut>()
  /** The reasons that were logged. */
  private readonly reasons = new Set<string>()
  private readonly source: ChangeSource
  private readonly destination: Destination
  private readonly options: FollowOptions
  private readonly patches: Patches
  private readonly copies: CopiedKeys
  private readonly patience: Patience
  private readonly vanished: VanishedKeys
  private readonly counts = { written: 0, kept: 0, expired: 0, deleted: 0 }
  private position: string | null = null
  private hasReachedSource = false
  private lastBatchMs = 0
  private readonly writers = new Writers()
  /** The number of the wave that follows the first sync of the drain. */
  private drainWave = Number.POSITIVE_INFINITY

  constructor(
    source: ChangeSource,
    destination: Destination,
    options: FollowOptions,
    backlog = new Backlog(),
  ) {
    this.source = source
    this.destination = destination
    this.options = options
    this.backlog = backlog
    this.patches = new Patches(destination)
    this.copies = new CopiedKeys(destination.ledger)
    this.vanished = new VanishedKeys(destination, source.databases, options.vanished ?? 'stop')
    const hasCopied = () => (options.follows && backlog.complete !== null) || this.counts.written > 0
    this.patience = new Patience({
      ...options,
      isEndless: () => options.follows && !options.stop.aborted,
      // A wrong address or password is reported at once.
      temporary: error => (this.hasReachedSource ? options.temporary(error, hasCopied()) : null),
    })
  }

  get progress(): Progress {
    const { complete, keyCount } = this.backlog
    const behindMs = complete === null ? null : performance.now() - complete.startedMs
    return { ...this.counts, waiting: keyCount, behindMs }
  }

  /** By reason, such as "of type ReJSON-RL". */
  leftOutByReason(): Map<string, LeftOut> {
    const byReason = new Map(Array.from(this.moreLeftOut, ([reason, some]) => [reason, { ...some }]))
    for (const [id, reason] of this.leftOut) countIn(byReason, reason, id)
    return byReason
  }

  /** Resolves once the drain has ended. `position` is the one that an earlier process has reached. */
  async run(position: string | null): Promise<void> {
    this.position = position
    const retry = this.patience.retryUntil(this.options.abort)
    await retry(() => this.attempt())
    await retry(async () => {
      // A copy of a later change may have been interrupted.
      await removeStaged(this.destination)
      await this.destination.confirm?.().catch(async error => {
        // The next run must copy every key again.
        if (hasCode(error, 'EVICTING')) await this.destination.ledger?.set('position', null)
        throw error
      })
      // Otherwise the same command resumes the import.
      if (this.lateChange === null) await this.destination.ledger?.markDrained()
    })
  }

  /** Runs one subscription. All its work has ended when it returns or throws, and what is unfinished is in the backlog. */
  private async attempt(): Promise<void> {
    const controller = new AbortController()
    const { signal } = controller
    // Each worker and each connection listens.
    setMaxListeners(0, signal)
    const fail = (error: unknown) => controller.abort(error)
    const { abort } = this.options
    const onAbort = () => fail(abort.reason)
    abort.addEventListener('abort', onAbort)
    // Work is repeated within the subscription, since a new one means comparing everything. Only the source ends it.
    const retry = this.patience.retryUntil(signal)
    const tasks: Promise<void>[] = []
    let subscription: Subscription | undefined
    try {
      this.drainWave = Number.POSITIVE_INFINITY
      await removeStaged(this.destination)
      const retryInSource: Retry = work => {
        this.hasReachedSource = true
        return retry(work)
      }
      const changes = { ...this.changesUntil(signal), fail, retry: retryInSource }
      const from = await this.source.subscribe(changes, this.position, signal)
      subscription = from
      this.hasReachedSource = true
      await retry(() => this.vanished.check(from))
      await this.copies.load(this.source.databases, retry)
      if (this.source.databases.length > 0)
        for (const task of [this.scan(from, signal), ...workers.map(lane => this.work(lane, from, signal))])
          tasks.push(task.catch(fail))
      await this.follow(from, signal)
      if (this.lateChange === null) await retry(async () => await from.finish?.())
      controller.abort()
    } catch (error) {
      fail(error)
      throw signal.reason
    } finally {
      abort.removeEventListener('abort', onAbort)
      subscription?.close()
      await Promise.all(tasks)
    }
  }

  private changesUntil(signal: AbortSignal): Omit<Changes, 'fail' | 'retry'> {
    const everything: Changes['everything'] = (databases, reason) => {
      const added = databases.filter(database => this.backlog.addScan(database))
      if (added.length > 0 && reason !== null) this.options.log(`copying again: ${reason}`)
    }
    const { isDryRun = false } = this.options
    return {
      isDryRun,
      everything,
      copied: (item, earlierMs) => {
        const toMonotonic = (wallMs: number) => performance.now() - (Date.now() - wallMs)
        if (earlierMs) return this.writers.onEarlier(item, earlierMs.map(toMonotonic))
        this.patience.onProgress()
        // The pauses of the first copy are the import's own.
        if (this.backlog.complete !== null) this.writers.onChange(item, performance.now())
        if (this.backlog.wave.number >= this.drainWave) this.lateChange ??= item
      },
      key: (database, name) => {
        if (isDryRun || isReserved(database, name)) return
        const id = idOf(database, name)
        this.writers.onChange(id, performance.now())
        if (this.backlog.addChanged(id)) return
        everything([database], `database ${database} changes faster than it can be copied`)
      },
      keys: async (database, names, position) => {
        await this.addScanned(database, names, null, signal)
        if (position !== undefined) this.backlog.endWave({ startedMs: performance.now(), position })
      },
    }
  }

  /**
   * Syncs until the drain is complete. Its first wave copies the rest. The second must find nothing left to copy, and confirms
   * that the source did not fail over or move keys during the first.
   */
  private async follow(from: Subscription, signal: AbortSignal): Promise<void> {
    const { stop, quietMs, quietMsMax } = this.options
    const retry = this.patience.retryUntil(signal)
    let savedMs = 0
    for (let drained = 0; drained < 2; ) {
      const { isDraining, ...sync } = await retry(async () => {
        const [isDraining, startedMs] = [stop.aborted, performance.now()]
        await this.destination.ledger?.requireOwner()
        const position = await from.sync(isDraining)
        await this.vanished.check(from)
        return { isDraining, startedMs, position }
      })
      const { startedMs } = sync
      // The reason may have been temporary, such as a rule that was being changed.
      if (isDraining && drained === 0 && this.destination.ledger !== null)
        for (const id of this.leftOut.keys()) this.backlog.addChanged(id)
      signal.throwIfAborted()
      this.backlog.endWave(sync)
      if (isDraining && ++drained === 1 && !this.options.isDryRun) {
        this.drainWave = this.backlog.wave.number
        const { untilMs, later } = this.writers.expectedBy(performance.now() + quietMsMax)
        this.slowWriter = later
        await pause(Math.max(0, Math.max(startedMs + quietMs, untilMs) - performance.now()), signal)
      }
      // A slow sync burdens the source, so it takes at most half of the time.
      const nextMs = performance.now() + Math.max(paceMs, performance.now() - startedMs)
      while (isDraining ? this.backlog.complete !== sync : !stop.aborted && performance.now() < nextMs) {
        await pause(pollMs, signal)
        signal.throwIfAborted()
      }
      if (!isDraining && performance.now() < savedMs + positionEveryMs) continue
      savedMs = performance.now()
      await retry(() => this.savePosition())
    }
  }

  private async savePosition(): Promise<void> {
    const position = this.backlog.complete?.position ?? this.position
    // A process that resumed after a key that was left out would not report it.
    if (position === null || position === this.position || this.leftOut.size > 0) return
    await this.destination.ledger?.set('position', position)
    this.position = position
  }

  /** Queues the keys that were copied and no longer exist, and then all that exist. */
  private async scan(from: Subscription, signal: AbortSignal): Promise<void> {
    const { backlog } = this
    const retry = this.patience.retryUntil(signal)
    while (!signal.aborted) {
      const scan = backlog.takeScan()
      if (scan === null) {
        await pause(pollMs, signal)
        continue
      }
      const { database, wave } = scan
      try {
        const leftOut = [...this.leftOut.keys()].filter(id => databaseOf(id) === database).map(nameOf)
        await this.addScanned(database, leftOut, wave, signal)
        for await (const names of this.destination.ledger?.pages(database, retry) ?? [])
          await this.addScanned(database, await retry(() => from.missing(database, names)), wave, signal)
        for await (const names of from.scan(database, retry))
          await this.addScanned(database, names, wave, signal)
      } catch (error) {
        backlog.addScan(database, wave)
        throw error
      } finally {
        backlog.endScan(scan)
      }
    }
  }

  /** Without a wave, the keys belong to the one that is open when there is capacity. */
  private async addScanned(
    database: number,
    names: readonly Buffer[],
    wave: Wave | null,
    signal: AbortSignal,
  ) {
    while (this.backlog.isFullOfScanned && !signal.aborted) await pause(pollMs, signal)
    signal.throwIfAborted()
    for (const name of names)
      if (!isReserved(database, name))
        this.backlog.add(
          { id: idOf(database, name), wave: wave ?? this.backlog.wave, isScanned: true },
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
          ? this.lastBatchMs + (hasFullBatch ? 0 : batchPaceMs)
          : restUntilMs + (backlog.isSmallLaneOlder ? yieldMs : 0)
      const entries = startedMs >= dueMs || stop.aborted ? backlog.take(lane, batchKeys[lane]) : []
      if (entries.length === 0) {
        await pause(pollMs, signal)
        continue
      }
      if (lane === 'small') this.lastBatchMs = startedMs
      let isPatched = false
      try {
        for (const database of new Set(entries.map(({ id }) => databaseOf(id))))
          isPatched = await this.copy(
            lane,
            from,
            entries.filter(({ id }) => databaseOf(id) === database),
            signal,
          )
      } catch (error) {
        for (const entry of entries) backlog.add(entry, lane)
        throw error
      } finally {
        backlog.release(entries)
      }
      if (lane === 'small' || !backlog.isWaiting(entries[0]!.id)) continue
      const rest = isPatched ? rests.patched : rests.whole
      const restMs = Math.min(rest.factor * (performance.now() - startedMs), rest.msMax)
      restUntilMs = performance.now() + Math.max(paceMs, restMs)
      // A drain does not rest, but it must not spin on one key either.
      await pause(pollMs, signal)
    }
  }

  /** The entries belong to one database. Returns true if a large key was patched. */
  private async copy(
    lane: Lane,
    from: Subscription,
    entries: readonly Entry[],
    signal: AbortSignal,
  ): Promise<boolean> {
    const { backlog, counts, destination, leftOut, options, patches, copies, vanished } = this
    const database = databaseOf(entries[0]!.id)
    const retry = this.patience.retryUntil(signal)
    const beforeDeleting = async () => {
      // An empty or outdated source lacks keys too.
      await from.confirm?.()
      await vanished.check(from)
    }
    const copy = async () => {
      await vanished.check(from)
      // A key is also named when it expires, or when a key of that name changes in another database.
      const late = entries.flatMap(({ id, wave }) => (wave.number >= this.drainWave ? [nameOf(id)] : []))
      const [change] = await differencesAmong(from, destination.keys, database, this.lateChange ? [] : late)
      if (change !== undefined) this.lateChange = `key ${quote(change.name)}`
      const overwrites = options.overwrites === true && backlog.complete === null
      const batch = { database, entries, lane, patches, copies, overwrites, beforeDeleting }
      return await copyKeys(from, destination, batch)
    }
    const copied = await retry(() => copy().catch(error => options.rejection(error) ?? Promise.reject(error)))
    if (typeof copied === 'string') {
      // One key makes a whole call fail, so the others are found by halving.
      const half = entries.length >> 1
      if (half === 0) this.leaveOut(entries[0]!.id, copied)
      else
        for (const some of [entries.slice(0, half), entries.slice(half)])
          await this.copy(lane, from, some, signal)
      return false
    }
    if (copied.keys + copied.kept + copied.deleted > 0) this.patience.onProgress()
    counts.written += copied.keys
    for (const outcome of ['kept', 'expired', 'deleted'] as const) counts[outcome] += copied[outcome]
    for (const entry of entries) {
      leftOut.delete(entry.id)
      if (copied.deferred.has(entry.id)) backlog.add(entry, 'large')
    }
    for (const [id, reason] of copied.leftOut) this.leaveOut(id, reason)
    return copied.isPatched
  }

  private leaveOut(id: string, reason: string): void {
    if (this.reasons.size < this.reasons.add(reason).size)
      this.options.log(`cannot copy keys ${reason}, such as ${quote(nameOf(id))}`)
    if (this.leftOut.size < leftOutMax || this.leftOut.has(id)) this.leftOut.set(id, reason)
    else countIn(this.moreLeftOut, reason, id)
  }
}

function countIn(byReason: Map<string, LeftOut>, reason: string, id: string): void {
  if (!byReason.has(reason)) byReason.set(reason, { keys: 0, example: nameOf(id) })
  byReason.get(reason)!.keys++
}
