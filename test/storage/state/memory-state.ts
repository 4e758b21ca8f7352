import sortedBtree from 'sorted-btree'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { assert } from '../../../src/base/lib/assert.ts'
import { type Bytes, emptyBytes } from '../../../src/base/lib/bytes.ts'
import { crc32, rowChecksum } from '../../../src/base/lib/crc.ts'
import { type Deferred, deferred } from '../../../src/base/lib/deferred.ts'
import { Prng, type Random } from '../../../src/base/lib/prng.ts'
import type { CheckpointMeta, Snapshot, SnapshotManifest } from '../../../src/cluster/shard/ports.ts'
import { type Cursor, ListedRows } from '../../../src/core/keyspace/rows/cursor.ts'
import type { Image } from '../../../src/core/keyspace/rows/image.ts'
import { type Lots, listedLots } from '../../../src/core/keyspace/rows/lots.ts'
import {
  checkedLogs,
  damagedImage,
  imageDirectory,
  readPatch,
  readRows,
} from '../../../src/storage/images/image-blocks.ts'
import type { PartitionRows } from '../../../src/storage/images/image-partitions.ts'
import { heapMapper } from '../../../src/storage/log/mapped-file.ts'
import type { Disk } from '../../../src/storage/log/ports.ts'
import { segmentName, storeSuffix } from '../../../src/storage/log/segment-context.ts'
import { WarmSegments } from '../../../src/storage/log/warm-segments.ts'
import { isNoSpace } from '../../../src/storage/no-space.ts'
import {
  directoryOf,
  editionDirectory,
  openLogs,
  parseRecordPartName,
  type RecordContext,
  type RecordFile,
  recordPartName,
} from '../../../src/storage/records/record-logs.ts'
import { filesOfLog, reuseRecords, type SourceFiles } from '../../../src/storage/records/record-reuse.ts'
import type { CheckpointRecord } from '../../../src/storage/state/lmdb/checkpoint-record.ts'
import type { Memtable } from '../../../src/storage/state/memtable.ts'
import type { BaseCache } from '../../../src/storage/state/pages/probed-rows.ts'
import { RowDigest, unpackRows } from '../../../src/storage/state/row-codec.ts'
import {
  isRowsPart,
  partBytesDefault,
  readPartBlocks,
  readPartTotals,
} from '../../../src/storage/state/snapshots/snapshot-format.ts'
import { StagingProgress } from '../../../src/storage/state/snapshots/staging.ts'
import {
  type BaseLoad,
  type BaseStaged,
  type BeforeChunk,
  firstEdition,
  LayeredStateStore,
  type StateBase,
} from '../../../src/storage/state/state.ts'
import { SimDisk } from '../../support/sim-disk.ts'
import { RowWriter } from './row-writer.ts'

/**
 * The in-memory counterpart of lmdb-state for simulation and tests: the same layers over a base in memory. Durable data
 * is on a `MemoryDisk`, which outlives the store as a disk outlives a process. Each durable step completes when the
 * injected scheduler runs it, in the order in which the steps started (LMDB has one writer), so a seed always produces
 * the same run.
 */
const BTree = sortedBtree.default
type Rows = InstanceType<typeof BTree<string, Bytes>>

interface Table {
  readonly record: CheckpointRecord
  readonly rows: Rows
}

interface StagedParts {
  readonly manifest: SnapshotManifest
  /** The written parts, and how many of their bytes are synced. */
  readonly parts: Uint8Array[]
  readonly lengths: number[]
  readonly synced: number[]
}

/** The state that survives the process. */
export class MemoryDisk {
  readonly tables = new Map<number, Table>()
  readonly staged = new Map<number, StagedParts>()
}

export interface MemoryStateOptions {
  readonly stateDisk: MemoryDisk
  /** Runs `run` later, after everything that was scheduled before it. */
  readonly schedule: (run: () => void) => void
  readonly random: Random
  /** The time that the disk needs for this much of a snapshot, or null if it needs none. Checkpoints do not wait for it. */
  readonly transfer?: (bytes: number) => Promise<void> | null
  readonly snapshotPartBytes?: number
  readonly keyIndexBytesMax?: number
  /** Where record logs are stored, if anywhere. The caller simulates crashes of that disk. */
  readonly recordContext?: RecordContext
  /** By default, all data is in memory. */
  readonly cache?: BaseCache | undefined
  /** Called before a transaction becomes durable. False means that the disk is full. By default it never is. */
  readonly hasCapacity?: () => boolean
  /** Whether checkpointed rows count toward `storedBytes`. */
  readonly measuresRows?: boolean
}

