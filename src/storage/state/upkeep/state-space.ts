/**
 * Measures the free space inside the state file, and returns it to the file system by punching holes into free pages. Runs in
 * the state worker. No page moves and no second copy is made: the file keeps its length and format, and becomes sparse.
 */
import { closeSync, fstatSync, openSync, type Stats } from 'node:fs'
import { constants } from 'node:os'
import { join } from 'node:path'
import { libc } from '../../../base/system/libc.ts'
import { directoryKey, type Root, type Rows } from '../lmdb/lmdb-env.ts'
import { transact } from '../lmdb/transaction.ts'
import { LmdbPages, pageUse } from '../pages/lmdb-pages.ts'

export interface StateUsage {
  /** Size of the pages that hold data. */
  readonly usedBytes: number
  /** Disk space that the file occupies beyond that. Checkpoints fill it before the file grows. */
  readonly reusableBytes: number
}

export type PunchResult =
  | { readonly kind: 'more'; readonly nextPage: number }
  | { readonly kind: 'done' }
  /** The platform or the file system cannot punch holes. */
  | { readonly kind: 'unsupported' }

/** One step holds the write lock, and so delays checkpoints, for about this long plus the time to read the free list. */
const stepMs = 25
/** A longer run of free pages takes several calls, because page faults on the file wait for each call. */
const holeBytesMax = 4 * 1024 * 1024

/** FALLOC_FL_KEEP_SIZE | FALLOC_FL_PUNCH_HOLE */
const punchHole = 3

/** The disk space that a file occupies. Blocks beyond its length, such as preallocated ones, are not counted. */
export function allocatedBytes({ size, blocks }: Stats): number {
  return Math.min(size, blocks * 512)
}

export class StateSpace {
  private readonly root: Root
  private readonly directory: Rows
  private readonly path: string
  /** The last count, which holds until the next commit. */
  private used: { readonly transaction: number; readonly bytes: number } | null = null

  constructor(root: Root, directory: Rows, statePath: string) {
    this.root = root
    this.directory = directory
    this.path = join(statePath, 'data.mdb')
  }

  measure(): StateUsage {
    return this.locked((pages, file) => {
      if (this.used?.transaction !== pages.transaction)
        this.used = { transaction: pages.transaction, bytes: pages.usedPages() * pages.pageBytes }
      const usedBytes = this.used.bytes
      return { usedBytes, reusableBytes: Math.max(0, allocatedBytes(fstatSync(file)) - usedBytes) }
    })
  }

  /**
   * Commits a transaction that changes no data. LMDB retains the pages that the last transaction freed until another one has
   * committed, and an idle node commits none. No replica has the ID 0, and no reader ever sees the entry.
   */
  advance(): void {
    transact(this.root, () => {
      void this.directory.put(directoryKey(0), new Uint8Array(0))
      void this.directory.remove(directoryKey(0))
    })
  }

  /**
   * Punches holes into reusable pages, starting at `fromPage`, for one step.
   *
   * Safety: a hole only zeroes pages that the write transaction open at that moment would be allowed to overwrite.
   * - The write lock is held from reading the free list to the last hole, so no other transaction can allocate such a page.
   * - The rule is LMDB's own (`mdb_find_oldest`): the page was freed before the oldest snapshot that a reader holds, and
   *   before the last commit. The reader table includes all threads and processes: the main thread, snapshots and backups
   *   being copied, and the scrub child. A reader that starts later gets the last commit.
   * - Neither meta page can reach such a page. After a crash or power loss the file opens at one of the two, so it does not
   *   matter which holes became durable, and nothing needs a sync or a recovery step.
   * - LMDB never reads a free page, and writes it with `pwrite`. If a hole cannot be filled because the disk is full, the
   *   transaction fails before its meta page is written, as it does when the file cannot grow, and is retried.
   */
  punch(fromPage: number): PunchResult {
    const system = libc()
    if (system === null) return { kind: 'unsupported' }
    return this.locked((pages, file): PunchResult => {
      const { pageBytes, pageCount } = pages
      const startMs = performance.now()
      const uses = pages.classify(Math.min(pages.transaction, ...this.readerTransactions()))
      // Every step reads the whole free list. A long list gets longer steps, so that reading it does not dominate.
      const untilMs = performance.now() + Math.max(stepMs, 2 * (performance.now() - startMs))
      for (let first = uses.indexOf(pageUse.reusable, fromPage); first !== -1; ) {
        const endMax = Math.min(pageCount, first + holeBytesMax / pageBytes)
        let end = first + 1
        while (end < endMax && uses[end] === pageUse.reusable) end++
        if (system.fallocate(file, punchHole, first * pageBytes, (end - first) * pageBytes) !== 0) {
          const errno = system.errno()
          if (errno === constants.errno.EOPNOTSUPP || errno === constants.errno.ENOSYS)
            return { kind: 'unsupported' }
          throw new Error(`fallocate failed with errno ${errno}`)
        }
        first = uses.indexOf(pageUse.reusable, end)
        if (first !== -1 && performance.now() >= untilMs) return { kind: 'more', nextPage: first }
      }
      return { kind: 'done' }
    })
  }

  /** The snapshots that readers hold. Throws on a line that it does not understand, rather than overlook a reader. */
  readerTransactions(): number[] {
    const transactions: number[] = []
    for (const line of this.root.readerList().trim().split('\n')) {
      if (/^\s*(pid\s+thread\s+txnid|\(no active readers\))$/.test(line)) continue
      const transaction = /^\s*\d+ [0-9a-f]+ (\d+|-)$/.exec(line)?.[1]
      if (transaction === undefined) throw new Error(`unexpected line in LMDB's reader table: ${line}`)
      if (transaction !== '-') transactions.push(Number(transaction))
    }
    return transactions
  }

  /** Runs `work` in an empty write transaction, which takes the write lock and writes nothing. */
  locked<T>(work: (pages: LmdbPages, file: number) => T): T {
    this.root.resetReadTxn()
    // LMDB's POSIX locks are on lock.mdb, so closing this descriptor does not release them.
    const file = openSync(this.path, 'r+')
    try {
      return this.root.transactionSync(() => {
        const pages = new LmdbPages(file)
        const expected = this.root.getWriteTxnId() - 1
        if (pages.transaction !== expected)
          throw new Error(`the file shows transaction ${pages.transaction}, but LMDB is at ${expected}`)
        return work(pages, file)
      })
    } finally {
      closeSync(file)
    }
  }
}
