/**
 * Packs the small rows of a replica into fewer pages. LMDB merges a page only when it is less than a quarter full, so
 * scattered deletions free far fewer pages than bytes. Runs in the state worker; state-space.ts returns the freed pages.
 */
import { isError, RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { decodeRecord } from '../lmdb/checkpoint-record.ts'
import {
  checkedValue,
  directoryKey,
  isAbandoned,
  openRows,
  parseRowsName,
  type Root,
  type Rows,
  rowSalt,
  rowsName,
} from '../lmdb/lmdb-env.ts'
import { transact } from '../lmdb/transaction.ts'
import { ReadAhead } from '../pages/read-ahead.ts'
import type { StateSpace } from './state-space.ts'

export interface RepackJob {
  readonly replica: number
  readonly edition: number
  /** The first key that remains to be repacked. */
  readonly from: string
}

/** Rows that are inserted in key order fill their pages at least about halfway. */
const sparseFill = 0.4
const leafPagesMin = 64
/** A database is sampled once after a start, and again whenever it has lost this share of its rows. */
const lostShare = 1 / 5
/** Limits how long one search holds the write lock. */
const sampledMax = 8
/** The size of one transaction, and so about the extra disk space that repacking needs. */
const stepBytes = 512 * 1024
/** While a reader is further behind, the old pages could not be reused and repacking would grow the file. */
const readerLagMax = 8

export class StateRepacker {
  private readonly root: Root
  private readonly directory: Rows
  private readonly space: StateSpace
  /** By database name: the most rows seen since it was last sampled. */
  private peaks = new Map<string, number>()
  /** The transaction in which a complete search found nothing. That holds until the next commit. */
  private denseAt: number | null = null

  constructor(root: Root, directory: Rows, space: StateSpace) {
    this.root = root
    this.directory = directory
    this.space = space
  }

  /** Returns a replica whose pages are mostly empty, or null if this search found none. */
  findSparse(): RepackJob | null {
    return this.space.locked(pages => {
      if (pages.transaction === this.denseAt) return null
      const before = this.peaks
      const databases = [...pages.databases()]
      this.peaks = new Map()
      for (const [name, { entries }] of databases)
        if (before.has(name)) this.peaks.set(name, Math.max(entries, before.get(name)!))
      let sampled = 0
      for (const [name, tree] of databases) {
        const owner = parseRowsName(name)
        // Large values have pages of their own, which repacking would copy for nothing.
        if (owner === null || tree.leafPages < Math.max(leafPagesMin, tree.pages / 4)) continue
        if (tree.entries > (this.peaks.get(name) ?? Number.POSITIVE_INFINITY) * (1 - lostShare)) continue
        this.peaks.set(name, tree.entries)
        if (pages.leafFill(tree) < sparseFill) return { ...owner, from: '\x00' }
        if (++sampled === sampledMax) return null
      }
      this.denseAt = pages.transaction
      return null
    })
  }

  /**
   * Repacks the next rows of a job. Returns the rest of the job, null at its end, or 'blocked' if a reader is in the way.
   *
   * Safety: one ordinary transaction deletes rows and inserts the same bytes again. Readers, a crash and a full disk see all
   * of it or none of it, and both hold the same rows, so the checkpoint record and its digest stay valid. The transaction
   * checks that the edition is the current one, which nothing drops or replaces without the write lock.
   */
  repack(job: RepackJob): RepackJob | 'blocked' | null {
    this.root.resetReadTxn()
    return transact(this.root, () => {
      if (Math.min(...this.space.readerTransactions()) < this.root.getWriteTxnId() - readerLagMax)
        return 'blocked'
      try {
        return this.rewrite(job)
      } catch (error) {
        // A positive code is an errno: the disk failed. Anything else concerns this replica, and must not stop the node.
        if (isError(error) || Number((error as { code?: unknown }).code) > 0) throw error
        throw new RoundhouseError('CORRUPT', { where: `replica ${job.replica}'s state`, what: String(error) })
      }
    })
  }

  private rewrite(job: RepackJob): RepackJob | null {
    const { replica, edition } = job
    const record = this.directory.getBinary(directoryKey(replica))
    if (record === undefined || isAbandoned(record)) return null
    if (decodeRecord(replica, record).edition !== edition) return null
    const rows = openRows(this.root, rowsName(replica, edition))
    const salt = rowSalt(replica, edition)
    const batch: [key: string, stored: Bytes][] = []
    let bytes = 0
    const ahead = new ReadAhead(this.root, rowsName(replica, edition))
    ahead.scan(job.from)
    for (const { key, value } of rows.getRange({ start: job.from })) {
      ahead.scan(key)
      checkedValue(value, key, replica, salt)
      batch.push([key, Buffer.from(value)])
      bytes += key.length + value.length
      if (bytes >= stepBytes) break
    }
    for (const [key] of batch) void rows.remove(key)
    for (const [key, stored] of batch) void rows.put(key, stored)
    // The journal no longer has these rows, so they are read back before the commit. An exception aborts it.
    for (const [key, stored] of batch) {
      const written = rows.getBinary(key)
      if (written === undefined || !written.equals(stored)) throw new Error('a repacked row differs')
    }
    return bytes < stepBytes ? null : { ...job, from: `${batch.at(-1)![0]}\x00` }
  }
}
