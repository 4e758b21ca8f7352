import { isError, RoundhouseError } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { type Logger, silentLogger } from '../../../base/lib/logger.ts'
import type { FileLoader } from '../../../base/system/file-loader.ts'
import { type Cursor, noRows } from '../../../core/keyspace/rows/cursor.ts'
import { type Lots, noLots } from '../../../core/keyspace/rows/lots.ts'
import { LmdbCache } from '../pages/lmdb-cache.ts'
import { TreeLots } from '../pages/tree-lots.ts'
import { keyBytesMax } from '../row-codec.ts'
import { ChunkCursor, type Handle, lastBefore, openHandle } from '../row-ranges.ts'
import type { BeforeChunk } from '../state.ts'
import { ReadMarks, reading, readMarks, sweepDeathsMax } from '../upkeep/read-marks.ts'
import { type CheckpointRecord, decodeRecord } from './checkpoint-record.ts'
import {
  checkedValue,
  databaseNames,
  directoryKey,
  directoryName,
  isAbandoned,
  openEnvironment,
  openRows,
  parseDirectoryKey,
  parseRowsName,
  type Root,
  type Rows,
  rowsName,
} from './lmdb-env.ts'
import type { Environment } from './state-worker-port.ts'
import { readFailure } from './transaction.ts'

export interface ReaderOptions {
  /** The node's data directory. `state`, `snapshots` and `staging` are created in it. */
  readonly directory: string
  /** Replicas whose pages must not be read (crash-examination.ts). */
  readonly lost?: readonly number[]
  readonly log?: Logger
}

/** The main thread's handles of the replicas' databases, and its reads. Every read is checked, and marked (read-marks.ts). */
export class LmdbReader {
  readonly cache: LmdbCache | null
  /** A sample holds until the number of leaves or rows changes, so that an idle node reads no pages. */
  private readonly leafFills = new WeakMap<Handle, { leafBytes: number; rows: number; fill: number }>()
  protected readonly root: Root
  private readonly directory: Rows
  private readonly treeLots: TreeLots
  protected readonly handles = new Map<number, Handle>()
  /** Caches the last read, since watches reread a row that an entry deletes or moves. Cleared after each checkpoint. */
  private lastRead: {
    readonly handle: Handle
    readonly key: string
    readonly value: Bytes | undefined
  } | null = null
  /** The last edition number used for each replica, including failed installs. */
  protected readonly editions = new Map<number, number>()
  /** Replicas that the directory lists but whose database is missing. */
  private readonly missing = new Set<number>()
  /** Replicas with a corrupt page or row. Their databases are never dropped, since that would traverse the pages. */
  protected readonly broken: Set<number>
  /** Replicas whose pages have crashed a process. */
  private readonly lost: ReadonlySet<number>
  private readonly marks: ReadMarks
  /** True if dropping leftover editions keeps crashing the process. They are then left in place. */
  protected readonly hasSweepDied: boolean
  /** Whether the file has databases that the directory does not reference. */
  protected readonly hasLeftovers: boolean

  constructor(environment: Environment, loader: FileLoader, options: ReaderOptions) {
    const { lost, log = silentLogger } = options
    const { path, replicasMax, isTemporary, mapBytes } = environment
    this.lost = new Set(lost)
    this.broken = new Set(lost)
    const { sweepDeaths } = readMarks(path)
    this.hasSweepDied = sweepDeaths === sweepDeathsMax
    this.marks = new ReadMarks(path, sweepDeaths)
    this.marks.set(reading.shared)
    this.root = openEnvironment(path, replicasMax, false, isTemporary, mapBytes)
    this.treeLots = new TreeLots(this.root)
    this.directory = openRows(this.root, directoryName)
    this.hasLeftovers = this.openAll()
    this.marks.set(reading.nothing)
    this.cache = LmdbCache.open(options.directory, loader, id => this.nameOf(id), log)
  }

  /** Opens the databases that the directory references. Returns true if there are unreferenced ones. */
  private openAll(): boolean {
    const named = new Set<string>()
    for (const replica of this.replicas()) {
      try {
        const record = this.record(replica)!
        named.add(rowsName(replica, record.edition))
      } catch (error) {
        // Only this replica is affected: opening it will fail. Its rows are kept for inspection.
        if (!isError(error, 'CORRUPT')) throw error
      }
    }
    const present = databaseNames(this.root).filter(name => parseRowsName(name) !== null)
    this.root.resetReadTxn()
    // Open all databases in one transaction, which changes nothing and needs no sync.
    this.root.transactionSync(() => {
      for (const name of present) {
        const { replica, edition } = parseRowsName(name)!
        if (named.has(name)) this.remember(replica, edition)
        else this.editions.set(replica, Math.max(edition, this.editions.get(replica) ?? 0))
      }
    })
    const existing = new Set(present)
    for (const name of named) if (!existing.has(name)) this.missing.add(parseRowsName(name)!.replica)
    return present.some(name => !named.has(name))
  }

  protected remember(replica: number, edition: number): void {
    this.handles.set(replica, openHandle(this.root, replica, edition))
    this.editions.set(replica, Math.max(edition, this.editions.get(replica) ?? 0))
  }

