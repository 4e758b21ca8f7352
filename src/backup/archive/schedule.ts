import type { Job } from '../../base/api/byte-progress.ts'
import { pause, sleep } from '../../base/lib/clock.ts'
import type { BackupRecord } from '../../core/metadata/metadata.ts'
import { type BackupRun, type BackupSource, backUp, isRetriable, resumeMsMax } from '../dump/backup.ts'
import { sharingThread } from '../dump/pace.ts'
import { bytesOf, type Manifest } from '../format/manifest.ts'
import { TakenOver } from '../format/new-file.ts'
import { StorageError } from '../objects/ports.ts'
import { jobReporter, ProgressMeter } from '../progress.ts'
import { nextAges, type StartingBackup } from './ages.ts'
import { archiveIn, type BackupList, backupName, listBackups } from './backup-list.ts'
import { ownAmong, type RetentionOptions, removeBackup, removeOldBackups } from './retention.ts'

/**
 * Scheduled backups (`--backup-dir`, `backup --follow`). One node at a time takes them (node/backup/duty.ts).
 * That duty moves, so all nodes should share the directory (backup-list.ts). In a directory, each backup links unchanged files
 * of the previous one. Old backups are deleted only after a new one is complete.
 */
export interface ScheduleOptions extends RetentionOptions {
  /** Free space that a backup must leave. */
  readonly reserveBytes: number
  /** Whether this node should take backups now. */
  readonly isResponsible: () => boolean
  /** Holds back only the start of a backup. */
  readonly mayStart?: () => boolean
  /** The backups started by any node, newest first. */
  readonly backups: () => readonly Pick<BackupRecord, 'startedMs' | 'error' | 'restoresEnded'>[]
  /** A backup that started at a lower count lacks restored data. */
  readonly restoresEnded: () => number
  readonly isEmpty: () => Promise<boolean>
  readonly source: () => BackupSource
  /** In a node, its share for bulk work (transfer/bulk-share.ts). */
  readonly share?: () => number
  /** Shows the progress in the web UI. */
  readonly report: (job: Job) => Promise<void>
  /** Records a backup in the cluster metadata. */
  readonly note: (created: Omit<BackupRecord, 'nodeId'>) => Promise<void>
  /** With continuous backup, each run of the archive needs a backup (archive/archiver.ts). */
  readonly archive?: ScheduledArchive | undefined
}

/** See upkeep.ts. */
export interface ScheduledArchive {
  readonly run: string | null
  isRestorable(run: string): Promise<boolean>
  covered(run: string): Promise<boolean>
}

/** What a backup depends on. An interrupted one is resumed only while all of this is unchanged. */
interface Occasion {
  readonly isEmpty: boolean
  readonly archiveRun: string | undefined
  readonly restoresEnded: number
}

const pollMs = 10_000
const closeMsMax = 500
const errorCharsMax = 300
/** The most attempts in a row that make no progress. */
const attemptsMax = 10
/** The pause grows by this much after each attempt. */
const attemptPauseMs = 250
/** The longest wait before a failed backup is retried. */
const retryMsMax = 600_000
/** Each compresses on one of the four threads that also sync the journal. */
const shardsAtOnce = 2

export class BackupSchedule {
  private readonly options: ScheduleOptions
  private readonly stop = new AbortController()
  private running: Promise<void> | null = null
  private cancel: () => void = () => {}
  /** The run of the archive that is known to have a backup. */
  private coveredRun: string | null = null
  /** The last backup for an uncovered run. Repeated gaps or failures lengthen the pause after it. */
  private covering = { endedMs: Number.NEGATIVE_INFINITY, pauseMs: 0 }
  private readonly failed = new Set<string>()
  /** When this process last started each backup, on the monotonic clock. */
  private startsMs = new Map<string, number>()
  /** The backup that the next attempt can resume, with the most bytes that it has reached, and when it did. */
  private current: (Occasion & { readonly name: string; doneBytes: number; advancedMs: number }) | null = null

  constructor(options: ScheduleOptions) {
    this.options = options
  }

  start(): void {
    this.cancel = this.options.clock.after(pollMs, () => {
      void this.check()
      this.start()
    })
  }

  /** The archive has started a run, continues one after a failure, or has lost a file. */
  checkCoverage(): void {
    this.coveredRun = null
    void this.check()
  }

  /** Starts a backup if one is needed, and resolves when that has ended. Never rejects. */
  async check(): Promise<void> {
    if (this.running !== null || this.stop.signal.aborted || !this.options.isResponsible()) return
    if (this.options.mayStart?.() === false || (!this.isDue() && this.uncoveredRun() === null)) return
    const fail = ({ message }: Error) =>
      this.options.log.warn('cannot record a backup in the cluster', { why: message })
    this.running = this.run()
      .catch(fail)
      .finally(() => (this.running = null))
    await this.running
  }

