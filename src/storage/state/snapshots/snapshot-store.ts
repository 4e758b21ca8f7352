import { randomBytes } from 'node:crypto'
import { mkdirSync, readdirSync, renameSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { isError, RoundhouseError } from '../../../errors.ts'
import { assert } from '../../../lib/assert.ts'
import { FileDisk } from '../../../log/file-disk.ts'
import type { Snapshot, SnapshotManifest } from '../../../shard/ports.ts'
import type { FileLoader } from '../../../system/file-loader.ts'
import { freeBytes } from '../../../system/free-bytes.ts'
import type { Part } from '../../../transfer/parts.ts'
import { editionDirectory, type RecordFile, recordPartName } from '../../records/record-logs.ts'
import { filesOfLog } from '../../records/record-reuse.ts'
import type { CheckpointRecord } from '../lmdb/checkpoint-record.ts'
import type { StateWork } from '../lmdb/state-work.ts'
import type { WorkerRequest } from '../lmdb/state-worker-port.ts'
import type { BaseStaged } from '../state.ts'
import { CopySpace } from './copy-space.ts'
import { FileSnapshot } from './snapshot-files.ts'
import { type LocalRecords, StagedFiles } from './staged-files.ts'

/** Starts the name of a directory in `staging` that is being deleted. */
const gonePrefix = 'gone-'

/** The checkpoints that snapshots are taken from and installed in. */
interface SnapshotBase {
  allocatedBytesOf(replica: number): number
  editionOf(replica: number): number
  declareLost(replica: number): void
  replace(replica: number, flipped: () => void, requestFor: (edition: number) => WorkerRequest): Promise<void>
}

interface SnapshotStoreOptions {
  readonly directory: string
  readonly partBytes: number
  readonly isTemporary: boolean
  readonly loader: FileLoader
}

/** The files of a node's snapshots: those being sent in `snapshots`, and those being received in `staging`. */
export class SnapshotStore {
  private readonly base: SnapshotBase
  private readonly work: StateWork
  private readonly options: SnapshotStoreOptions
  private readonly snapshots: string
  private readonly copySpace = new CopySpace(() => freeBytes(this.snapshots))
  private readonly staging: string
  private readonly stages = new Set<StagedFiles>()
  /** The replicas that may have files in `staging`. */
  private readonly staged: Set<number>

  constructor(base: SnapshotBase, work: StateWork, options: SnapshotStoreOptions) {
    this.base = base
    this.work = work
    this.options = options
    this.snapshots = join(options.directory, 'snapshots')
    this.staging = resolve(options.directory, 'staging')
    mkdirSync(this.snapshots, { recursive: true })
    mkdirSync(this.staging, { recursive: true })
    this.staged = new Set(readdirSync(this.staging).map(Number))
    for (const name of readdirSync(this.staging))
      if (name.startsWith(gonePrefix)) this.work.removeLater(join(this.staging, name))
    for (const name of readdirSync(this.snapshots)) this.work.removeLater(join(this.snapshots, name))
  }

  async take(replica: number, recordFiles: () => readonly RecordFile[]): Promise<Snapshot> {
    await this.work.ready()
    const id = randomBytes(16).toString('hex')
    const directory = join(this.snapshots, id)
    const copying = this.copySpace.attempt(replica, this.base.allocatedBytesOf(replica), () =>
      this.work.bulk.request<{ record: CheckpointRecord; parts: Part[] }>({
        kind: 'snapshot',
        replica,
        directory,
        partBytes: this.options.partBytes,
      }),
    )
    const copied = await this.work.during(replica, copying).catch(error => {
      if (isError(error, 'CORRUPT')) this.base.declareLost(replica)
      throw error
    })
    const linked = await this.linked(replica, directory, recordFiles()).catch(error => {
      this.work.removeLater(directory)
      throw error
    })
    const { index, term, configuration } = copied.record
    const manifest = { id, index, term, configuration, parts: [...copied.parts, ...linked] }
    return new FileSnapshot(
      manifest,
      directory,
      () => this.work.removeLater(directory),
      this.options.loader.filesIn(directory),
    )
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

  stage(replica: number, manifest: SnapshotManifest): BaseStaged {
    const files = this.stagedFiles(replica, manifest)
    let verified = false
    return {
      manifest,
      get bytesStaged() {
        return files.bytesStaged
      },
      reuse: () => files.reuse(),
      next: () => files.next(),
      write: (part, position, bytes) => files.write(part, position, bytes),
      verify: async () => {
        await this.work.ready()
        const parts = await files.finished()
        const broken = await this.work.during(
          replica,
          this.work.bulk.request<readonly string[]>({ kind: 'verify', files: parts }),
        )
        if (broken.length > 0) {
          await files.restart(broken)
          throw new RoundhouseError('CORRUPT', {
            where: `snapshot part ${broken[0]}`,
            what: 'checksum mismatch',
          })
        }
        verified = true
        this.work.track(files.removeEarlier())
      },
      install: async flipped => {
        assert(verified, `snapshot ${manifest.id} is installed before it was verified`)
        await this.install(replica, manifest, files, flipped)
        this.work.track(this.leave(files))
      },
      discard: () => this.work.track(this.leave(files)),
    }
  }

  /** Resumes an earlier attempt at the same snapshot, and ends attempts at others. */
  private stagedFiles(replica: number, manifest: SnapshotManifest): StagedFiles {
    for (const earlier of this.stages)
      if (earlier.replica === replica && earlier.manifest.id === manifest.id && !earlier.hasFailed)
        return earlier
    this.closeStages(replica)
    this.staged.add(replica)
    const files = new StagedFiles(
      this.staging,
      replica,
      manifest,
      this.localRecords(replica),
      this.options.isTemporary,
    )
    this.stages.add(files)
    return files
  }

  private localRecords(replica: number): LocalRecords {
    const edition = this.base.editionOf(replica)
    const logs = resolve(this.options.directory, editionDirectory(replica, edition))
    return {
      filesOf: log => filesOfLog(new FileDisk('/'), `${logs}/${log}`),
      copy: (path, bytesMax, sources) =>
        this.work.during(replica, this.work.bulk.request<number>({ kind: 'reuse', path, bytesMax, sources })),
    }
  }

  private closeStages(replica: number): void {
    for (const files of this.stages) {
      if (files.replica !== replica) continue
      this.stages.delete(files)
      this.work.track(files.close())
    }
  }

  discard(replica: number): void {
    if (!this.staged.delete(replica)) return
    this.closeStages(replica)
    // The next snapshot can use the name at once.
    const gone = join(this.staging, `${gonePrefix}${randomBytes(8).toString('hex')}`)
    try {
      renameSync(join(this.staging, String(replica)), gone)
      this.work.removeLater(gone)
    } catch {
      // Files that remain cost only space. The replica's next snapshot or removal deletes them.
    }
  }

  private async install(
    replica: number,
    manifest: SnapshotManifest,
    files: StagedFiles,
    flipped: () => void,
  ): Promise<void> {
    await this.work.ready()
    const parts = await files.finished()
    const { index, term, configuration } = manifest
    await this.base.replace(replica, flipped, edition => ({
      kind: 'install',
      replica,
      edition,
      meta: { index, term, configuration },
      files: parts,
      dataDir: this.options.directory,
      records: editionDirectory(replica, edition),
    }))
  }

  private async leave(files: StagedFiles): Promise<void> {
    this.stages.delete(files)
    await files.remove()
  }

  async drop(replica: number): Promise<void> {
    for (const staged of this.stages) if (staged.replica === replica) await this.leave(staged)
    await rm(join(this.staging, String(replica)), { recursive: true, force: true })
  }

  async close(): Promise<void> {
    await Promise.all([...this.stages].map(files => files.close()))
  }
}
