import { mkdir, rm, statfs } from 'node:fs/promises'
import { basename, join } from 'node:path'
import type { Job } from '../api/byte-progress.ts'
import { type BackupSource, backUp } from '../backup/dump/backup.ts'
import { sharingThread } from '../backup/dump/pace.ts'
import { bytesOf, type Manifest, readManifest, unfinishedName } from '../backup/format/manifest.ts'
import { jobReporter, ProgressMeter } from '../backup/progress.ts'
import { hasCode, isTransient } from '../errors.ts'
import { type Clock, pause, sleep } from '../lib/clock.ts'
import type { Logger } from '../lib/logger.ts'
import type { BackupRecord } from '../metadata/metadata.ts'
import { freeBytes } from '../system/free-bytes.ts'
import { archiveDirectory, backupName, backupPaths, type ListedBackup, listBackups } from './backup-list.ts'

/**
 * Scheduled backups (`--backup-dir`, `backup --follow`). The leader of the meta shard takes them, so only one runs at a time.
 * Leadership moves, so all nodes should share the directory (backup-list.ts). Each backup reuses unchanged files of the previous
 * one. Old backups are deleted only after a new one is complete.
 */
export interface ScheduleOptions {
  readonly directory: string
  readonly intervalMs: number
  /** The number of complete backups to keep. */
  readonly keep: number
  /** Free space that a backup must leave. */
  readonly reserveBytes: number
  readonly clock: Clock
  readonly log: Logger
  /** Whether this node should take backups now. */
  readonly isResponsible: () => boolean
  /** The backups started by any node, newest first. */
  readonly backups: () => readonly Pick<BackupRecord, 'startedMs' | 'error' | 'restoresEnded'>[]
  /** A backup that started at a lower count lacks restored data. */
  readonly restoresEnded: () => number
  readonly isEmpty: () => Promise<boolean>
  readonly source: () => BackupSource
  /** Shows the progress in the web UI. */
  readonly report: (job: Job) => Promise<void>
  /** Records a backup in the cluster metadata. */
  readonly note: (created: Omit<BackupRecord, 'nodeId'>) => Promise<void>
  /** With continuous backup, each run of the archive needs a backup (archive/archiver.ts). */
  readonly archive?: { readonly run: string | null; covered(run: string): Promise<boolean> } | undefined
  /** Whether this schedule counts and deletes a backup. A node and `backup --follow` may share the directory. */
  readonly isOwn?: (manifest: Manifest) => boolean
  /** Called with the backups that remain after old ones were deleted. */
  readonly onPruned?: (backups: readonly ListedBackup[]) => Promise<void>
}

