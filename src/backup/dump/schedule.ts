import { mkdir, readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { Job } from '../../api/byte-progress.ts'
import { type Clock, sleep } from '../../lib/clock.ts'
import type { Logger } from '../../lib/logger.ts'
import type { BackupRecord } from '../../metadata/metadata.ts'
import { freeBytes } from '../../system/free-bytes.ts'
import { bytesOf, type Manifest, manifestName, readManifest, unfinishedName } from '../format/manifest.ts'
import { jobReporter, ProgressMeter } from '../progress.ts'
import { type BackupSource, backUp } from './backup.ts'
import { sharingThread } from './pace.ts'

/**
 * Scheduled backups (`--backup-dir`). The leader of the meta shard takes them, so only one runs at a time. Leadership
 * moves, so all nodes should share the directory. Each backup goes into a subdirectory named after its start time and
 * reuses unchanged files of the previous one. Old backups are deleted only after a new one is complete.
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
}

const pollMs = 10_000
const closeMsMax = 500
/** The longest wait before a failed backup is retried. */
const retryMsMax = 600_000
const ownName = /^\d{4}-\d\d-\d\dT\d\d-\d\d-\d\dZ$/

export class BackupSchedule {
  private readonly options: ScheduleOptions
  private readonly stop = new AbortController()
  private running: Promise<void> | null = null
  private cancel: () => void = () => {}

  constructor(options: ScheduleOptions) {
    this.options = options
  }

  start(): void {
    this.cancel = this.options.clock.after(pollMs, () => {
      if (this.running === null && this.isDue())
        this.running = this.run().finally(() => (this.running = null))
      this.start()
    })
  }

  /** Aborts a running backup. A stopping node does not wait for other nodes to notice. */
  async close(): Promise<void> {
    this.cancel()
    this.stop.abort(new Error('the node is stopping'))
    if (this.running !== null) await Promise.race([this.running, sleep(this.options.clock, closeMsMax)])
  }

  private isDue(): boolean {
    const { isResponsible, backups, restoresEnded, intervalMs, clock } = this.options
    if (!isResponsible()) return false
    const [last] = backups()
    if (last === undefined || (last.restoresEnded ?? 0) < restoresEnded()) return true
    const pauseMs = last.error === '' ? intervalMs : Math.min(intervalMs, retryMsMax)
    return clock.wall() >= last.startedMs + pauseMs
  }

  private async run(): Promise<void> {
    const { directory, clock, log, note, backups, isEmpty } = this.options
    // A new cluster may replace a lost one. Its empty backup would be the newest in the directory, and would put off the next.
    // If the check fails, the backup fails too, and reports why.
    if (backups().every(({ error }) => error !== '') && (await isEmpty().catch(() => false))) return
    const restoresEnded = this.options.restoresEnded()
    const startedMs = Math.floor(clock.wall())
    const name = new Date(startedMs).toISOString().replace(/\.\d+/, '').replaceAll(':', '-')
    const path = join(directory, name)
    const meter = new ProgressMeter(jobReporter('backup', this.options.report))
    let error = ''
    let manifest: Manifest | null = null
    try {
      const source = this.options.source()
      await mkdir(directory, { recursive: true, mode: 0o700 })
      const complete = await this.complete(source.clusterId)
      this.requireFreeSpace(complete.at(-1)?.manifest ?? null)
      manifest = await backUp(source, {
        directory: path,
        openState: null,
        signal: this.stop.signal,
        hasBarrier: false,
        pace: sharingThread(),
        onProgress: meter.set,
        since: complete.length === 0 ? null : join(directory, complete.at(-1)!.name),
      })
      await this.removeOld(name, source.clusterId)
    } catch (cause) {
      if (this.stop.signal.aborted) return
      error = (cause as Error).message.slice(0, 300)
    } finally {
      meter.stop()
    }
    const sum = (field: 'keys' | 'records') =>
      (manifest?.shards ?? []).reduce((all, each) => all + each[field], 0)
    const sums = { keys: sum('keys'), records: sum('records'), bytes: bytesOf(manifest?.shards ?? []) }
    if (error === '') log.info('backup completed', { path, ...sums })
    else log.error('backup failed', { path, why: error })
    const created = {
      directory: path,
      startedMs,
      finishedMs: Math.floor(clock.wall()),
      ...sums,
      error,
      ...(restoresEnded > 0 && { restoresEnded }),
    }
    await note(created).catch((cause: Error) =>
      log.warn('cannot record the backup in the cluster metadata', { why: cause.message }),
    )
  }

  /** The complete backups of this cluster, oldest first. */
  private async complete(clusterId: string): Promise<{ name: string; manifest: Manifest }[]> {
    const names = (await readdir(this.options.directory)).filter(name => ownName.test(name)).sort()
    const found = await Promise.all(
      names.map(async name => {
        const path = join(this.options.directory, name)
        // A backup with a damaged manifest is left for the operator to inspect.
        return { name, manifest: await readManifest(path, manifestName).catch(() => null) }
      }),
    )
    return found.flatMap(({ name, manifest }) =>
      manifest?.cluster_id === clusterId ? [{ name, manifest }] : [],
    )
  }

  /** Throws unless the reserve would remain free after a backup 25% larger than the previous one. */
  private requireFreeSpace(before: Manifest | null): void {
    const { directory, reserveBytes } = this.options
    const free = freeBytes(directory)
    const expected = 1.25 * bytesOf(before?.shards ?? [])
    if (free < expected + reserveBytes)
      throw new Error(
        `${directory} has ${free} bytes free, but ${Math.ceil(expected + reserveBytes)} are needed`,
      )
  }

  private async removeOld(latest: string, clusterId: string): Promise<void> {
    const { directory, keep } = this.options
    const complete = (await this.complete(clusterId)).map(({ name }) => name)
    const retained = new Set(complete.slice(-keep))
    for (const name of await readdir(directory)) {
      if (!ownName.test(name) || name >= latest) continue
      // A stopped node can leave an unfinished backup. Another cluster may share the directory, so its backups are kept.
      const unfinished = await readManifest(join(directory, name), unfinishedName).catch(() => null)
      const isOld = complete.includes(name) && !retained.has(name)
      if (isOld || unfinished?.cluster_id === clusterId)
        await rm(join(directory, name), { recursive: true, force: true })
    }
  }
}
