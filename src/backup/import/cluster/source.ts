/**
 * Another Roundhouse cluster as the source of `import`. The position has one watch cursor, which is valid for the keys of all
 * databases and for all geo objects. Streams and groups need none, because each wave compares them with their copies.
 */
import { setMaxListeners } from 'node:events'
import { singleShardDatabases } from '../../../base/api/databases.ts'
import type { WatchCursor } from '../../../base/api/watch-cursor.ts'
import { importError, notReady } from '../../../base/errors.ts'
import { AdminClient, type StatusResponse } from '../../../base/gen/roundhouse/v1/admin.ts'
import { pause } from '../../../base/lib/clock.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import { checkedLevel } from '../../cluster-level.ts'
import type { Filter } from '../../restore/filter.ts'
import { Failures } from '../failures.ts'
import type { Ledger } from '../follow/ledger.ts'
import type { VanishedRule } from '../follow/vanished.ts'
import type { Changes, Difference, KeyReader, Preview, Retry, Source, Subscription } from '../source.ts'
import { checkRights, checkStreams } from '../streams/checks.ts'
import type { Cluster, Sides } from '../streams/ports.ts'
import { callsMax, catalogOf, readerOf, writtenStreams } from '../streams/reads.ts'
import { releaseStreams, StreamsCopy } from '../streams/streams-copy.ts'
import { differences } from './compare.ts'
import { Feed, milestoneOf } from './feed.ts'
import { type Context, fenceEntry, GeoCopy, missingObjects } from './geo.ts'
import { divergedIn, isBehind, isContinued, type Position, parsePosition, positionText } from './position.ts'
import {
  fenceAwareReader,
  fencesOf,
  lastFlushOf,
  namespacesOf,
  requireEventOrder,
  requireVisible,
} from './reads.ts'

export interface ClusterSourceOptions extends Sides {
  readonly clusterId: string
  readonly overwrites: boolean
  /** See `RestoreOptions`. */
  readonly mayReorderEvents?: boolean
  readonly vanished: VanishedRule
  /** Yields the uptimes of the source's nodes that respond. */
  uptimesMs(): AsyncIterable<number>
  ledgerOf(name: string): Ledger
  readonly filter: Filter
  keysOf(signal: AbortSignal): KeyReader
  log(line: string): void
}

const reachedPollMs = 10
/** A node records a flush only after the flush has ended, and sends its events five times per second. */
const flushEventMs = 500
const mayBeRolledBack =
  'the source has restarted or lost writes, so it may have gone back to an earlier state'

export class ClusterSource implements Source {
  readonly name: string
  readonly clusterId: string
  readonly databases: readonly number[]
  preview: Preview | undefined
  private readonly options: ClusterSourceOptions
  private readonly failures: Failures
  /** The position of the last wave, which is ahead of the one that a subscription resumes at. */
  private latest: Position | null = null
  private hasStarted = false
  /** `--overwrite` covers only what the destination has until the first wave ends. */
  private hasCopied = false
  /** The work in progress. A new subscription waits for it, so that no older state overwrites a newer one. */
  private working: Promise<unknown> = Promise.resolve()

  constructor(options: ClusterSourceOptions) {
    this.options = options
    this.failures = new Failures(options.log)
    this.failures.notes.add('cached scripts, which clients load again after NOSCRIPT')
    this.databases = options.filter.hasKeys ? [0, ...singleShardDatabases] : []
    this.clusterId = options.clusterId
    this.name = `cluster ${options.clusterId}`
  }

  async open(signal: AbortSignal): Promise<KeyReader> {
    await this.checkBoth()
    return this.options.keysOf(signal)
  }

  async otherData(): Promise<string[]> {
    const { target, filter } = this.options
    const written = await writtenStreams(target, name => filter.stream(name) !== null)
    return [
      ...(written.length > 0 ? ['streams with records'] : []),
      ...(filter.hasAllKeys && (await namespacesOf(target)).size > 0 ? ['geo objects'] : []),
    ]
  }

  async streamNames(): Promise<string[]> {
    return (await catalogOf(this.options.source)).streams.map(({ name }) => name)
  }

