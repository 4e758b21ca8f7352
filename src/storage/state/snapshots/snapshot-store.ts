import { randomBytes } from 'node:crypto'
import { mkdirSync, readdirSync, renameSync } from 'node:fs'
import { rm } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { RoundhouseError } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import type { SnapshotManifest } from '../../../cluster/shard/ports.ts'
import { FileDisk } from '../../log/file-disk.ts'
import { editionDirectory } from '../../records/record-logs.ts'
import { filesOfLog } from '../../records/record-reuse.ts'
import type { StateWork } from '../lmdb/state-work.ts'
import type { WorkerRequest } from '../lmdb/state-worker-port.ts'
import type { BaseStaged } from '../state.ts'
import { type LocalRecords, StagedFiles } from './staged-files.ts'

/** Starts the name of a directory in `staging` that is being deleted. */
const gonePrefix = 'gone-'

/** The checkpoints that snapshots are installed in. */
interface SnapshotBase {
  editionOf(replica: number): number
  replace(replica: number, flipped: () => void, requestFor: (edition: number) => WorkerRequest): Promise<void>
}

interface SnapshotStoreOptions {
  readonly directory: string
  readonly isTemporary: boolean
}

/** The files of the snapshots that a node receives, in `staging`. */
export class SnapshotStore {
  private readonly base: SnapshotBase
  private readonly work: StateWork
  private readonly options: SnapshotStoreOptions
  private readonly staging: string
  private readonly stages = new Set<StagedFiles>()
  /** The replicas that may have files in `staging`. */
  private readonly staged: Set<number>

  constructor(base: SnapshotBase, work: StateWork, options: SnapshotStoreOptions) {
    this.base = base
    this.work = work
    this.options = options
    this.staging = resolve(options.directory, 'staging')
    mkdirSync(this.staging, { recursive: true })
    this.staged = new Set(readdirSync(this.staging).map(Number))
    for (const name of readdirSync(this.staging))
      if (name.startsWith(gonePrefix)) this.work.removeLater(join(this.staging, name))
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