interface Step {
  readonly apply: () => void
  readonly done: Deferred<void>
}

const compareKeys = (a: string, b: string) => (a < b ? -1 : Number(a > b))

/** Reads a memtable as the checkpoint worker does. */
function* rowsOf(memtable: Memtable): Generator<readonly [string, Bytes | null]> {
  for (const block of memtable.pack())
    for (const { key, deleted, value } of unpackRows(block, what => new Error(what)))
      yield [key, deleted ? null : new Uint8Array(value)]
}

const tableBytes = new WeakMap<Table, number>()

class MemoryBase implements StateBase {
  failure: Error | null = null
  readonly cache: BaseCache | null
  readonly recordContext: RecordContext | null
  private readonly stateDisk: MemoryDisk
  private readonly schedule: (run: () => void) => void
  private readonly transfer: MemoryStateOptions['transfer']
  private readonly random: Random
  private readonly partBytes: number
  private readonly hasCapacity: () => boolean
  private readonly measuresRows: boolean
  /** The steps that have started and are not yet durable, oldest first. */
  private readonly steps: Step[] = []

  constructor(options: MemoryStateOptions) {
    this.stateDisk = options.stateDisk
    this.cache = options.cache ?? null
    this.schedule = options.schedule
    this.transfer = options.transfer
    this.random = options.random
    this.partBytes = options.snapshotPartBytes ?? partBytesDefault
    this.recordContext = options.recordContext ?? null
    this.hasCapacity = options.hasCapacity ?? (() => true)
    this.measuresRows = options.measuresRows ?? false
  }

  bytesOf(replica: number): number {
    const table = this.stateDisk.tables.get(replica)
    if (table === undefined || !this.measuresRows) return 0
    const bytes =
      tableBytes.get(table) ??
      table.rows.toArray().reduce((sum, [key, value]) => sum + key.length + value.length, 0)
    tableBytes.set(table, bytes)
    return bytes
  }

  replicas(): readonly number[] {
    return [...this.stateDisk.tables.keys()].sort((a, b) => a - b)
  }

  record(replica: number): CheckpointRecord | null {
    return this.stateDisk.tables.get(replica)?.record ?? null
  }

  get(replica: number, key: string): Bytes | undefined {
    return this.stateDisk.tables.get(replica)?.rows.get(key)
  }

  range(replica: number, from: string, to: string, beforeChunk?: BeforeChunk): Cursor {
    const rows = this.stateDisk.tables.get(replica)?.rows
    let value: Bytes = emptyBytes
    function* keys() {
      beforeChunk?.(from, to, Number.POSITIVE_INFINITY)
      for (const row of rows?.entries(from) ?? []) {
        if (row[0] >= to) return
        value = row[1]
        yield row[0]
      }
    }
    return new ListedRows(keys(), () => value)
  }

  lots(replica: number, from: string, to: string): Lots {
    return listedLots(this.range(replica, from, to).map(row => row.key))
  }

  lastBefore(replica: number, end: string): string {
    return this.stateDisk.tables.get(replica)?.rows.nextLowerKey(end) ?? ''
  }

  commit(replica: number, rows: Memtable, meta: CheckpointMeta): Promise<void> {
    return this.step(() => {
      this.requireSpace()
      const old = this.stateDisk.tables.get(replica)
      const next: Rows = old?.rows.clone() ?? new BTree<string, Bytes>(undefined, compareKeys)
      const digest = new RowDigest(old?.record ?? null)
      for (const [key, value] of rowsOf(rows)) {
        const before = next.get(key)
        if (before !== undefined) digest.remove(rowChecksum(key, before))
        if (value === null) next.delete(key)
        else {
          next.set(key, value)
          digest.add(rowChecksum(key, value))
        }
      }
      this.stateDisk.tables.set(replica, {
        record: recordOf(meta, old?.record.edition ?? firstEdition, digest),
        rows: next,
      })
    })
  }

  private requireSpace(): void {
    if (!this.hasCapacity())
      throw new RoundhouseError('NO_SPACE', { what: 'state', why: 'the stateDisk is full' })
  }

