import {
  close,
  closeSync,
  fdatasync,
  mkdirSync,
  openSync,
  readFileSync,
  rmSync,
  truncateSync,
  writeSync,
} from 'node:fs'
import { join } from 'node:path'
import { RoundhouseError } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { crc32 } from '../../../base/lib/crc.ts'
import { deferred } from '../../../base/lib/deferred.ts'
import { type Chunk, isTransfer, type Part } from '../../../base/transfer/parts.ts'
import type { SnapshotManifest } from '../../../cluster/shard/ports.ts'
import { parseRecordPartName } from '../../records/record-logs.ts'
import type { SourceFiles } from '../../records/record-reuse.ts'
import type { StagedFile } from '../lmdb/state-worker-port.ts'
import { EarlierAttempts } from './earlier-attempts.ts'
import { StagingProgress } from './staging.ts'

/**
 * The files of an incoming snapshot: staging/<replica>/<id>/<part>. Next to them, `progress` is an append-only list of
 * synced lengths (little-endian):
 *
 *     part u32 | length u64 | CRC-32 of the 12 bytes u32
 *
 * A record is written after the fdatasync of the bytes that it covers, so it never overstates progress. The list itself
 * is not synced, so it may understate progress, and some bytes are then fetched again. One sync runs at a time, and the
 * next one covers the writes made meanwhile.
 */
const recordBytes = 16
const progressName = 'progress'
/** Files of at least this size are freed off the main thread, up to `heldFilesMax` of them. */
const largeBytes = 1024 * 1024
const heldFilesMax = 32

/** The replica's own records, and the thread that copies them. All paths are absolute. */
export interface LocalRecords {
  filesOf(log: string): SourceFiles
  /** See `reuseRecords`. */
  copy(path: string, bytesMax: number, sources: readonly SourceFiles[]): Promise<number>
}

export class StagedFiles {
  readonly replica: number
  readonly manifest: SnapshotManifest
  private readonly directory: string
  private readonly isTemporary: boolean
  private readonly progress: StagingProgress
  private readonly earlier: EarlierAttempts
  private reusing: Promise<number> | null = null
  /** True once the snapshot is superseded or removed. A download that has not noticed yet must not create files. */
  private isClosed = false
  private readonly local: LocalRecords | null
  private readonly files = new Map<number, number>()
  private log: number | null = null
  private syncing: Promise<void> | null = null
  /** The length that the next sync must cover, by part. */
  private readonly unsynced = new Map<number, number>()
  private failed: Error | null = null

  /** Deletes the replica's other staged snapshots, except their records. With `isTemporary`, nothing is synced or resumed. */
  constructor(
    staging: string,
    replica: number,
    manifest: SnapshotManifest,
    local: LocalRecords | null = null,
    isTemporary = false,
  ) {
    if (!isTransfer(manifest) || manifest.parts.some(({ name }) => name === progressName))
      throw new RoundhouseError('CORRUPT', {
        where: 'a snapshot manifest',
        what: 'invalid snapshot id or part name',
      })
    const parent = join(staging, String(replica))
    this.replica = replica
    this.manifest = manifest
    this.isTemporary = isTemporary
    this.directory = join(parent, manifest.id)
    mkdirSync(this.directory, { recursive: true })
    this.local = local
    this.earlier = new EarlierAttempts(parent, manifest.id)
    const sourcesOf = (log: string) =>
      local === null ? [] : [local.filesOf(log), ...this.earlier.filesOf(log)]
    this.progress = new StagingProgress(manifest, this.recover(), sourcesOf)
  }

  get bytesStaged(): number {
    return this.progress.bytesStaged
  }

  /** True once a sync, or the record of one, has failed. Only a new object can resume from the synced lengths. */
  get hasFailed(): boolean {
    return this.failed !== null
  }

  next(): Chunk | null {
    return this.progress.next()
  }

  /** See `StagedSnapshot.reuse`. A download that is resumed shares the work that the interrupted one has started. */
  reuse(): Promise<number> {
    this.reusing ??= this.copyLocalRecords()
      .catch(() => 0)
      .finally(() => {
        this.reusing = null
      })
    return this.reusing
  }

  private async copyLocalRecords(): Promise<number> {
    const reusable = this.isClosed ? null : this.progress.takeReusable()
    if (reusable === null) return 0
    const { part, sources } = reusable
    const { name, bytes } = this.manifest.parts[part]!
    const length = await this.local!.copy(join(this.directory, name), bytes, sources).catch(() => null)
    if (length === null) {
      // A failed write or sync may also have affected the bytes that were already there.
      await this.restart([name])
      return 0
    }
    if (this.isClosed) return 0
    const gainedBytes = this.progress.reused(part, length)
    this.syncSoon(part)
    const { log } = parseRecordPartName(name)!
    const following = parseRecordPartName(this.manifest.parts[part + 1]?.name ?? '')
    await this.earlier.releaseBefore(
      log,
      following?.log === log ? following.baseOffset : Number.POSITIVE_INFINITY,
    )
    return gainedBytes
  }

  /** Throws STORAGE_FAILED on a disk error. The snapshot can then be discarded or resumed. */
  write(name: string, position: number, bytes: Bytes): void {
    const part = this.progress.admit(name, position, bytes.length)
    try {
      const file = this.file(part)
      let written = 0
      while (written < bytes.length)
        written += writeSync(file, bytes, written, bytes.length - written, position + written)
    } catch (error) {
      throw new RoundhouseError('STORAGE_FAILED', { what: `staging ${name}`, why: (error as Error).message })
    }
    this.progress.lengths[part] = position + bytes.length
    this.syncSoon(part)
  }