  /** Aborts a running backup. A stopping node does not wait for other nodes to notice. */
  async close(): Promise<void> {
    this.cancel()
    this.stop.abort(new Error('the node is stopping'))
    if (this.running !== null) await Promise.race([this.running, sleep(this.options.clock, closeMsMax)])
  }

  private isDue(): boolean {
    const { backups, restoresEnded, plan, clock } = this.options
    const { intervalMs } = plan()
    const [last] = backups()
    if (last === undefined || (last.restoresEnded ?? 0) < restoresEnded()) return true
    const pauseMs = last.error === '' ? intervalMs : Math.min(intervalMs, retryMsMax)
    // After the clock has stepped back, it would be long until the next backup.
    return Math.abs(clock.wall() - last.startedMs) >= pauseMs
  }

  private uncoveredRun(): string | null {
    const { archive, clock } = this.options
    const isPausing = clock.now() < this.covering.endedMs + this.covering.pauseMs
    return archive === undefined || archive.run === this.coveredRun || isPausing ? null : archive.run
  }

  private async run(): Promise<void> {
    const { clock, backups, restoresEnded, isEmpty, archive } = this.options
    const source = this.options.source()
    let uncovered = this.uncoveredRun()
    // If a check fails, the backup fails too, and reports why.
    if (uncovered !== null && (await archive!.isRestorable(uncovered).catch(() => false))) {
      await this.cover(uncovered)
      uncovered = null
    }
    if (uncovered === null && !this.isDue()) return
    // A new cluster may replace a lost one. Its empty backup would be the newest in the directory, and would put off the next.
    const isNew = backups().every(({ error }) => error !== '') && (await isEmpty().catch(() => false))
    if (isNew && uncovered === null) return
    const run = archive?.run ?? undefined
    const created = await this.backUp(source, {
      isEmpty: isNew,
      archiveRun: run,
      restoresEnded: restoresEnded(),
    })
    if (created === null) return
    if (uncovered !== null) {
      const isRepeated = clock.now() < this.covering.endedMs + 2 * retryMsMax
      const pauseMs = isRepeated ? Math.min(retryMsMax, 2 * this.covering.pauseMs) : pollMs / 2
      this.covering = { endedMs: clock.now(), pauseMs }
    }
    if (!isNew || created.error !== '') await this.options.note(created)
    if (run !== undefined && created.error === '') await this.cover(run)
  }

  private async cover(run: string): Promise<void> {
    if (await this.options.archive!.covered(run)) this.coveredRun = run
  }

  /** Returns null if it was aborted. */
  private async backUp(
    source: BackupSource,
    occasion: Occasion,
  ): Promise<Omit<BackupRecord, 'nodeId'> | null> {
    const { storage, clock, log, isResponsible } = this.options
    const { clusterId } = source
    const { isEmpty, archiveRun, restoresEnded } = occasion
    const parent = isEmpty ? archiveIn(storage, clusterId) : storage
    const [startedMs, atMs] = [Math.floor(clock.wall()), clock.now()]
    let name = backupName(startedMs)
    const meter = new ProgressMeter(jobReporter('backup', this.options.report))
    let error = ''
    let retentionError = ''
    let manifest: Manifest | null = null
    try {
      if (storage.store.isRemote) await storage.probe()
      const list = await listBackups(storage, clusterId)
      const current = await this.resumeOrStart(list, occasion, startedMs)
      name = current.name
      const run: BackupRun = {
        storage: parent.within(name).patient(why => log.warn('a backup waits for its storage', { why })),
        openState: null,
        signal: this.stop.signal,
        hasBarrier: false,
        pace: sharingThread(this.options.share),
        onProgress: amounts => {
          meter.set(amounts)
          if (amounts.doneBytes <= current.doneBytes) return
          current.doneBytes = amounts.doneBytes
          current.advancedMs = clock.now()
        },
        // A bucket has no links, and a copy through this process would cost more than the cluster's.
        since: storage.store.isRemote ? null : (list.backups.at(-1)?.storage ?? null),
        archiveRun,
        ages: this.agesAt(list, atMs, { name, startedMs, isEmpty }),
        shardsAtOnce,
      }
      manifest = await this.retrying(current, () => backUp(source, run)).catch((cause: unknown) => {
        if (!(cause instanceof TakenOver)) this.failed.add(run.storage.path)
        if (!(cause instanceof StorageError || isRetriable(cause))) this.current = null
        throw cause
      })
      const latest = { name, clusterId, failed: this.failed }
      // The backup is complete whatever happens here, and the next one tries again.
      if (isResponsible())
        await removeOldBackups(this.options, latest).then(
          () => this.failed.clear(),
          ({ message }: Error) => {
            retentionError = message.slice(0, errorCharsMax)
            log.error('cannot delete old backups', { why: message })
          },
        )
    } catch (cause) {
      // The next leader takes a backup of its own.
      if (this.stop.signal.aborted || !isResponsible()) return null
      error = (cause as Error).message.slice(0, errorCharsMax)
    } finally {
      meter.stop()
    }
    const path = parent.pathOf(name)
    const sum = (field: 'keys' | 'records') =>
      (manifest?.shards ?? []).reduce((all, each) => all + each[field], 0)
    const sums = { keys: sum('keys'), records: sum('records'), bytes: bytesOf(manifest?.shards ?? []) }
    if (error === '') log.info('backup completed', { path, ...sums })
    else log.error('backup failed', { path, why: error })
    const times = { startedMs, finishedMs: Math.max(startedMs, Math.floor(clock.wall())) }
    return {
      directory: path,
      ...times,
      ...sums,
      error,
      ...(restoresEnded > 0 && { restoresEnded }),
      ...(retentionError !== '' && { retentionError }),
    }
  }

