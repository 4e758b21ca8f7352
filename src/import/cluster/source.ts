/**
 * Another Roundhouse cluster as the source of `import`. The position is one watch cursor, which is valid for the keys of all
 * databases and for all geo objects. Streams and groups need none, because each round compares them with their copies.
 */
import { setMaxListeners } from 'node:events'
import { singleShardDatabases } from '../../api/databases.ts'
import { parseCursor, type WatchCursor } from '../../api/watch-cursor.ts'
import { RoundhouseError } from '../../errors.ts'
import { featureLevels } from '../../feature-levels.ts'
import { AdminClient, type StatusResponse } from '../../gen/roundhouse/v1/admin.ts'
import { StreamsClient } from '../../gen/roundhouse/v1/streams.ts'
import { pause } from '../../lib/clock.ts'
import { inParallel } from '../../lib/in-parallel.ts'
import type { Ledger } from '../follow/ledger.ts'
import type { Changes, Difference, KeyReader, Source, Subscription } from '../source.ts'
import type { Cluster, Sides } from '../streams/ports.ts'
import { differences } from './compare.ts'
import type { Context } from './context.ts'
import { barrierOf, Feed } from './feed.ts'
import { copyFirst, type FirstCopyPorts, firstCopyOf, positionOf } from './first-copy.ts'
import { GeoCopy } from './geo.ts'
import { callsMax, catalogOf, fencesOf, namespacesOf } from './reads.ts'
import { StreamsCopy } from './streams.ts'

export interface ClusterSourceOptions extends Sides, FirstCopyPorts {
  readonly clusterId: string
  readonly overwrites: boolean
  ledgerOf(name: string): Ledger
  keysOf(signal: AbortSignal): Promise<KeyReader>
}

const reachedPollMs = 10

export class ClusterSource implements Source {
  readonly name: string
  readonly clusterId: string
  readonly databases = [0, ...singleShardDatabases]
  private readonly options: ClusterSourceOptions
  private readonly notes = new Set(['cached scripts, which clients load again after NOSCRIPT'])
  private readonly failures = new Set<string>()
  /** The work in progress. A new subscription waits for it, so that no older state overwrites a newer one. */
  private working: Promise<unknown> = Promise.resolve()
  /** Whether the source can report the expiry of geo objects, and list all fences. */
  private hasGeoReads = false

  constructor(options: ClusterSourceOptions) {
    this.options = options
    this.clusterId = options.clusterId
    this.name = `cluster ${options.clusterId}`
  }

  async open(signal: AbortSignal): Promise<KeyReader> {
    await this.checkBoth()
    return await this.options.keysOf(signal)
  }

  async otherData(): Promise<string[]> {
    const { target } = this.options
    const { streams, auditStream } = await catalogOf(target)
    const written = await inParallel(streams, callsMax.wide, async ({ name }) => {
      const { partitions } = await target.call('read', StreamsClient, each => each.describe, { name })
      return name !== auditStream && partitions.some(({ endOffset, error }) => endOffset > 0n || error !== '')
    })
    return [
      ...(written.includes(true) ? ['streams with records'] : []),
      ...((await namespacesOf(target)).size > 0 ? ['geo objects'] : []),
    ]
  }

  async *otherDifferences(): AsyncGenerator<Difference> {
    await this.checkBoth()
    yield* differences(this.options, this.hasGeoReads)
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
    const { source, target, ledgerOf, overwrites } = this.options
    await this.checkBoth()
    const { auditStream } = await catalogOf(target)
    const context: Context = { source, target, auditStream, signal, ledger: ledgerOf(this.name) }
    const first = position === null ? await firstCopyOf(context) : null
    // The first copy is complete, but nothing says how far the destination has followed since.
    const isUnknown = first?.isDone === true
    let from = position ?? (isUnknown ? await barrierOf(source, signal) : first!.from)

    const onFailure = (error: unknown) => changes.fail(error)
    const feeds = await inParallel(this.databases, callsMax.wide, async database => {
      const onChange = (name: Buffer) => changes.key(database, name)
      const onGap = () => changes.everything([database], 'the source has no record of some changes')
      return new Feed(await source.inDatabase(database), from, { signal, onChange, onGap, onFailure })
    })
    const geo = new GeoCopy(context, onFailure)
    await geo.deleteFences()
    await geo.discover(from, isUnknown)
    if (isUnknown) changes.everything(this.databases, 'the position in the source is unknown')
    else if (first !== null) await copyFirst(context, first, this.options, () => this.requireGeoReads())
    const streams = await StreamsCopy.open(context, overwrites)
    const keys = await this.options.keysOf(signal)

    const sync = async () => {
      const barrier = await barrierOf(source, signal)
      await this.checkSource()
      await geo.discover(from)
      await streams.sync()
      await reached([...feeds, ...geo.feeds], barrier, context)
      await geo.copy()
      from = barrier
      return positionOf(barrier)
    }
    const finish = async () => {
      // The fences are read first, so that their streams are among those that are copied.
      const fences = this.hasGeoReads ? await fencesOf(source) : []
      await streams.finish()
      await geo.createFences(fences)
      await this.noteAuditStream(auditStream)
    }
    return {
      scan: database => keys.scan(database),
      missing: (database, names) => keys.missing(database, names),
      read: (database, names, sink) => keys.read(database, names, sink),
      close: () => keys.close(),
      sync: () => this.inTurn(sync),
      finish: () => this.inTurn(finish),
    }
  }

  private async checkBoth(): Promise<void> {
    await statusOf(this.options.target, featureLevels.geoReads)
    await this.checkSource()
  }

  private async checkSource(): Promise<void> {
    const { source } = this.options
    const { clusterId, featureLevel } = await statusOf(source, featureLevels.streamAlteration)
    // Everything that the other cluster lacks would be deleted from the destination.
    if (clusterId !== this.clusterId)
      throw new RoundhouseError('IMPORT', {
        source: this.name,
        why: `${source.address} now serves another cluster`,
      })
    this.hasGeoReads = featureLevel >= featureLevels.geoReads
    if (!this.hasGeoReads && (await namespacesOf(source)).size > 0) this.requireGeoReads()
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