  private syncSoon(part: number): void {
    if (this.isTemporary) return
    this.unsynced.set(part, this.progress.lengths[part]!)
    // `sync` must not end before its promise is stored.
    this.syncing ??= Promise.resolve().then(() => this.sync())
  }

  /** Waits for all syncs, closes the files and returns them. */
  async finished(): Promise<readonly (StagedFile & Part)[]> {
    assert(this.next() === null, `snapshot ${this.manifest.id} is not complete`)
    await this.settle()
    if (this.failed !== null) throw this.failed
    // Create the files of empty parts, which were never written.
    for (const [i, part] of this.manifest.parts.entries()) if (part.bytes === 0) this.file(i)
    this.closeFiles()
    return this.manifest.parts.map(part => ({ ...part, path: join(this.directory, part.name) }))
  }

  /** Discards these parts, so that they are downloaded again. */
  async restart(names: readonly string[]): Promise<void> {
    await this.settle()
    for (const [part, { name }] of this.manifest.parts.entries()) {
      if (this.isClosed || !names.includes(name)) continue
      this.closeFile(part)
      this.progress.restart(part)
      rmSync(join(this.directory, name), { force: true })
      this.record(part, 0)
    }
  }

  /** Deletes what earlier attempts have left. Call it once this one is verified. */
  removeEarlier(): Promise<void> {
    return this.earlier.remove()
  }

  /** Deletes the files. The object cannot be used afterward. */
  async remove(): Promise<void> {
    this.isClosed = true
    await this.settle()
    this.closeFiles()
    // Unlink immediately, so that the same snapshot can be staged again. Freeing blocks is slow, so hold large files
    // open: the work then happens on the last close, which runs on another thread.
    const large = this.manifest.parts.filter((_, i) => this.progress.lengths[i]! >= largeBytes)
    const held = large
      .slice(0, heldFilesMax)
      .flatMap(({ name }) => openIfPossible(join(this.directory, name)))
    try {
      rmSync(this.directory, { recursive: true, force: true })
    } finally {
      for (const file of held) await new Promise(resolve => close(file, resolve))
    }
  }

  /** Waits for the running sync and closes the files. Unsynced data is fetched again after a restart. */
  async close(): Promise<void> {
    this.isClosed = true
    await this.settle()
    this.closeFiles()
  }

  private async settle(): Promise<void> {
    while (this.syncing !== null) await this.syncing
  }

  private file(part: number): number {
    let file = this.files.get(part)
    if (file === undefined) {
      if (this.isClosed) throw new Error('the snapshot was superseded')
      file = openSync(join(this.directory, this.manifest.parts[part]!.name), 'a+')
      closeSync(file)
      file = openSync(join(this.directory, this.manifest.parts[part]!.name), 'r+')
      this.files.set(part, file)
    }
    return file
  }

  private async sync(): Promise<void> {
    for (let next = this.takeUnsynced(); next !== null && this.failed === null; next = this.takeUnsynced()) {
      const [part, length] = next
      const done = deferred<void>()
      try {
        fdatasync(this.file(part), error => (error ? done.reject(error) : done.resolve()))
        await done.promise
        this.record(part, length)
        if (length === this.manifest.parts[part]!.bytes && !this.unsynced.has(part)) this.closeFile(part)
      } catch (error) {
        // A failed sync may have lost data, and a retry would not report that.
        this.failed = new RoundhouseError('STORAGE_FAILED', {
          what: 'staging',
          why: (error as Error).message,
        })
      }
    }
    this.syncing = null
  }

  private takeUnsynced(): [part: number, length: number] | null {
    for (const entry of this.unsynced) {
      this.unsynced.delete(entry[0])
      return entry
    }
    return null
  }

  private record(part: number, length: number): void {
    this.log ??= openSync(join(this.directory, progressName), 'a')
    const record = Buffer.alloc(recordBytes)
    record.writeUInt32LE(part, 0)
    record.writeBigUInt64LE(BigInt(length), 4)
    record.writeUInt32LE(crc32(record.subarray(0, 12)), 12)
    writeSync(this.log, record)
  }

  /** Reads the lengths that an earlier attempt synced, and truncates the files to them. */
  private recover(): number[] {
    const lengths = this.manifest.parts.map(() => 0)
    let list: Buffer
    try {
      list = readFileSync(join(this.directory, progressName))
    } catch {
      list = Buffer.alloc(0)
    }
    for (let at = 0; at + recordBytes <= list.length; at += recordBytes) {
      const record = list.subarray(at, at + recordBytes)
      const part = record.readUInt32LE(0)
      if (record.readUInt32LE(12) !== crc32(record.subarray(0, 12)) || part >= lengths.length) break
      lengths[part] = Number(record.readBigUInt64LE(4))
    }
    for (const [i, part] of this.manifest.parts.entries()) {
      if (lengths[i] === 0) continue
      try {
        truncateSync(join(this.directory, part.name), lengths[i])
      } catch {
        lengths[i] = 0
      }
    }
    return lengths
  }

  private closeFile(part: number): void {
    const file = this.files.get(part)
    if (file === undefined) return
    closeSync(file)
    this.files.delete(part)
  }

  private closeFiles(): void {
    for (const file of this.files.values()) closeSync(file)
    this.files.clear()
    if (this.log !== null) closeSync(this.log)
    this.log = null
  }
}

/** Returns the descriptor in an array, which is empty if the file cannot be opened. */
function openIfPossible(path: string): number[] {
  try {
    return [openSync(path, 'r')]
  } catch {
    return []
  }
}
