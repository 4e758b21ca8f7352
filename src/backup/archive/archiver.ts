/**
 * Copies the committed entries of all shards into an archive, for `backup_continuous` and `backup --follow` alike.
 *
 * The cluster never waits for it. Each round reports the positions that are durable, which lets the nodes free those entries, and
 * stores what follows as one file. If the nodes had to free entries before that, or their logs have another history, the archive has
 * a *gap*: it records that in the cluster, and starts a new run at the current positions.
 * Only a backup from within a run can be rolled forward by it.
 *
 * A run continues through a doubling. The archive first gets the last entries of all parents, and the nodes meanwhile retain those
 * of the children.
 */
import { hasCode, isTransient, RoundhouseError } from '../../base/errors.ts'
import { type Clock, Pause } from '../../base/lib/clock.ts'
import type { Logger } from '../../base/lib/logger.ts'
import type { Random } from '../../base/lib/prng.ts'
import { decodeExcerpts, type LogPosition, type ReadExcerpt } from '../../cluster/shard/archive/excerpts.ts'
import { ImageCopies } from './image-copies.ts'
import { paceOf } from './pace.ts'
import type { ArchiveSource, ArchiveWriterId } from './ports.ts'
import { Overtaken, Tail, type TailOptions } from './tail.ts'
import { hasLiveWriter, isOriginal, type LastStored, otherHistory, secondCluster } from './takeover.ts'

export interface ArchiverOptions extends Pick<TailOptions, 'storage' | 'compresses' | 'onStored'> {
  readonly id: string
  /** Tells operators where the files are. */
  readonly location: string
  readonly source: ArchiveSource
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  /** Whether this process should write the archive now. */
  readonly isResponsible: () => boolean
  /** The operator has confirmed that this cluster replaces the one whose history the archive has (takeover.ts). */
  readonly mayTakeOver?: boolean
  /** Called when `run` has become known. */
  readonly onRun: () => void
  /** Called when another writer has taken over, or another cluster responds. Unless it stops this one, the archive is taken back. */
  readonly onTaken?: (error: Error) => void
}

/** Why a run cannot continue. */
interface Gap {
  readonly why: string
  /** Whether the cluster has another history than the archive. */
  readonly isFork: boolean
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
const unknownPosition: LogPosition = { index: 0, term: 0, clockMs: 0, fingerprint: 0 }

export class Archiver {
  /** The run that is being extended, once the nodes are known to have its next entries. */
  run: string | null = null
  /** Whether another cluster writes to the archive, or may do so. */
  isContested = false
  private readonly options: ArchiverOptions
  private writer: (ArchiveWriterId & { readonly nonce: number }) | null = null
  private tail: Tail | null = null
  private lastStored: LastStored | null = null
  /** Set for good once the archive is known to be another cluster's. If that one is lost, its archive is needed all the more. */
  private rejection: Error | null = null
  private isProbed = false
  private isOvertaken = false
  /** The last failure of the storage, until a round succeeds. */
  private error = ''
  private failures = 0
  /** Since when the storage has been working on one step, on the monotonic clock. */
  private storingSinceMs: number | null = null
  private isStopped = false
  private drains = false
  private isDrained = false
  private readonly pause = new Pause()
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
    this.pause.wake()
    await this.ended
    return this.isDrained
  }

  /** True until it knows that the archive belongs to this cluster. False after a failure, which must not stop scheduled backups. */
  get isUndecided(): boolean {
    return this.run === null && this.error === '' && this.isWanted
  }

  /** The number of the last round that is known to be stored. */
  get sequence(): number {
    return this.tail?.sequence ?? 0
  }

  /** Tells the cluster that the run can be restored, or why it cannot. Returns false if that run is not being extended. */
  async noteCoverage(run: string, why?: string): Promise<boolean> {
    if (this.writer === null || run !== this.run) return false
    const { id, writer } = this.writer
    await this.options.source.noteGap({
      id,
      writer,
      throughMs: 0,
      ...(why && { why: why.slice(0, textMax) }),
    })
    return true
  }