  private agesAt(list: BackupList, atMs: number, starting: Omit<StartingBackup, 'measuredSince'>) {
    const known = ownAmong(list.backups, this.options).map(({ name, manifest: { started, ages } }) => ({
      name,
      startedMs: ages?.started_ms ?? Date.parse(started),
      ages,
    }))
    const unreadable = list.unreadable.map(({ name }) => name)
    const listed = new Set([...known.map(({ name }) => name), ...unreadable])
    this.startsMs = new Map([...this.startsMs].filter(([name]) => listed.has(name))).set(starting.name, atMs)
    const measuredSince = (name: string) => (this.startsMs.has(name) ? atMs - this.startsMs.get(name)! : null)
    return nextAges(this.options.plan(), known, unreadable, { ...starting, measuredSince })
  }

  /** Chooses the folder. A backup that has failed only for a temporary reason keeps its finished shards. */
  private async resumeOrStart(
    { backups, unfinished, unreadable }: BackupList,
    occasion: Occasion,
    startedMs: number,
  ): Promise<NonNullable<BackupSchedule['current']>> {
    const { clock, log } = this.options
    const { current } = this
    const mayResume =
      current !== null &&
      unfinished.some(({ name }) => name === current.name) &&
      clock.now() - current.advancedMs < resumeMsMax &&
      (['isEmpty', 'archiveRun', 'restoresEnded'] as const).every(fact => current[fact] === occasion[fact])
    if (mayResume) return current
    // A backup that keeps failing would otherwise leave most of a copy every ten minutes.
    for (const folder of unfinished.filter(({ path }) => this.failed.has(path)))
      await removeBackup(folder.storage).catch(({ message }: Error) =>
        log.error('cannot delete a failed backup', { why: message }),
      )
    await this.requireFreeSpace(backups.at(-1)?.manifest ?? null)
    // A backup is named after the second in which it starts, and another process may just have started one.
    const taken = new Set([...backups, ...unfinished, ...unreadable].map(({ name }) => name))
    let namedMs = startedMs
    while (taken.has(backupName(namedMs))) namedMs += 1_000
    this.current = { ...occasion, name: backupName(namedMs), doneBytes: 0, advancedMs: clock.now() }
    return this.current
  }

  /** Each attempt resumes from the complete shards. */
  private async retrying(progress: { readonly doneBytes: number }, attempt: () => Promise<Manifest>) {
    for (let attempts = 1; ; attempts++) {
      const { doneBytes } = progress
      try {
        return await attempt()
      } catch (error) {
        if (progress.doneBytes > doneBytes) attempts = 1
        if (!isRetriable(error) || attempts === attemptsMax || !this.options.isResponsible()) throw error
        await pause(attempts * attemptPauseMs, this.stop.signal)
        this.stop.signal.throwIfAborted()
      }
    }
  }

  /** Throws unless the reserve would remain free after a backup 25% larger than the previous one. */
  private async requireFreeSpace(before: Manifest | null): Promise<void> {
    const { storage, reserveBytes } = this.options
    const free = (await storage.store.freeBytes?.()) ?? Number.POSITIVE_INFINITY
    const expected = 1.25 * bytesOf(before?.shards ?? [])
    if (free < expected + reserveBytes)
      throw new Error(
        `${storage.path} has ${free} bytes free, but ${Math.ceil(expected + reserveBytes)} are needed`,
      )
  }
}
