/**
 * Makes the snapshots that a node sends, for new replicas and for backups. Record files are always hard links. Rows are copied to
 * files if the disk has plenty of space, because that reads them only once and costs later checkpoints nothing. Otherwise they
 * are read in place (in-place-rows.ts).
 */
import { randomBytes, randomInt } from 'node:crypto'
import { mkdirSync, readdirSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as pause } from 'node:timers/promises'
import { isError, RoundhouseError } from '../../../base/errors.ts'
import type { FileLoader } from '../../../base/system/file-loader.ts'
import { restMsAfter } from '../../../base/transfer/bulk-share.ts'
import type { Part } from '../../../base/transfer/parts.ts'
import type { Snapshot } from '../../../cluster/shard/ports.ts'
import { type RecordFile, recordPartName } from '../../records/record-logs.ts'
import type { CheckpointRecord } from '../lmdb/checkpoint-record.ts'
import type { StateWork } from '../lmdb/state-work.ts'
import { restMsMax } from '../lmdb/throttle.ts'
import { InPlaceSnapshot, measureParts, type ReadSection } from './in-place-rows.ts'
import type { Section } from './retained-rows.ts'
import { FileSnapshot } from './snapshot-files.ts'

interface MakerBase {
  allocatedBytesOf(replica: number): number
  declareLost(replica: number): void
  retryWhileFull<T>(work: () => Promise<T>): Promise<T>
}

interface MakerOptions {
  readonly directory: string
  readonly partBytes: number
  readonly loader: FileLoader
  readonly spareBytes: () => number
}

interface SnapshotRows {
  readonly record: CheckpointRecord
  readonly parts: readonly Part[]
  /** Absent if the rows are in files too. */
  readonly inPlace?: { beside(files: FileSnapshot): Snapshot; release(): void }
}

/** The share of the spare disk space that all copies together may take. */
const copiesShareMax = 1 / 2

export class SnapshotMaker {
  /** The share of the time for first passes (transfer/bulk-share.ts). */
  share = 1
  private readonly base: MakerBase
  private readonly work: StateWork
  private readonly options: MakerOptions
  private readonly snapshots: string
  /** The most space that each copy takes, by its directory. */
  private readonly copyBytes = new Map<string, number>()
  /** First passes run one at a time, so that the first transfer can start early. */
  private lastPass: Promise<unknown> = Promise.resolve()
  private isClosed = false

  constructor(base: MakerBase, work: StateWork, options: MakerOptions) {
    this.base = base
    this.work = work
    this.options = options
    this.snapshots = join(options.directory, 'snapshots')
    mkdirSync(this.snapshots, { recursive: true })
    for (const name of readdirSync(this.snapshots)) work.removeLater(join(this.snapshots, name))
  }

  async take(replica: number, recordFiles: () => readonly RecordFile[]): Promise<Snapshot> {
    await this.work.ready()
    const id = randomBytes(16).toString('hex')
    const directory = join(this.snapshots, id)
    const reading = this.copied(replica, directory).then(copied => copied ?? this.inPlace(replica, id))
    const rows = await this.work.during(replica, reading).catch(error => {
      if (isError(error, 'CORRUPT')) this.base.declareLost(replica)
      throw error
    })
    const remove = () => {
      rows.inPlace?.release()
      this.copyBytes.delete(directory)
      this.work.removeLater(directory)
    }
    const linked = await this.linked(replica, directory, recordFiles()).catch(error => {
      remove()
      throw error
    })
    const { index, term, configuration } = rows.record
    const manifest = { id, index, term, configuration, parts: [...rows.parts, ...linked] }
    const files = new FileSnapshot(manifest, directory, remove, this.options.loader.filesIn(directory))
    return rows.inPlace?.beside(files) ?? files
  }

  /** Ends the reads in place. The next start drops what they have retained. */
  close(): void {
    this.isClosed = true
  }

  /** Returns null if there is no space for a copy. */
  private async copied(replica: number, directory: string): Promise<SnapshotRows | null> {
    const { partBytes, spareBytes } = this.options
    const bytes = this.base.allocatedBytesOf(replica)
    const allBytes = [...this.copyBytes.values()].reduce((sum, each) => sum + each, bytes)
    if (allBytes >= copiesShareMax * spareBytes()) return null
    this.copyBytes.set(directory, bytes)
    try {
      return await this.work.bulk.request({ kind: 'snapshot', replica, directory, partBytes })
    } catch (error) {
      this.copyBytes.delete(directory)
      if (isError(error, 'NO_SPACE')) return null
      throw error
    }
  }

  private async inPlace(replica: number, snapshotId: string): Promise<SnapshotRows> {
    const { work, base } = this
    // An undo database of an earlier process remains if it could not be dropped.
    const id = randomInt(2 ** 47)
    const isOpen = () => !this.isClosed && work.failure === null
    const record = await work.writer.request<CheckpointRecord>({ kind: 'retain', replica, id })
    const read: ReadSection = async request => {
      const section =
        isOpen() && (await work.writer.request<Section | null>({ kind: 'section', replica, id, request }))
      if (!section) throw new RoundhouseError('NO_SUCH_TRANSFER', { id: snapshotId })
      return section
    }
    const release = () =>
      work.track(base.retryWhileFull(async () => isOpen() && work.writer.request({ kind: 'release', id })))
    const pass = this.lastPass.then(() =>
      measureParts(this.paced(read), replica, record, this.options.partBytes),
    )
    this.lastPass = pass.catch(release)
    const measured = await pass
    return {
      record,
      parts: measured.map(({ name, bytes, crc }) => ({ name, bytes, crc })),
      inPlace: { beside: files => new InPlaceSnapshot(files, measured, read), release },
    }
  }

  private paced(read: ReadSection): ReadSection {
    return async request => {
      const startedMs = performance.now()
      const section = await read(request)
      const restMs = Math.min(restMsMax, restMsAfter(performance.now() - startedMs, this.share))
      if (restMs >= 1) await pause(restMs)
      return section
    }
  }

  /** Hard-links all files first, so that they stay readable if they are unlinked, and then checksums each. */
  private async linked(replica: number, directory: string, files: readonly RecordFile[]): Promise<Part[]> {
    const named = files.map(file => ({
      name: recordPartName(file),
      path: join(this.options.directory, file.path),
      bytes: file.bytes,
    }))
    if (named.length > 0)
      await this.work.during(replica, this.work.bulk.request({ kind: 'link', directory, files: named }))
    const parts: Part[] = []
    // One request per file lets other replicas' installs and copies run in between.
    for (const { name, bytes } of named) {
      const path = join(directory, name)
      const crc = await this.work.during(
        replica,
        this.work.bulk.request<number>({ kind: 'sum', path, bytes }),
      )
      parts.push({ name, bytes, crc })
    }
    return parts
  }
}