  drop(replica: number): Promise<void> {
    return this.step(() => {
      this.stateDisk.tables.delete(replica)
      this.stateDisk.staged.delete(replica)
      this.recordContext?.disk.removeTree(directoryOf(replica))
    })
  }

  async snapshot(replica: number, recordFiles: () => readonly RecordFile[]): Promise<Snapshot> {
    let taken: Snapshot | undefined
    await this.step(() => {
      const table = this.stateDisk.tables.get(replica)!
      const logs = recordFiles().map(file => ({ name: recordPartName(file), body: this.readFile(file) }))
      taken = copyTable(table, hex(this.random.bytes(16)), this.partBytes, logs)
    })
    return taken!
  }

  private readFile({ path, bytes }: Pick<RecordFile, 'path' | 'bytes'>): Uint8Array {
    const file = this.recordContext!.disk.open(path)
    try {
      return new Uint8Array(file.read(0, bytes))
    } finally {
      file.close()
    }
  }

  /** Makes the received record files durable in the directory of their edition, which nothing references yet. */
  private installRecords(
    directory: string,
    manifest: Pick<SnapshotManifest, 'parts'>,
    parts: readonly Uint8Array[],
    disk = this.recordContext?.disk,
  ): void {
    if (disk === undefined) return
    disk.removeTree(directory)
    for (const [i, { name }] of manifest.parts.entries()) {
      const part = parseRecordPartName(name)
      if (part === null) continue
      const baseDir = `${directory}/${part.log}`
      disk.makeDirectory(baseDir)
      const file = disk.open(`${baseDir}/${segmentName(part.baseOffset)}${storeSuffix}`, { create: true })
      file.write(0, parts[i]!)
      file.sync()
      file.close()
      for (let path = baseDir; path !== ''; path = path.slice(0, Math.max(0, path.lastIndexOf('/'))))
        disk.syncDirectory(path)
    }
    disk.syncDirectory('')
  }

  stage(replica: number, manifest: SnapshotManifest): BaseStaged {
    let staged = this.stateDisk.staged.get(replica)
    if (staged?.manifest.id !== manifest.id) {
      staged = {
        manifest,
        parts: manifest.parts.map(part => new Uint8Array(part.bytes)),
        lengths: manifest.parts.map(() => 0),
        synced: manifest.parts.map(() => 0),
      }
      this.stateDisk.staged.set(replica, staged)
    }
    const { parts, lengths, synced } = staged
    const progress = new StagingProgress(manifest, lengths, log => [this.filesOf(replica, log)])
    const restart = (i: number) => {
      progress.restart(i)
      lengths[i] = synced[i] = 0
    }
    const forget = () => {
      if (this.stateDisk.staged.get(replica)?.manifest.id === manifest.id)
        this.stateDisk.staged.delete(replica)
      for (const i of lengths.keys()) restart(i)
    }
    const slowStep = (apply: () => void) =>
      this.transfer?.(progress.bytesStaged)?.then(() => this.step(apply)) ?? this.step(apply)
    let verified = false
    return {
      manifest,
      get bytesStaged() {
        return progress.bytesStaged
      },
      reuse: async () => {
        const reusable = progress.takeReusable()
        if (reusable === null) return 0
        const { part, sources } = reusable
        const gainedBytes = progress.reused(part, this.reuse(parts[part]!, sources))
        lengths[part] = progress.lengths[part]!
        return gainedBytes
      },
      next: () => progress.next(),
      write: (name, position, bytes) => {
        const i = progress.admit(name, position, bytes.byteLength)
        parts[i]!.set(bytes, position)
        const length = position + bytes.byteLength
        progress.lengths[i] = length
        lengths[i] = length
        void this.step(() => {
          if (lengths[i]! >= length) synced[i] = Math.max(synced[i]!, length)
        }).catch(() => undefined)
      },
      verify: () =>
        slowStep(() => {
          const broken = [...manifest.parts.entries()].filter(
            ([i, { bytes, crc }]) => lengths[i] !== bytes || crc32(parts[i]!) !== crc,
          )
          for (const [i] of broken) restart(i)
          if (broken.length > 0)
            throw new RoundhouseError('CORRUPT', {
              where: `snapshot part ${broken[0]![1].name}`,
              what: 'checksum mismatch',
            })
          for (const [i, part] of manifest.parts.entries()) synced[i] = part.bytes
          verified = true
        }),
      install: flipped => {
        assert(verified, `snapshot ${manifest.id} is installed before it was verified`)
        return slowStep(() => {
          this.requireSpace()
          const edition = (this.stateDisk.tables.get(replica)?.record.edition ?? firstEdition) + 1
          this.installRecords(editionDirectory(replica, edition), manifest, parts)
          this.stateDisk.tables.set(replica, loadTable(manifest, parts, edition))
          forget()
          flipped()
        })
      },
      discard: forget,
    }
  }