const pollMs = 10_000
const closeMsMax = 500
const attemptsMax = 10
/** The pause grows by this much after each attempt. */
const attemptPauseMs = 250
/** The longest wait before a failed backup is retried. */
const retryMsMax = 600_000
/** Storage that hangs blocks a thread for each shard, and one for the archive. The journal needs the fourth. */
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

  constructor(options: ScheduleOptions) {
    this.options = options
  }

  start(): void {
    this.cancel = this.options.clock.after(pollMs, () => {
      this.check()
      this.start()
    })
  }

  /** The archive has started a run, or continues one after a failure. The cluster may not know of its backup then. */
  runResumed(): void {
    this.coveredRun = null
    this.check()
  }

  /** Starts a backup if one is needed. */
  check(): void {
    if (this.running !== null || this.stop.signal.aborted || !this.options.isResponsible()) return
    if (!this.isDue() && this.uncoveredRun() === null) return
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
    const { directory, clock, backups, isEmpty, archive } = this.options
    const source = this.options.source()
    let uncovered = this.uncoveredRun()
    // If a check fails, the backup fails too, and reports why.
    const existing = uncovered === null ? [] : await listBackups(directory, source.clusterId).catch(() => [])
    if (existing.some(({ manifest }) => manifest.archive?.run === uncovered)) {
      await this.cover(uncovered!)
      uncovered = null
    }
    if (uncovered === null && !this.isDue()) return
    // A new cluster may replace a lost one. Its empty backup would be the newest in the directory, and would put off the next.
    const isNew = backups().every(({ error }) => error !== '') && (await isEmpty().catch(() => false))
    if (isNew && uncovered === null) return
    // A backup is named after the second in which it starts.
    if (existing.some(({ path }) => basename(path) === backupName(clock.wall()))) await sleep(clock, 1_000)
    const run = archive?.run ?? undefined
    const created = await this.backUp(
      source,
      isNew ? archiveDirectory(directory, source.clusterId) : directory,
      run,
    )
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
    parent: string,
    archiveRun: string | undefined,
  ): Promise<Omit<BackupRecord, 'nodeId'> | null> {
    const { directory, clock, log } = this.options
    const restoresEnded = this.options.restoresEnded()
    const startedMs = Math.floor(clock.wall())
    const path = join(parent, backupName(startedMs))
    const meter = new ProgressMeter(jobReporter('backup', this.options.report))
    let error = ''
    let manifest: Manifest | null = null
    try {
      await mkdir(directory, { recursive: true, mode: 0o700 })
      const previous = (await listBackups(directory, source.clusterId)).at(-1)
      await this.requireFreeSpace(previous?.manifest ?? null)
      const run = {
        directory: path,
        openState: null,
        signal: this.stop.signal,
        hasBarrier: false,
        pace: sharingThread(),
        onProgress: meter.set,
        since: previous?.path ?? null,
        archiveRun,
        shardsAtOnce,
      }
      manifest = await this.retrying(() => backUp(source, run))
      await this.removeOld(path, source.clusterId)
    } catch (cause) {
      // The next leader takes a backup of its own, and deletes this one.
      if (this.stop.signal.aborted || !this.options.isResponsible()) return null
      error = (cause as Error).message.slice(0, 300)
    } finally {
      meter.stop()
    }
    const sum = (field: 'keys' | 'records') =>
      (manifest?.shards ?? []).reduce((all, each) => all + each[field], 0)
    const sums = { keys: sum('keys'), records: sum('records'), bytes: bytesOf(manifest?.shards ?? []) }
    if (error === '') log.info('backup completed', { path, ...sums })
    else log.error('backup failed', { path, why: error })
    const times = { startedMs, finishedMs: Math.floor(clock.wall()) }
    return { directory: path, ...times, ...sums, error, ...(restoresEnded > 0 && { restoresEnded }) }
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
    const { directory, reserveBytes } = this.options
    // The second call blocks the main thread, so storage that hangs must do so in the first.
    await statfs(directory)
    const free = freeBytes(directory)
    const expected = 1.25 * bytesOf(before?.shards ?? [])
    if (free < expected + reserveBytes)
      throw new Error(
        `${directory} has ${free} bytes free, but ${Math.ceil(expected + reserveBytes)} are needed`,
      )
  }

  private async removeOld(latest: string, clusterId: string): Promise<void> {
    const { directory, keep, intervalMs, archive, clock, onPruned, isOwn } = this.options
    // A backup with a damaged manifest is left for the operator to inspect.
    const all = await listBackups(directory, clusterId)
    const complete = all.filter(({ manifest }) => isOwn?.(manifest) ?? true)
    // The extra backups that close gaps must not shorten the time that can be restored, up to twice their number.
    const horizonMs = clock.wall() - (keep - 1) * intervalMs
    const reaching = complete.findLastIndex(({ manifest }) => Date.parse(manifest.started) <= horizonMs)
    const extra = archive === undefined ? 0 : Math.min(keep, Math.max(0, complete.length - keep - reaching))
    const old = new Set(complete.slice(0, -keep - extra).map(({ path }) => path))
    const removed = new Set<string>()
    for (const path of await backupPaths(directory, clusterId)) {
      if (basename(path) >= basename(latest)) continue
      // A stopped node can leave an unfinished backup. Another cluster may share the directory, so its backups are kept.
      const unfinished = await readManifest(path, unfinishedName).catch(() => null)
      if (!old.has(path) && unfinished?.cluster_id !== clusterId) continue
      await rm(path, { recursive: true, force: true })
      removed.add(path)
    }
    await onPruned?.(all.filter(({ path }) => !removed.has(path)))
  }
}
