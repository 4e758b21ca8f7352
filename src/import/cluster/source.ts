/**
 * Another Roundhouse cluster as the source of `import`. The position is one watch cursor, which is valid for the keys of all
 * databases and for all geo objects. Streams and groups need none, because each round compares them with their copies.
 */
import { setMaxListeners } from 'node:events'
import { singleShardDatabases } from '../../api/databases.ts'
import { parseCursor, type WatchCursor } from '../../api/watch-cursor.ts'
import type { Filter } from '../../backup/restore/filter.ts'
import { RoundhouseError } from '../../errors.ts'
import { featureLevels } from '../../feature-levels.ts'
import { AdminClient, type StatusResponse } from '../../gen/roundhouse/v1/admin.ts'
import { pause } from '../../lib/clock.ts'
import { inParallel } from '../../lib/in-parallel.ts'
import type { Ledger } from '../follow/ledger.ts'
import type { Changes, Difference, KeyReader, Source, Subscription } from '../source.ts'
import type { Cluster, Sides } from '../streams/ports.ts'
import { isWritten } from '../streams/reads.ts'
import { differences } from './compare.ts'
import type { Context } from './context.ts'
import { barrierOf, Feed } from './feed.ts'
import { copyFirst, type FirstCopyPorts, firstCopyOf, positionOf } from './first-copy.ts'
import { fenceEntry, GeoCopy, missingObjects } from './geo.ts'
import { callsMax, catalogOf, fencesOf, groupsOf, namespacesOf } from './reads.ts'
import { StreamsCopy, streamEntry } from './streams.ts'

export interface ClusterSourceOptions extends Sides, FirstCopyPorts {
  readonly clusterId: string
  readonly overwrites: boolean
  ledgerOf(name: string): Ledger
  readonly filter: Filter
  keysOf(signal: AbortSignal): KeyReader
}

const reachedPollMs = 10

export class ClusterSource implements Source {
  readonly name: string
  readonly clusterId: string
  readonly databases: readonly number[]
  private readonly options: ClusterSourceOptions
  private readonly notes = new Set(['cached scripts, which clients load again after NOSCRIPT'])
  private readonly failures = new Set<string>()
  /** The work in progress. A new subscription waits for it, so that no older state overwrites a newer one. */
  private working: Promise<unknown> = Promise.resolve()
  /** Whether the source can report the expiry of geo objects, and list all fences. */
  private hasGeoReads = false

  constructor(options: ClusterSourceOptions) {
    this.options = options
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
    const { streams, auditStream } = await catalogOf(target)
    const selected = streams.filter(({ name }) => name !== auditStream && filter.stream(name) !== null)
    const written = await inParallel(selected, callsMax.wide, ({ name }) => isWritten(target, name))
    return [
      ...(written.includes(true) ? ['streams with records'] : []),
      ...(filter.hasAllKeys && (await namespacesOf(target)).size > 0 ? ['geo objects'] : []),
    ]
  }

  async *otherDifferences(): AsyncGenerator<Difference> {
    await this.checkBoth()
    yield* differences(this.options, this.options.filter, this.hasGeoReads)
  }

  async release(): Promise<void> {
    const { source, ledgerOf } = this.options
    await this.checkSource()
    const ledger = ledgerOf(this.name)
    const { streams } = await catalogOf(source)
    const present = {
      streams: new Set(streams.map(each => Buffer.from(streamEntry(each)).toString('latin1'))),
      groups: await groupsOf(source, streams),
      fences: new Set(
        (this.hasGeoReads ? await fencesOf(source) : []).map(each => fenceEntry(each).toString('latin1')),
      ),
    }
    for (const [space, names] of Object.entries(present))
      for await (const page of ledger.pages(space))
        await ledger.remove(
          space,
          page.filter(name => !names.has(name.toString('latin1'))),
        )
    for await (const page of ledger.pages('geo'))
      await ledger.remove('geo', await missingObjects(source, page))
  }

  remarks() {
    return { notes: [...this.notes], failures: [...this.failures] }
  }

  subscribe(changes: Changes, position: string | null, signal: AbortSignal): Promise<Subscription> {
    // Each watch and each partition has a listener.
    setMaxListeners(0, signal)
    return this.inTurn(() => this.start(changes, parseCursor(position ?? ''), signal))
  }

  private inTurn<Result>(work: () => Promise<Result>): Promise<Result> {
    const result = this.working.then(work)
    this.working = result.catch(() => {})
    return result
  }