  load(replica: number, { image, revision, rows: own, meta }: BaseLoad, flipped: () => void): Promise<void> {
    const load = () =>
      this.step(() => {
        this.requireSpace()
        const { disk } = this.recordContext!
        const fail = (what: string) => damagedImage(image, what)
        const rows: Rows = new BTree<string, Bytes>(undefined, compareKeys)
        for (const block of [...readRows(disk, image, revision), ...readPatch(disk, image)])
          for (const { key, value, checksum, deleted } of unpackRows(block, fail)) {
            if (deleted) rows.delete(key)
            else if (rowChecksum(key, value) === checksum) rows.set(key, new Uint8Array(value))
            else throw fail('row checksum mismatch')
          }
        for (const [key, value] of rowsOf(own)) rows.set(key, value!)
        const digest = new RowDigest()
        for (const [key, value] of rows.entries()) digest.add(rowChecksum(key, value))
        const edition = (this.record(replica)?.edition ?? firstEdition) + 1
        this.installRecords(editionDirectory(replica, edition), image, this.partsOf(image))
        this.stateDisk.tables.set(replica, { record: recordOf(meta, edition, digest), rows })
        flipped()
      })
    return this.transfer?.(image.parts.reduce((sum, { bytes }) => sum + bytes, 0))?.then(load) ?? load()
  }

  /** Opens copies on a disk without faults. Unlike LMDB's base, this one keeps only copies for the load, and no indexes. */
  async checkRecords(image: Image, partitions: PartitionRows): Promise<void> {
    const disk = new SimDisk({ schedule: run => run() })
    this.installRecords('logs', image, this.partsOf(image), disk)
    const context = { disk, map: heapMapper(disk), random: new Prng(1), warm: new WarmSegments() }
    openLogs(context, 'logs', partitions).close()
    try {
      this.installRecords(checkedLogs(image), image, this.partsOf(image))
    } catch (error) {
      const why = (error as Error).message
      if (isNoSpace(error)) throw new RoundhouseError('NO_SPACE', { what: 'state', why })
      throw new RoundhouseError('NOT_READY', { why })
    }
  }

  private partsOf({ id, parts }: Image): Uint8Array[] {
    return parts.map(({ name, bytes }) => this.readFile({ path: `${imageDirectory(id)}/${name}`, bytes }))
  }

  discardStaged(replica: number): void {
    this.stateDisk.staged.delete(replica)
  }

  /** Unlike LMDB's base, this one does not reuse the records of earlier attempts. */
  private filesOf(replica: number, log: string): SourceFiles {
    const edition = this.record(replica)?.edition ?? firstEdition
    const directory = `${editionDirectory(replica, edition)}/${log}`
    return this.recordContext === null ? [] : filesOfLog(this.recordContext.disk, directory)
  }

  /** Fills a part after its header, and returns the valid length. The part is in memory, so it cannot fail like a file. */
  private reuse(part: Uint8Array, sources: readonly SourceFiles[]): number {
    const { disk } = this.recordContext!
    const file = {
      read: (position: number, length: number) => part.subarray(position, position + length),
      write: (position: number, bytes: Bytes) => part.set(bytes, position),
      sync: () => {},
      close: () => {},
    }
    const withPart = { open: (path: string) => (path === '' ? file : disk.open(path)) } as unknown as Disk
    try {
      return reuseRecords(withPart, '', part.length, sources)
    } catch {
      // The header is damaged.
      return 0
    }
  }

  async close(): Promise<void> {
    await Promise.all(this.steps.map(step => step.done.promise.catch(() => undefined)))
    this.failure ??= new RoundhouseError('STORAGE_FAILED', { what: 'state', why: 'it is closed' })
  }

  /**
   * Simulates the death of the process. The oldest step in flight is either fully applied or lost, and later ones are
   * lost. Their promises never settle, because no caller is left.
   */
  crash(): void {
    this.failure = new RoundhouseError('STORAGE_FAILED', { what: 'state', why: 'the process is gone' })
    const oldest = this.steps[0]
    this.steps.length = 0
    if (oldest !== undefined && this.random.next() < 0.5) {
      try {
        oldest.apply()
      } catch {
        // The step would have failed.
      }
    }
    for (const staged of this.stateDisk.staged.values()) {
      for (const [i, length] of staged.synced.entries()) staged.lengths[i] = length
    }
  }