  async hasGeoObjects(): Promise<boolean> {
    return (await namespacesOf(this.options.source)).size > 0
  }

  async *otherDifferences(retry: Retry): AsyncGenerator<Difference> {
    await this.checkBoth()
    yield* differences(this.options, this.options.filter, retry)
  }

  async release(): Promise<void> {
    const { source, ledgerOf } = this.options
    await this.checkSource()
    const ledger = ledgerOf(this.name)
    await releaseStreams(readerOf(source), ledger)
    const fences = new Set((await fencesOf(source)).map(each => fenceEntry(each).toString('latin1')))
    const gone = (await ledger.namesIn('fences')).filter(name => !fences.has(name.toString('latin1')))
    await ledger.remove('fences', gone)
    for await (const page of ledger.pages('objects'))
      await ledger.put(
        'objects',
        (await missingObjects(source, page)).map(entry => [entry, null]),
      )
  }

  remarks() {
    return this.failures.remarks
  }

  subscribe(changes: Changes, position: string | null, signal: AbortSignal): Promise<Subscription> {
    // Each watch and each partition has a listener.
    setMaxListeners(0, signal)
    return this.inTurn(() => this.start(changes, parsePosition(position ?? ''), signal))
  }

  private inTurn<Result>(work: () => Promise<Result>): Promise<Result> {
    const result = this.working.then(work)
    this.working = result.catch(() => {})
    return result
  }

  private async start(
    changes: Changes,
    position: Position | null,
    signal: AbortSignal,
  ): Promise<Subscription> {
    const { source, target, ledgerOf, overwrites, vanished, filter } = this.options
    // Both clusters have responded before, so an interruption does not mean a wrong address.
    await changes.retry(() => this.checkBoth())
    const { auditStream } = await catalogOf(target)
    const isCopied = (name: string) => name !== auditStream && filter.stream(name) !== null
    const { failures } = this
    const context: Context = {
      source,
      from: filter.isAll ? await changes.retry(() => fenceAwareReader(source)) : readerOf(source),
      target,
      isCopied,
      signal,
      failures,
      vanished,
      ledger: ledgerOf(this.name),
      onCopied: changes.copied,
    }
    const now = await this.positionNow(signal)
    this.requireNoRollback(now, this.latest ?? position)
    if (!this.hasStarted) await checkRights(context, filter.isAll, this.options.log)
    if (!this.hasStarted && filter.isAll && this.options.mayReorderEvents !== true)
      await requireEventOrder(context)
    this.hasStarted = true
    this.latest = now
    // If this is true, it is unknown which of the source's changes the destination has.
    const isUnknown =
      changes.isDryRun || position === null || !(await isContinued(now, position, this.options.uptimesMs))
    let from = isUnknown ? now : position

    let flushes = await lastFlushOf(source)
    const confirm = async () => {
      // If another cluster had taken over this address, everything that it lacks would be deleted from the destination.
      await this.checkSource()
      await pause(flushEventMs, signal)
      flushes = await lastFlushOf(source)
    }
    const onFailure = (error: unknown) => changes.fail(error)
    const { shards, doublings = 0 } = await this.checkSource()
    const common = { signal, onFailure, firstShardCount: shards.length >> doublings }
    const feeds = await inParallel(this.databases, callsMax.wide, async database => {
      const onChange = (name: Buffer) => changes.key(database, name)
      const onGap = () => changes.everything([database], 'the source has no record of some changes')
      return new Feed(await source.inDatabase(database), from.cursor, { ...common, onChange, onGap })
    })
    const keys = this.options.keysOf(signal)
    const geo = filter.hasAllKeys ? new GeoCopy(context, changes) : null
    if (!changes.isDryRun) await geo?.deleteFences()
    await geo?.discover(from.cursor, isUnknown)
    if (isUnknown) changes.everything(this.databases, changes.isDryRun ? null : position && mayBeRolledBack)
    if (changes.isDryRun) {
      this.preview = await checkStreams(context, changes)
      await geo?.checkRights()
      await this.noteAuditStream(auditStream)
      return Object.assign(keys, { confirm, flushes: () => flushes, sync: async () => null })
    }
    const streams = await StreamsCopy.open(context, overwrites && !this.hasCopied)

    const sync = async (isDraining: boolean) => {
      const milestone = await this.positionNow(signal)
      if (!(await isContinued(milestone, from, this.options.uptimesMs))) throw notReady(mayBeRolledBack)
      this.latest = milestone
      flushes = await lastFlushOf(source)
      failures.expire(isDraining ? 0 : undefined)
      await geo?.discover(from.cursor)
      await streams.sync(isDraining)
      await reached([...feeds, ...(geo?.feeds ?? [])], milestone.cursor, context)
      const hasGeoObjects = (await geo?.copy(overwrites && !this.hasCopied)) ?? true
      this.hasCopied = true
      from = milestone
      // If some geo objects were not copied, no position is saved. A process that resumed after them would neither copy nor report them.
      return hasGeoObjects ? positionText(milestone) : null
    }
    const finish = async () => {
      // The fences are read first, so that their streams are among those that are copied.
      const fences = filter.isAll ? await fencesOf(source) : []
      await streams.finish()
      await geo?.createFences(fences, this.options)
      await this.noteAuditStream(auditStream)
    }
    // Failed work has already consumed the reported changes of geo objects, so a failure ends the subscription. The next subscription
    // resumes at the saved position.
    const once =
      <Args extends unknown[], Result>(work: (...args: Args) => Promise<Result>) =>
      (...args: Args) =>
        this.inTurn(() => work(...args)).catch(error => {
          changes.fail(error)
          throw error
        })
    return Object.assign(keys, { confirm, flushes: () => flushes, sync: once(sync), finish: once(finish) })
  }