  /** A writer that has not noticed a long pause can find its next numbers free, because they were merged. A listing shows that. */
  noteLastFile(sequence: number): void {
    // One round may be in flight.
    if (sequence > this.sequence + 1) this.isOvertaken = true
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
        this.resign()
      } catch (error) {
        const why = (error as Error).message.slice(0, textMax)
        if (hasCode(error, 'ARCHIVE_TAKEN', 'WRONG_CLUSTER')) {
          this.resign()
          this.drains = false
          onTaken?.(error as Error)
        } else if (!(error instanceof Overtaken) && !this.hasEnded) {
          if (error === this.rejection) onTaken?.(error as Error)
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

  private resign(): void {
    this.writer = this.tail = this.lastStored = null
  }

  /** Returns when this process is no longer wanted. */
  private async archive(): Promise<void> {
    const { id, location, storage, source, random } = this.options
    if (this.writer === null) {
      const nonce = random.below(2 ** 32)
      this.writer = {
        id,
        nonce,
        writer: await source.open({ id, location: location.slice(-textMax), nonce }),
      }
    }
    if (this.rejection !== null) throw this.rejection
    if (!this.isProbed) await this.storing(storage.probe())
    this.isProbed = true
    this.isOvertaken = false
    // The files are read only after the previous writer is locked out.
    const tail = await this.storing(this.openTail(this.writer))
    this.tail = tail
    let gap = this.gapBefore(tail) ?? (await this.extend(tail))
    while (gap !== null && (await this.startRun(tail, gap))) gap = await this.extend(tail)
  }

  private gapBefore(tail: Tail): Gap | null {
    if (tail.run === null) return { why: 'its last file is missing or damaged', isFork: false }
    // In this cluster, only a successor can start a run behind this writer's files, and recording the gap then fails.
    const isTakenBack = this.lastStored !== null && !tail.isOwn && tail.run !== this.lastStored.run
    return isTakenBack ? { why: secondCluster, isFork: true } : null
  }

  private openTail({ id, writer, nonce }: NonNullable<Archiver['writer']>): Promise<Tail> {
    const { storage, source, compresses, onStored } = this.options
    return Tail.open({
      storage,
      compresses,
      identity: { cluster_id: source.clusterId, archive_id: id, writer, nonce },
      onStored: (name, header, block) => {
        this.lastStored = { run: header.run, throughMs: block.throughMs }
        this.isContested = false
        onStored(name, header, block)
      },
    })
  }

  /** Returns false if this process is no longer wanted. */
  private async startRun(tail: Tail, gap: Gap): Promise<boolean> {
    const { source, random, log, location, storage, clock } = this.options
    const { lastStored } = this
    const takesBack =
      gap.isFork && lastStored !== null && isOriginal(tail, this.writer!.writer, lastStored, storage)
    const why = takesBack ? secondCluster : gap.why
    // A new run is of no use without the backup that would follow.
    this.drains = false
    // This also confirms that no other writer of this cluster has taken over.
    await this.noteGap(why)
    if (tail.sequence > 0) log.error('the archive has a gap', { location, why })
    if (!tail.isOwn && !takesBack) {
      if (gap.isFork && this.options.mayTakeOver !== true) this.reject(otherHistory)
      await this.requireSilence(tail)
    }
    let positions = [unknownPosition]
    while (positions.includes(unknownPosition)) {
      if (!this.isWanted) return false
      const length = (await source.shardCount()) + 1
      if (length !== positions.length) positions = Array.from({ length }, () => unknownPosition)
      for (const { log, last, clockMs } of await this.read(positions, 0))
        if (positions[log] === unknownPosition) positions[log] = { ...last, clockMs, fingerprint: 0 }
      if (positions.includes(unknownPosition)) await this.rest(roundMs / 4)
    }
    const run = Buffer.from(random.bytes(8)).toString('hex')
    const forkMs = takesBack ? lastStored.throughMs : gap.isFork ? tail.throughMs || clock.wall() : null
    await this.storing(tail.startRun(run, positions, forkMs && Math.floor(forkMs)))
    return true
  }

  /** Throws BACKUP if another cluster is writing to the archive (takeover.ts). */
  private async requireSilence(tail: Tail): Promise<void> {
    const { storage, clock } = this.options
    const wait = async (ms: number) => {
      for (const untilMs = clock.now() + ms; this.isWanted && clock.now() < untilMs; )
        await this.rest(untilMs - clock.now())
      return this.isWanted
    }
    this.isContested = true
    if (!(await hasLiveWriter(storage, tail, wait))) return
    // A successor in this cluster would add files too.
    await this.noteGap(secondCluster)
    this.reject(`${secondCluster}; give the clone another place for its backups, and restart this process`)
  }

  private reject(why: string): never {
    this.isContested = true
    this.rejection = new RoundhouseError('BACKUP', { directory: this.options.location.slice(-100), why })
    throw this.rejection
  }

  /** Adds rounds until the run ends. Returns null if this process is no longer wanted. Throws Overtaken. */
  private async extend(tail: Tail): Promise<Gap | null> {
    const { clock, onRun, storage } = this.options
    const logs = { run: tail.run!, doublings: tail.doublings }
    const images = new ImageCopies(this.options, logs, () => this.pause.wake())
    const throughMs = tail.positions.map(() => tail.throughMs)
    const missingSinceMs = new Map<number, number>()
    const { idleMs, silenceMs } = paceOf(storage)
    let storedMs = Number.NEGATIVE_INFINITY
    let activeWallMs = clock.wall()
    try {
      while (this.isWanted) {
        const isLast = this.isStopped
        // The rounds that were not stored had no entries, so the archive is complete through their time too.
        const excerpts = await this.read(tail.positions, Math.min(...throughMs))
        if (this.isOvertaken) throw new Overtaken()
        const diverged = excerpts.find(({ state }) => state === 'diverged')
        if (diverged !== undefined) return this.gapIn(diverged)
        const taken: ReadExcerpt[] = []
        for (const excerpt of excerpts) {
          const { log, state } = excerpt
          if (state !== 'missing') missingSinceMs.delete(log)
          else if (!missingSinceMs.has(log)) missingSinceMs.set(log, clock.now())
          if (state === 'lost' || clock.now() - (missingSinceMs.get(log) ?? Number.NaN) > missingMsMax)
            return this.gapIn(excerpt)
          // An entry is stored only after its image.
          const image = state === 'image' ? images.request(excerpt) : 'copied'
          if (image === 'lost')
            return { why: `the data of a restore could not be read from ${excerpt.node}`, isFork: false }
          if (image === 'pending') continue
          throughMs[log] = Math.max(throughMs[log]!, excerpt.throughMs)
          if (excerpt.entries.length > 0) taken.push(excerpt)
        }
        const block = { throughMs: Math.min(...throughMs), excerpts: taken }
        const confirmed = excerpts.filter(excerpt => excerpt.state === 'current' && excerpt.throughMs > 0)
        // `latest` leaves out the entries that are stamped after the last block's time.
        const hasLater = tail.positions.some(({ clockMs = 0 }) => clockMs > tail.throughMs)
        const completes = (hasLater || isLast) && block.throughMs > tail.throughMs
        const isDue = confirmed.length > 0 && clock.now() - storedMs >= idleMs
        const haveSplit = excerpts.filter(({ state }) => state === 'split').length === throughMs.length - 1
        // That leaves the meta shard. It has nothing more either, so no entry of a parent depends on a later file (causality.ts).
        const doubles = haveSplit && confirmed.length > 0 && taken.length === 0
        if (taken.length > 0 || completes || isDue || doubles) {
          // Another cluster may have taken over meanwhile, and merged the next numbers. Only this clock counts a suspension.
          if (clock.wall() - activeWallMs >= silenceMs) throw new Overtaken()
          storedMs = clock.now()
          activeWallMs = clock.wall()
          await this.storing(doubles ? tail.appendDoubled(block) : tail.append(block))
        }
        if (doubles) return await this.extend(tail)
        this.error = ''
        this.failures = 0
        if (this.run === null && excerpts.length > 0 && tail.isOwn) {
          this.run = tail.run
          onRun()
        }
        const hasMore =
          excerpts.some(({ state }) => state === 'more') || taken.some(({ state }) => state === 'image')
        if (isLast && confirmed.length === throughMs.length) {
          this.isDrained = true
          this.drains = false
        }
        if (haveSplit) await this.rest(taken.length > 0 ? loadingMs : roundMs / 4)
        else if (!hasMore) await this.rest(taken.length > 0 ? roundMs : idleRoundMs)
        else if (taken.length === 0) await this.rest(loadingMs)
      }
      return null
    } finally {
      await images.stop()
    }
  }

  private gapIn({ log, state }: ReadExcerpt): Gap {
    const shard = log === this.tail!.positions.length - 1 ? 'the meta shard' : `shard ${log}`
    const isFork = state === 'diverged'
    const why = isFork
      ? `${shard} has another history than the archive: a node went back to an old volume, this cluster is a clone, or "recover --unsafe" was used`
      : `no node has the next entries of ${shard}: the archive fell behind by more than journal_budget, was stopped during a doubling, or a disk is nearly full`
    return { why, isFork }
  }

  /** The cluster ignores a gap in an archive that has never had a backup, and one that it knows. */
  private async noteGap(why: string): Promise<void> {
    this.run = null
    const { id, writer } = this.writer!
    await this.options.source.noteGap({ id, writer, why, throughMs: this.tail?.throughMs ?? 0 })
  }

  /** Returns nothing while the cluster does not respond. */
  private async read(positions: readonly LogPosition[], throughMs: number, error = '') {
    try {
      const { id, writer } = this.writer!
      const request = { id, writer, positions: [...positions], throughMs, error }
      return decodeExcerpts(await this.options.source.read(request))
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
      const excerpts = await this.read(tail?.positions ?? [], tail?.throughMs ?? 0, this.error)
      const lost = excerpts.find(({ state }) => state === 'lost' || state === 'diverged')
      // The storage may have recovered meanwhile, and the rounds then decide.
      if (lost !== undefined && this.error !== '') await this.noteGap(this.gapIn(lost).why)
    } catch {
      // The next report repeats it.
    }
  }

  private rest(ms: number): Promise<void> {
    if (this.hasEnded) return Promise.resolve()
    return this.pause.wait(this.isStopped ? Math.min(ms, roundMs / 4) : ms, this.options.clock)
  }
}
