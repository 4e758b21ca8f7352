/**
 * Copies the committed entries of all shards into an archive, for `backup_continuous` and `backup --follow` alike.
 *
 * The cluster never waits for it. Each round reports the positions that are durable, which lets the nodes free those entries, and
 * appends what follows as one block. If the nodes had to free entries before that, the archive has a *gap*: it records that in the
 * cluster, and starts a new run at the current positions. Only a backup from within a run can be rolled forward by it.
 */
import { hasCode, isTransient } from '../errors.ts'
import type { Clock } from '../lib/clock.ts'
import type { Logger } from '../lib/logger.ts'
import type { Random } from '../lib/prng.ts'
import { decodeSlices, type LogPosition, type ReadSlice } from '../shard/archive/slices.ts'
import { ImageCopies } from './image-copies.ts'
import type { ArchiveSource, ArchiveStorage, ArchiveWriterId } from './ports.ts'
import { Tail, type TailOptions } from './tail.ts'

export interface ArchiverOptions extends Pick<TailOptions, 'limits'> {
  readonly id: string
  /** Tells operators where the files are. */
  readonly location: string
  readonly storage: ArchiveStorage
  readonly source: ArchiveSource
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** Whether this process should write the archive now. */
  readonly isResponsible: () => boolean
  /** Called when `run` has become known. */
  readonly onRun: () => void
  /** Called when another writer has taken over, or another cluster responds. Unless it stops this one, the archive is taken back. */
  readonly onTaken?: (error: Error) => void
}

/** The pause between rounds. With the duration of a round, it bounds what is lost with the cluster. */
const roundMs = 1_000
const idleRoundMs = 2_000
/** A node is loading old entries from its disk. */
const loadingMs = 20
const retryMsMax = 10_000
/** Storage that takes this long for one round is reported. */
const slowMs = 5_000
/** How long a node that does not respond is awaited if no other has a shard's next entry. */
const missingMsMax = 60_000
const textMax = 300
const unknownPosition: LogPosition = { index: 0, term: 0 }

export class Archiver {
  /** The run that is being extended, once the nodes are known to have its next entries. */
  run: string | null = null
  private readonly options: ArchiverOptions
  private writer: ArchiveWriterId | null = null
  private tail: Tail | null = null
  /** The last failure of the storage, until a round succeeds. */
  private error = ''
  private failures = 0
  /** Since when the storage has been working on one step, on the monotonic clock. */
  private storingSinceMs: number | null = null
  private isStopped = false
  private drains = false
  private isDrained = false
  private wake = () => {}
  private cancelWatch = () => {}
  private ended: Promise<void> = Promise.resolve()

  constructor(options: ArchiverOptions) {
    this.options = options
  }

  start(): void {
    this.ended = this.keepArchiving()
    this.watch()
  }

  /**
   * With `drains`, it continues until it has stored all that was acknowledged before the call, and resolves with whether it has.
   * It never resolves while the storage hangs.
   */
  async stop(drains = false): Promise<boolean> {
    this.isStopped = true
    this.drains = drains
    this.cancelWatch()
    this.wake()
    await this.ended
    return this.isDrained
  }

  /** Tells the cluster that a backup from within this run is complete. Returns false if that run is not being extended. */
  async covered(run: string): Promise<boolean> {
    if (this.writer === null || run !== this.run) return false
    await this.options.source.noteGap({ ...this.writer, throughMs: 0 })
    return true
  }

  private get hasEnded(): boolean {
    return this.isStopped && !this.drains
  }

  private get isWanted(): boolean {
    return !this.hasEnded && this.options.isResponsible()
  }

  private async keepArchiving(): Promise<void> {
    const { log, location, onTaken } = this.options
    while (!this.hasEnded) {
      try {
        if (this.isWanted) await this.archive()
        this.writer = this.tail = null
      } catch (error) {
        const why = (error as Error).message.slice(0, textMax)
        if (hasCode(error, 'ARCHIVE_TAKEN', 'WRONG_CLUSTER')) {
          this.writer = this.tail = null
          this.drains = false
          onTaken?.(error as Error)
        } else {
          if (why !== this.error) log.error('the archive cannot be written', { location, why })
          this.error = why
          this.failures++
          await this.report()
        }
      }
      this.run = null
      await this.rest(Math.min(retryMsMax, roundMs * 2 ** Math.max(0, this.failures - 2)) / 2)
    }
  }

  /** Returns when this process is no longer wanted. */
  private async archive(): Promise<void> {
    const { id, location, storage, source, clock, random, limits } = this.options
    const nonce = random.below(2 ** 32)
    // The files are read only after the previous writer is locked out.
    this.writer ??= { id, writer: await source.open({ id, location: location.slice(-textMax), nonce }) }
    const tail = await this.storing(
      Tail.open({ storage, clock, limits, clusterId: source.clusterId, archiveId: id }),
    )
    this.tail = tail
    let why = tail.run === null ? 'its last file is missing or damaged' : await this.extend(tail)
    while (why !== null && (await this.startRun(tail, why))) why = await this.extend(tail)
  }