  private async positionNow(signal: AbortSignal): Promise<Position> {
    const takenMs = Date.now()
    const cursor = await milestoneOf(this.options.source, signal)
    return { cursor, takenMs, diverged: divergedIn(await this.checkSource()) }
  }

  /** Throws if the source has gone back to an earlier state, because the destination may have the only copy of what the source has lost. */
  private requireNoRollback(now: Position, earlier: Position | null): void {
    const { vanished } = this.options
    if (earlier === null || !isBehind(now, earlier)) return
    if (vanished === 'delete' || (vanished === 'keep' && !this.hasStarted)) return
    const why =
      'it has gone back to an earlier state, and lacks writes that this import has copied. To continue, run the import again with --vanished keep or --vanished delete'
    throw importError(this.name, why)
  }

  private async checkBoth(): Promise<void> {
    await statusOf(this.options.target)
    await this.checkSource()
    if (this.options.filter.isAll) await requireVisible(this.options.source, this.databases)
  }

  private async checkSource(): Promise<StatusResponse> {
    const { source } = this.options
    const status = await statusOf(source)
    if (status.clusterId !== this.clusterId)
      throw importError(this.name, `${source.address} now serves another cluster`)
    return status
  }

  private async noteAuditStream(name: string | undefined): Promise<void> {
    const { streams, auditStream } = await catalogOf(this.options.source)
    if (!streams.some(each => each.name === name) || this.options.filter.stream(name!) === null) return
    const why = "the destination's audit stream has that name"
    if (auditStream === name) this.failures.note(`the stream ${name}, because ${why}`)
    else this.failures.add(`the stream ${name}`, why)
  }
}

async function statusOf(cluster: Cluster): Promise<StatusResponse> {
  const status = await cluster.call('read', AdminClient, admin => admin.status, {})
  checkedLevel(cluster.address, status)
  return status
}

async function reached(
  feeds: readonly Feed[],
  milestone: WatchCursor,
  { source, signal }: Context,
): Promise<void> {
  const untilMs = performance.now() + source.timeoutMs
  while (!feeds.every(feed => feed.hasReached(milestone))) {
    if (performance.now() > untilMs) throw notReady('the watches of the source do not advance')
    await pause(reachedPollMs, signal)
    signal.throwIfAborted()
  }
}