  private nameOf(replica: number): string | null {
    const handle = this.handles.get(replica)
    return handle === undefined || this.broken.has(replica) ? null : rowsName(replica, handle.edition)
  }

  replicas(): readonly number[] {
    this.root.resetReadTxn()
    const found: number[] = []
    for (const { key, value } of this.directory.getRange({ start: '\x00' }))
      if (!isAbandoned(value)) found.push(parseDirectoryKey(key))
    return found
  }

  record(replica: number): CheckpointRecord | null {
    // Reads share a transaction until it is reset, and only a new one is sure to see the last commit.
    this.root.resetReadTxn()
    this.lastRead = null
    this.cache?.forget(replica)
    const bytes = this.directory.get(directoryKey(replica))
    if (bytes === undefined || isAbandoned(bytes)) return null
    return this.noticing(replica, () => {
      if (this.missing.has(replica)) throw new Error('its database is missing')
      return decodeRecord(replica, bytes)
    })
  }

  /** Random inserts leave a third of each leaf free and deletions more, so equal replicas can have very different page counts. */
  bytesOf(replica: number): number {
    const handle = this.handles.get(replica)
    if (handle === undefined) return 0
    const { leafBytes, otherBytes, rows } = pagesOf(handle)
    let known = this.leafFills.get(handle)
    if (known?.leafBytes !== leafBytes || known.rows !== rows) {
      const sampled = this.cache?.isAvailable ? this.cache.leafFill(replica) : null
      known = { leafBytes, rows, fill: sampled ?? known?.fill ?? 1 }
      this.leafFills.set(handle, known)
    }
    return Math.round(leafBytes * known.fill) + otherBytes
  }

  allocatedBytesOf(replica: number): number {
    const handle = this.handles.get(replica)
    if (handle === undefined) return 0
    const { leafBytes, otherBytes } = pagesOf(handle)
    return leafBytes + otherBytes
  }

  get(replica: number, key: string, isHeaderOnly = false): Bytes | undefined {
    const handle = this.handles.get(replica)
    if (handle === undefined || key.length === 0 || key.length > keyBytesMax) return undefined
    this.assertReadable(replica)
    if (this.lastRead?.handle === handle && this.lastRead.key === key) return this.lastRead.value
    const value = this.noticing(replica, () => {
      // Returns a shared buffer that the next read overwrites. Its `length` is set to the value's size.
      const borrowed = handle.rows.getBinaryFast(key)
      if (borrowed === undefined) return undefined
      return checkedValue(borrowed, key, replica, handle.salt, !isHeaderOnly)
    })
    if (!isHeaderOnly) this.lastRead = { handle, key, value }
    return value
  }

  /**
   * No read transaction outlives a turn, which would block page reuse. A checkpoint may commit between chunks. That is
   * invisible, because the frozen layer above holds the same rows.
   */
  range(replica: number, from: string, to: string, beforeChunk?: BeforeChunk): Cursor {
    const handle = this.handles.get(replica)
    if (handle === undefined) return noRows
    return new ChunkCursor(handle, from, to, (start, end, rowsMax, read) => {
      assert(
        this.handles.get(replica) === handle,
        () => `replica ${replica}: its rows were replaced during an iteration`,
      )
      this.assertReadable(replica)
      beforeChunk?.(start, end, rowsMax)
      this.noticing(replica, read)
    })
  }

  lots(replica: number, from: string, to: string): Lots | null {
    const handle = this.handles.get(replica)
    return handle === undefined ? noLots : this.treeLots.of(rowsName(replica, handle.edition), from, to)
  }

  lastBefore(replica: number, end: string): string {
    const handle = this.handles.get(replica)
    if (handle === undefined) return ''
    this.assertReadable(replica)
    return this.noticing(replica, () => lastBefore(handle, end))
  }

  /** Marks the replica as being read, and reports an error of LMDB through `readFailure`. */
  private noticing<T>(replica: number, read: () => T): T {
    const before = this.marks.set(replica)
    try {
      return read()
    } catch (error) {
      this.declareLost(replica)
      if (isError(error)) throw error
      throw readFailure(this.root, replica, error instanceof Error ? error.message : String(error))
    } finally {
      this.marks.set(before)
    }
  }

  /** A page that crashed an earlier process would crash this one too. */
  private assertReadable(replica: number): void {
    if (!this.lost.has(replica)) return
    const what = 'reading one of its pages crashed the process'
    throw new RoundhouseError('CORRUPT', { where: `replica ${replica}'s state`, what })
  }

  declareLost(replica: number): void {
    this.broken.add(replica)
  }

  async close(): Promise<void> {
    await this.root.close()
    this.cache?.close()
    this.treeLots.close()
    this.marks.close()
  }
}

function pagesOf({ rows }: Handle) {
  const stats = rows.getStats() as Readonly<Record<string, number>>
  return {
    leafBytes: stats.pageSize! * stats.treeLeafPageCount!,
    otherBytes: stats.pageSize! * (stats.treeBranchPageCount! + stats.overflowPages!),
    rows: stats.entryCount!,
  }
}