  /** Returns false if this process is no longer wanted. */
  private async startRun(tail: Tail, why: string): Promise<boolean> {
    const { source, random, log, location } = this.options
    if (tail.run !== null) log.error('the archive has a gap', { location, why })
    // A new run is of no use without the backup that would follow.
    this.drains = false
    await this.noteGap(why)
    const positions = Array.from({ length: source.shardCount + 1 }, () => unknownPosition)
    while (positions.includes(unknownPosition)) {
      if (!this.isWanted) return false
      for (const slice of await this.read(positions, 0))
        if (positions[slice.log] === unknownPosition) positions[slice.log] = slice.last
      if (positions.includes(unknownPosition)) await this.rest(roundMs / 4)
    }
    const run = Buffer.from(random.bytes(8)).toString('hex')
    await this.storing(tail.startRun(run, positions))
    return true
  }

  /** Appends until the run ends. Returns the reason, or null if this process is no longer wanted. */
  private async extend(tail: Tail): Promise<string | null> {
    const { clock, onRun } = this.options
    const images = new ImageCopies(this.options, tail.run!, () => this.wake())
    const throughMs = tail.positions.map(() => tail.throughMs)
    const missingSinceMs = new Map<number, number>()
    try {
      while (this.isWanted) {
        const isLast = this.isStopped
        const slices = await this.read(tail.positions, tail.throughMs)
        const taken: ReadSlice[] = []
        for (const slice of slices) {
          const { log, state } = slice
          if (state !== 'missing') missingSinceMs.delete(log)
          else if (!missingSinceMs.has(log)) missingSinceMs.set(log, clock.now())
          if (state === 'lost' || clock.now() - (missingSinceMs.get(log) ?? Number.NaN) > missingMsMax)
            return this.lossOf(log)
          // An entry is stored only after its image.
          const image = state === 'image' ? images.request(slice) : 'copied'
          if (image === 'lost') return `the data of a restore could not be read from ${slice.node}`
          if (image === 'pending') continue
          throughMs[log] = Math.max(throughMs[log]!, slice.throughMs)
          if (slice.entries.length > 0) taken.push(slice)
        }
        const block = { throughMs: Math.min(...throughMs), slices: taken }
        if (taken.length > 0 || block.throughMs > tail.throughMs) await this.storing(tail.append(block))
        this.error = ''
        this.failures = 0
        if (this.run === null && slices.length > 0) {
          this.run = tail.run
          onRun()
        }
        const hasMore =
          slices.some(({ state }) => state === 'more') || taken.some(({ state }) => state === 'image')
        const confirmed = slices.filter(slice => slice.state === 'current' && slice.throughMs > 0)
        if (isLast && confirmed.length === throughMs.length) {
          this.isDrained = true
          this.drains = false
        }
        if (!hasMore) await this.rest(taken.length > 0 ? roundMs : idleRoundMs)
        else if (taken.length === 0) await this.rest(loadingMs)
      }
      return null
    } finally {
      await images.stop()
    }
  }

  private lossOf(log: number): string {
    const shard = log === this.options.source.shardCount ? 'the meta shard' : `shard ${log}`
    return `no node has the next entries of ${shard}: the archive fell behind by more than journal_budget, a disk is nearly full, or "recover --unsafe" was used`
  }

  /** The cluster ignores a gap in an archive that has never had a backup, and one that it knows. */
  private async noteGap(why: string): Promise<void> {
    this.run = null
    await this.options.source.noteGap({ ...this.writer!, why, throughMs: this.tail?.throughMs ?? 0 })
  }

  /** Returns nothing while the cluster does not respond. */
  private async read(positions: readonly LogPosition[], throughMs: number, error = '') {
    try {
      const request = { ...this.writer!, positions: [...positions], throughMs, error }
      return decodeSlices(await this.options.source.read(request))
    } catch (failure) {
      if (isTransient(failure)) return []
      throw failure
    }
  }

  private async storing<Result>(work: Promise<Result>): Promise<Result> {
    this.storingSinceMs = this.options.clock.now()
    return await work.finally(() => {
      this.storingSinceMs = null
    })
  }

  /** Storage that hangs stops the rounds, so a timer reports it. */
  private watch(): void {
    const { clock } = this.options
    this.cancelWatch = clock.after(slowMs, () => {
      this.watch()
      const waitedMs = clock.now() - (this.storingSinceMs ?? clock.now())
      if (waitedMs < slowMs || !this.isWanted) return
      this.error = `the storage has not responded for ${Math.round(waitedMs / 1_000)} s`
      void this.report()
    })
  }

  /** Tells the cluster why nothing is stored, and records a gap as soon as there is one. Never rejects. */
  private async report(): Promise<void> {
    const { writer, tail } = this
    if (writer === null) return
    try {
      const slices = await this.read(tail?.positions ?? [], tail?.throughMs ?? 0, this.error)
      const lost = slices.find(({ state }) => state === 'lost')
      // The storage may have recovered meanwhile, and the rounds then decide.
      if (lost !== undefined && this.error !== '') await this.noteGap(this.lossOf(lost.log))
    } catch {
      // The next report repeats it.
    }
  }

  private rest(ms: number): Promise<void> {
    if (this.hasEnded) return Promise.resolve()
    return new Promise(resolve => {
      const cancel = this.options.clock.after(this.isStopped ? Math.min(ms, roundMs / 4) : ms, resolve)
      this.wake = () => {
        cancel()
        resolve()
      }
    })
  }
}
