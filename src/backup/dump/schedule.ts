import { mkdir, readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { type Clock, sleep } from '../../lib/clock.ts'
import type { Logger } from '../../lib/logger.ts'
import { freeBytes } from '../../log/free-bytes.ts'
import type { BackupRecord } from '../../node/ports.ts'
import type { StateStore } from '../../shard/ports.ts'
import { bytesOf, type Manifest, manifestName, readManifest, unfinishedName } from '../format/manifest.ts'
import { type BackupSource, backUp } from './backup.ts'
import { sharingThread } from './pace.ts'

/**
 * Backups that a cluster makes by itself (`--backup-dir`). The leader of the meta shard makes them, so there is one at a time;
 * it may be another node tomorrow, so the directory should be one that all nodes see. Each goes into a directory of its own,
 * named after its time, and takes what has not changed from the one before. Old ones go only after a new one is complete.
 */
export interface ScheduleOptions {
  readonly directory: string
  /** For copies of shards, on a disk of this machine. */
  readonly work: string
  readonly intervalMs: number
  /** So many complete ones stay. */
  readonly keep: number
  /** Free space that a backup must leave. */
  readonly reserveBytes: number
  readonly clock: Clock
  readonly log: Logger
  readonly openState: (directory: string) => Promise<StateStore>
  /** Whether it is this node's task now. */
  readonly isResponsible: () => boolean
  /** When the latest began, on any node; null: there was none. */
  readonly latest: () => { readonly startedMs: number; readonly error: string } | null
  readonly source: () => BackupSource
  /** Tells the cluster. */
  readonly note: (made: Omit<BackupRecord, 'nodeId'>) => Promise<void>
}

const lookMs = 10_000
const closeMsMax = 500
/** After one that failed, at most. */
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
    this.cancel = this.options.clock.after(lookMs, () => {
      if (this.running === null && this.isDue())
        this.running = this.run().finally(() => (this.running = null))
      this.start()
    })
  }

  /** What is under way breaks off; a node that stops does not wait for others to notice. */
  async close(): Promise<void> {
    this.cancel()
    this.stop.abort(new Error('the node is stopping'))
    if (this.running !== null) await Promise.race([this.running, sleep(this.options.clock, closeMsMax)])
  }

  private isDue(): boolean {
    const { isResponsible, latest, intervalMs, clock } = this.options
    if (!isResponsible()) return false
    const last = latest()
    if (last === null) return true
    const pauseMs = last.error === '' ? intervalMs : Math.min(intervalMs, retryMsMax)
    return clock.wall() >= last.startedMs + pauseMs
  }

  private async run(): Promise<void> {
    const { directory, work, clock, log, openState, note } = this.options
    const startedMs = Math.floor(clock.wall())
    const name = new Date(startedMs).toISOString().replace(/\.\d+/, '').replaceAll(':', '-')
    const path = join(directory, name)
    let error = ''
    let manifest: Manifest | null = null
    try {
      const source = this.options.source()
      await mkdir(directory, { recursive: true, mode: 0o700 })
      const complete = await this.complete(source.clusterId)
      this.requireRoom(complete.at(-1)?.manifest ?? null)
      manifest = await backUp(source, {
        ...{
          directory: path,
          work,
          openState,
          signal: this.stop.signal,
          isCut: false,
          pace: sharingThread(),
          onProgress: () => {},
        },
        since: complete.length === 0 ? null : join(directory, complete.at(-1)!.name),
      })
      await this.removeOld(name, source.clusterId)
    } catch (cause) {
      if (this.stop.signal.aborted) return
      error = (cause as Error).message.slice(0, 300)
    }
    const sum = (field: 'keys' | 'records') =>
      (manifest?.shards ?? []).reduce((all, each) => all + each[field], 0)
    const sums = { keys: sum('keys'), records: sum('records'), bytes: bytesOf(manifest?.shards ?? []) }
    if (error === '') log.info('a backup is complete', { path, ...sums })
    else log.error('a backup failed', { path, why: error })
    const made = { directory: path, startedMs, finishedMs: Math.floor(clock.wall()), ...sums, error }
    await note(made).catch((cause: Error) =>
      log.warn('a backup could not be recorded in the cluster', { why: cause.message }),
    )
  }

  /** Those of this cluster that are whole, the oldest first. */
  private async complete(clusterId: string): Promise<{ name: string; manifest: Manifest }[]> {
    const names = (await readdir(this.options.directory)).filter(name => ownName.test(name)).sort()
    const found = await Promise.all(
      names.map(async name => {
        const path = join(this.options.directory, name)
        // One whose manifest is damaged is for people to look at.
        return { name, manifest: await readManifest(path, manifestName).catch(() => null) }
      }),
    )
    return found.flatMap(({ name, manifest }) =>
      manifest?.cluster_id === clusterId ? [{ name, manifest }] : [],
    )
  }

  /** None begins that would leave less than the reserve, if it grew by a quarter. */
  private requireRoom(before: Manifest | null): void {
    const { directory, reserveBytes } = this.options
    const free = freeBytes(directory)
    const expected = 1.25 * bytesOf(before?.shards ?? [])
    if (free < expected + reserveBytes)
      throw new Error(
        `${directory} has room for ${free} bytes, ${Math.ceil(expected + reserveBytes)} are needed`,
      )
  }

  private async removeOld(latest: string, clusterId: string): Promise<void> {
    const { directory, keep } = this.options
    const complete = (await this.complete(clusterId)).map(({ name }) => name)
    const kept = new Set(complete.slice(-keep))
    for (const name of await readdir(directory)) {
      if (!ownName.test(name) || name >= latest) continue
      // Left by a node that stopped. Another cluster may have the same directory.
      const unfinished = await readManifest(join(directory, name), unfinishedName).catch(() => null)
      const isOld = complete.includes(name) && !kept.has(name)
      if (isOld || unfinished?.cluster_id === clusterId)
        await rm(join(directory, name), { recursive: true, force: true })
    }
  }
}
