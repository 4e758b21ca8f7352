import type { Job } from '../api/byte-progress.ts'
import { type BackupSource, backUp } from '../backup/dump/backup.ts'
import { sharingThread } from '../backup/dump/pace.ts'
import { bytesOf, type Manifest } from '../backup/format/manifest.ts'
import { TakenOver } from '../backup/format/new-file.ts'
import { jobReporter, ProgressMeter } from '../backup/progress.ts'
import { hasCode, isTransient } from '../errors.ts'
import { pause, sleep } from '../lib/clock.ts'
import type { BackupRecord } from '../metadata/metadata.ts'
import type { Storage } from '../objects/storage.ts'
import { archiveIn, backupName, listBackups } from './backup-list.ts'
import { type RetentionOptions, removeBackup, removeOldBackups } from './retention.ts'

/**
 * Scheduled backups (`--backup-dir`, `backup --follow`). The leader of the meta shard takes them, so only one runs at a time.
 * Leadership moves, so all nodes should share the directory (backup-list.ts). In a directory, each backup links unchanged files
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

const pollMs = 10_000
const closeMsMax = 500
const errorCharsMax = 300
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

  constructor(options: ScheduleOptions) {
    this.options = options
  }

  start(): void {
    this.cancel = this.options.clock.after(pollMs, () => {
      this.check()
      this.start()
    })
  }

  /** The archive has started a run, continues one after a failure, or has lost a file. */
  checkCoverage(): void {
    this.coveredRun = null
    this.check()
  }

  /** Starts a backup if one is needed. */
  check(): void {
    if (this.running !== null || this.stop.signal.aborted || !this.options.isResponsible()) return
    if (this.options.mayStart?.() === false || (!this.isDue() && this.uncoveredRun() === null)) return
    const fail = ({ message }: Error) =>
      this.options.log.warn('cannot record a backup in the cluster', { why: message })
    this.running = this.run()
      .catch(fail)
      .finally(() => (this.running = null))
  }

  /** Aborts a running backup. A stopping node does not wait for other nodes to notice. */
  async close(): Promise<void> {
    this.cancel()
    this.stop.abort(new Error('the node is stopping'))
    if (this.running !== null) await Promise.race([this.running, sleep(this.options.clock, closeMsMax)])
  }

  private isDue(): boolean {
    const { backups, restoresEnded, intervalMs, clock } = this.options
    const [last] = backups()
    if (last === undefined || (last.restoresEnded ?? 0) < restoresEnded()) return true
    const pauseMs = last.error === '' ? intervalMs : Math.min(intervalMs, retryMsMax)
    return clock.wall() >= last.startedMs + pauseMs
  }

  private uncoveredRun(): string | null {
    const { archive, clock } = this.options
    const isPausing = clock.now() < this.covering.endedMs + this.covering.pauseMs
    return archive === undefined || archive.run === this.coveredRun || isPausing ? null : archive.run
  }

  private async run(): Promise<void> {
    const { storage, clock, backups, isEmpty, archive } = this.options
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
    const created = await this.backUp(source, isNew ? archiveIn(storage, source.clusterId) : storage, run)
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
    parent: Storage,
    archiveRun: string | undefined,
  ): Promise<Omit<BackupRecord, 'nodeId'> | null> {
    const { storage, clock, log, archive, isResponsible } = this.options
    const { clusterId } = source
    const restoresEnded = this.options.restoresEnded()
    let startedMs = Math.floor(clock.wall())
    const meter = new ProgressMeter(jobReporter('backup', this.options.report))
    let error = ''
    let retentionError = ''
    let manifest: Manifest | null = null
    try {
      if (storage.store.isRemote) await storage.probe()
      const { backups, unfinished, unreadable } = await listBackups(storage, clusterId)
      const previous = backups.at(-1)
      // A backup that keeps failing would otherwise leave most of a copy every ten minutes.
      for (const folder of unfinished.filter(({ path }) => this.failed.has(path)))
        await removeBackup(folder.storage).catch(({ message }: Error) =>
          log.error('cannot delete a failed backup', { why: message }),
        )
      await this.requireFreeSpace(previous?.manifest ?? null)
      // A backup is named after the second in which it starts, and another process may just have started one.
      const taken = new Set([...backups, ...unfinished, ...unreadable].map(({ name }) => name))
      while (taken.has(backupName(startedMs))) startedMs += 1_000
      const run = {
        storage: parent.within(backupName(startedMs)),
        openState: null,
        signal: this.stop.signal,
        hasBarrier: false,
        pace: sharingThread(this.options.share),
        onProgress: meter.set,
        // A bucket has no links, and a copy through this process would cost more than the cluster's.
        since: storage.store.isRemote ? null : (previous?.storage ?? null),
        archiveRun,
        shardsAtOnce,
      }
      manifest = await this.retrying(() => backUp(source, run)).catch((cause: unknown) => {
        if (!(cause instanceof TakenOver)) this.failed.add(run.storage.path)
        throw cause
      })
      const latest = {
        name: backupName(startedMs),
        clusterId,
        isContinuous: archive !== undefined,
        failed: this.failed,
      }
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
    const path = parent.pathOf(backupName(startedMs))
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

  /** Leaders move, and a node that restarts loses the copies that it holds. Each attempt resumes from the complete shards. */
  private async retrying(attempt: () => Promise<Manifest>): Promise<Manifest> {
    for (let attempts = 1; ; attempts++)
      try {
        return await attempt()
      } catch (error) {
        const isRetriable = isTransient(error) || hasCode(error, 'NO_SUCH_TRANSFER')
        if (!isRetriable || attempts === attemptsMax || !this.options.isResponsible()) throw error
        await pause(attempts * attemptPauseMs, this.stop.signal)
        this.stop.signal.throwIfAborted()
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