  private async start(
    changes: Changes,
    position: WatchCursor | null,
    signal: AbortSignal,
  ): Promise<Subscription> {
    const { source, target, ledgerOf, overwrites, filter } = this.options
    await this.checkBoth()
    const { auditStream } = await catalogOf(target)
    const isCopied = (name: string) => name !== auditStream && filter.stream(name) !== null
    const context: Context = { source, target, isCopied, signal, ledger: ledgerOf(this.name) }
    // A selection is read from the source directly, since a backup would have everything.
    const first = position === null && filter.isAll ? await firstCopyOf(context) : null
    // Nothing says how far the destination has followed.
    const isUnknown = position === null && first?.isDone !== false
    let from = position ?? (isUnknown ? await barrierOf(source, signal) : first!.from)

    // Everything that another cluster at this address lacks would be deleted.
    const confirm = () => this.checkSource()
    const onFailure = (error: unknown) => changes.fail(error)
    const feeds = await inParallel(this.databases, callsMax.wide, async database => {
      const onChange = (name: Buffer) => changes.key(database, name)
      const onGap = () => changes.everything([database], 'the source has no record of some changes')
      return new Feed(await source.inDatabase(database), from, { signal, onChange, onGap, onFailure })
    })
    const keys = this.options.keysOf(signal)
    const geo = filter.hasAllKeys ? new GeoCopy(context, onFailure) : null
    await geo?.deleteFences()
    await geo?.discover(from, isUnknown)
    if (isUnknown) changes.everything(this.databases, first && 'the position in the source is unknown')
    else if (first !== null) await copyFirst(context, first, this.options, () => this.requireGeoReads())
    const streams = await StreamsCopy.open(context, overwrites)

    const sync = async () => {
      const barrier = await barrierOf(source, signal)
      await this.checkSource()
      await geo?.discover(from)
      await streams.sync()
      await reached([...feeds, ...(geo?.feeds ?? [])], barrier, context)
      await geo?.copy()
      from = barrier
      return positionOf(barrier)
    }
    const finish = async () => {
      // The fences are read first, so that their streams are among those that are copied.
      const fences = this.hasGeoReads && filter.isAll ? await fencesOf(source) : []
      await streams.finish()
      await geo?.createFences(fences)
      if (filter.stream(auditStream ?? '') !== null) await this.noteAuditStream(auditStream)
    }
    // Failed work has consumed changes of geo objects, so it ends the subscription. The next one resumes at the position.
    const once =
      <Result>(work: () => Promise<Result>) =>
      () =>
        this.inTurn(work).catch(error => {
          changes.fail(error)
          throw error
        })
    return Object.assign(keys, { confirm, sync: once(sync), finish: once(finish) })
  }

  private async checkBoth(): Promise<void> {
    await statusOf(this.options.target, featureLevels.geoReads)
    await this.checkSource()
  }

  private async checkSource(): Promise<void> {
    const { source, filter } = this.options
    const { clusterId, featureLevel } = await statusOf(source, featureLevels.streamAlteration)
    if (clusterId !== this.clusterId)
      throw new RoundhouseError('IMPORT', {
        source: this.name,
        why: `${source.address} now serves another cluster`,
      })
    this.hasGeoReads = featureLevel >= featureLevels.geoReads
    if (!this.hasGeoReads && filter.hasAllKeys && (await namespacesOf(source)).size > 0)
      this.requireGeoReads()
  }

  private requireGeoReads(): void {
    if (this.hasGeoReads) return
    const why = `it has geo objects or fences, which can be imported only from feature level ${featureLevels.geoReads} on; upgrade it first, or use backup and restore`
    throw new RoundhouseError('IMPORT', { source: `${this.options.source.address}`, why })
  }

  private async noteAuditStream(name: string | undefined): Promise<void> {
    const { streams, auditStream } = await catalogOf(this.options.source)
    if (!streams.some(each => each.name === name)) return
    // An earlier release does not name its audit stream.
    const isAudit = auditStream === name || !this.hasGeoReads
    const text = `the stream ${name}, because the destination's audit stream has that name`
    if (isAudit) this.notes.add(text)
    else this.failures.add(text)
  }
}

async function statusOf(cluster: Cluster, levelMin: number): Promise<StatusResponse> {
  const status = await cluster.call('read', AdminClient, admin => admin.status, {})
  if (status.featureLevel >= levelMin) return status
  const why = `this import needs feature level ${levelMin}, and the cluster has ${status.featureLevel}; upgrade it first, or use backup and restore`
  throw new RoundhouseError('IMPORT', { source: `${cluster.address}`, why })
}

async function reached(
  feeds: readonly Feed[],
  barrier: WatchCursor,
  { source, signal }: Context,
): Promise<void> {
  const untilMs = performance.now() + source.timeoutMs
  while (!feeds.every(feed => feed.hasReached(barrier))) {
    if (performance.now() > untilMs)
      throw new RoundhouseError('NOT_READY', { why: 'the watches of the source do not advance' })
    await pause(reachedPollMs, signal)
    signal.throwIfAborted()
  }
}