  private step(apply: () => void): Promise<void> {
    if (this.failure !== null) return Promise.reject(this.failure)
    const step: Step = { apply, done: deferred<void>() }
    this.steps.push(step)
    this.schedule(() => this.finish(step))
    return step.done.promise
  }

  private finish(step: Step): void {
    // Whatever order the scheduler chose, transactions commit in the order in which they started.
    while (this.steps.includes(step)) {
      const oldest = this.steps.shift()!
      try {
        oldest.apply()
        oldest.done.resolve()
      } catch (error) {
        oldest.done.reject(error as Error)
      }
    }
  }
}

function recordOf(meta: CheckpointMeta, edition: number, digest: RowDigest): CheckpointRecord {
  return {
    index: meta.index,
    term: meta.term,
    configuration: meta.configuration,
    edition,
    count: digest.count,
    sum: digest.sum,
    mixed: digest.mixed,
  }
}

function hex(bytes: Bytes): string {
  return [...bytes].map(byte => byte.toString(16).padStart(2, '0')).join('')
}

function copyTable(
  table: Table,
  id: string,
  partBytes: number,
  logs: readonly { readonly name: string; readonly body: Uint8Array }[],
): Snapshot {
  const chunks: { name: string; pieces: Bytes[] }[] = []
  const sink = {
    start: (name: string) => void chunks.push({ name, pieces: [] }),
    write: (bytes: Bytes) => void chunks.at(-1)!.pieces.push(new Uint8Array(bytes)),
  }
  const writer = new RowWriter(sink, table.record, partBytes)
  for (const [key, value] of table.rows.entries()) writer.add(key, value, rowChecksum(key, value))
  writer.end()
  const bodies = new Map<string, Uint8Array>()
  for (const { name, pieces } of chunks) {
    const body = new Uint8Array(pieces.reduce((sum, piece) => sum + piece.byteLength, 0))
    let position = 0
    for (const piece of pieces) {
      body.set(piece, position)
      position += piece.byteLength
    }
    bodies.set(name, body)
  }
  for (const { name, body } of logs) bodies.set(name, body)
  const { index, term, configuration } = table.record
  return {
    manifest: {
      id,
      index,
      term,
      configuration,
      parts: [...bodies].map(([name, body]) => ({ name, bytes: body.byteLength, crc: crc32(body) })),
    },
    read(part, position, length) {
      const body = bodies.get(part)
      assert(body !== undefined, `snapshot ${id} has no part ${part}, or was released`)
      return body.slice(position, position + length)
    },
    release: () => bodies.clear(),
  }
}

function loadTable(manifest: SnapshotManifest, parts: readonly Uint8Array[], edition: number): Table {
  const rows = new BTree<string, Bytes>(undefined, compareKeys)
  const digest = new RowDigest()
  const fail = (what: string) => new RoundhouseError('CORRUPT', { where: `snapshot ${manifest.id}`, what })
  let totals = { count: 0, sum: 0, mixed: 0 }
  for (const [i, part] of manifest.parts.entries()) {
    if (!isRowsPart(part.name)) continue
    const read = (position: number, length: number) => parts[i]!.subarray(position, position + length)
    totals = readPartTotals(part.name, read)
    for (const block of readPartBlocks(part.name, read)) {
      for (const row of unpackRows(block, fail)) {
        if (rowChecksum(row.key, row.value) !== row.checksum) throw fail('row checksum mismatch')
        rows.set(row.key, new Uint8Array(row.value))
        digest.add(row.checksum)
      }
    }
  }
  if (!digest.equals(totals)) throw fail('rows are missing')
  return { record: recordOf(manifest, edition, digest), rows }
}

/** A state store without a disk. */
export class MemoryStateStore extends LayeredStateStore {
  private readonly memory: MemoryBase

  constructor(options: MemoryStateOptions) {
    const memory = new MemoryBase(options)
    super(memory, options.keyIndexBytesMax)
    this.memory = memory
  }

  /** Simulates the death of the process. Open a new store on the same stateDisk afterward. */
  crash(): void {
    this.memory.crash()
  }
}
