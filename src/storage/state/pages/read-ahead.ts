/**
 * Requests the pages that a thread other than the main one is about to read, so that the disk loads many at a time.
 *
 * The kernel's own read-ahead is off (lmdb-env.ts). It follows the file, in which the pages of all replicas are mixed in no
 * order, so it would mostly load pages that no reader wants. This one follows the tree. It works only while the thread is
 * reading from the disk, so a checkpoint or a copy of cached rows does not pay for it.
 */
import { closeSync, openSync, statSync } from 'node:fs'
import { freemem } from 'node:os'
import { join } from 'node:path'
import { libc } from '../../../base/system/libc.ts'
import { disableReadAhead, type Extent, requestExtent, threadReads } from '../../../base/system/page-cache.ts'
import type { Root } from '../lmdb/lmdb-env.ts'
import type { Tree } from './lmdb-layout.ts'
import { TreeWalker } from './lmdb-tree.ts'

/** The size of a window. At most two are in flight, because the cold reads of clients wait behind them. */
const windowLimits = { leavesMax: 128, valueBytesMax: 4 * 1024 * 1024 } as const
/** A checkpoint looks at the thread's counters after this many rows. */
const rowsBetweenChecks = 32

/**
 * If the page cache has space for the whole file, a scan loads aligned blocks of this size. Scans usually visit one replica
 * after another, and the later ones then find their pages cached, after a sixteenth of the disk operations.
 */
const blockBytes = 64 * 1024

const cacheBytesOfProcess = () =>
  Math.min(freemem(), process.constrainedMemory() || Number.POSITIVE_INFINITY) / 2

/** Serves one pass over one database. */
export class ReadAhead {
  private readonly path: string
  private readonly name: string
  private readonly cacheBytes: () => number
  private fitsInCache: boolean | null = null
  private sectors = threadReads().sectors
  /** Where the last window of a scan starts, and where it ends. The end is null after the last row. */
  private window: { readonly from: string; readonly to: string | null } | null = null
  /** The number of an update's rows that were requested. */
  private requestedRows = 0

  constructor(root: Root, name: string, cacheBytes = cacheBytesOfProcess) {
    this.cacheBytes = cacheBytes
    this.path = join((root as Root & { readonly path: string }).path, 'data.mdb')
    this.name = name
  }

  /** Must be called with the start of a scan in key order, and then regularly with the key that it has reached. */
  scan(key: string, end: string | null = null): void {
    const { window } = this
    if (window !== null && (key < window.from || window.to === null || !this.hasReadDisk())) return
    const from = window === null || key > window.to! ? key : window.to!
    let to: string | null = null
    this.request((walker, tree, request) => {
      const leaves: { readonly page: number; readonly from: string }[] = []
      walker.walk(tree, from, end, (page, lowestKey) => {
        if (leaves.length === windowLimits.leavesMax) to = lowestKey()
        else leaves.push({ page, from: lowestKey() })
        return to === null
      })
      // Short scans, and those of cached rows, end with their first window.
      if (window !== null) this.fitsInCache ??= statSync(this.path).size < this.cacheBytes()
      const pages = leaves.map(({ page }) => walker.extentOf(page))
      request(this.fitsInCache === true ? pages.map(blockOf) : pages)
      if (tree.overflowPages === 0) return
      const values = new Values()
      for (const leaf of leaves) {
        if (values.areFull) {
          to = leaf.from
          break
        }
        walker.visitRows(tree, leaf.page, from, end, values.add)
      }
      request(values.extents)
    })
    this.window = { from, to }
  }

  /** Must be called before each of the rows is replaced or deleted. They are in key order. */
  update(rows: { readonly length: number; keyAt(position: number): string }, position: number): void {
    const { leavesMax } = windowLimits
    if (
      position % rowsBetweenChecks !== 1 ||
      this.requestedRows >= Math.min(rows.length, position + leavesMax)
    )
      return
    if (!this.hasReadDisk()) return
    const first = Math.max(position, this.requestedRows)
    const keys = Array.from({ length: Math.min(leavesMax, rows.length - first) }, (_, i) =>
      rows.keyAt(first + i),
    )
    this.requestedRows = first + keys.length
    this.request((walker, tree, request) => {
      // The pages of one level load together, and the walk to the next level waits for them.
      for (let level = 1; level < tree.depth; level++) {
        const pages = new Set<number>()
        for (const key of keys) walker.walk(tree, key, key, page => pages.add(page).has(page), level)
        request([...pages].map(page => walker.extentOf(page)))
      }
      if (tree.overflowPages === 0) return
      // The digest needs the checksum of each old value, and lmdb-js copies all of it.
      for (const key of keys) {
        const values = new Values()
        walker.walk(tree, key, key, page => walker.visitRows(tree, page, key, key, values.add))
        request(values.extents)
      }
    })
  }

  /** Must be called before the database is dropped. That reads its branches and, if it has large values, its leaves. */
  drop(): void {
    this.request((walker, tree, request) => {
      for (let level = 1; level < tree.depth - (tree.overflowPages === 0 ? 1 : 0); level++) {
        const pages: Extent[] = []
        walker.walk(tree, '', null, page => pages.push(walker.extentOf(page)) < tree.pages, level)
        request(pages)
      }
    })
  }

  /** Whether the thread has read from the disk since the last call. Its own requests count, unless they were all cached. */
  private hasReadDisk(): boolean {
    const before = this.sectors
    this.sectors = threadReads().sectors
    return this.sectors !== before
  }

  private request(
    choose: (walker: TreeWalker, tree: Tree, request: (extents: Extent[]) => void) => void,
  ): void {
    if (libc() === null) return
    let file: number | null = null
    try {
      // LMDB's POSIX locks are on lock.mdb, so closing this descriptor does not release them.
      const opened = openSync(this.path, 'r')
      file = opened
      disableReadAhead(opened)
      const walker = new TreeWalker(opened)
      const tree = walker.find(this.name)
      if (tree !== null) choose(walker, tree, extents => requestMerged(opened, extents))
    } catch {
      // LMDB reads the pages by itself, and reports any damage.
    } finally {
      if (file !== null) closeSync(file)
    }
  }
}

/** Collects the values that have pages of their own. */
class Values {
  readonly extents: Extent[] = []
  private bytes = 0

  get areFull(): boolean {
    return this.bytes >= windowLimits.valueBytesMax
  }

  readonly add = (valueBytes: number, overflow: Extent | null): boolean => {
    if (overflow === null) return true
    this.extents.push(overflow)
    this.bytes += valueBytes
    return true
  }
}

function blockOf({ position, length }: Extent): Extent {
  return { position: position - (position % blockBytes), length: Math.max(length, blockBytes) }
}

/** Adjacent pages become one request, which counts as one operation on a cloud volume. */
function requestMerged(file: number, extents: Extent[]): void {
  let run: Extent = { position: 0, length: 0 }
  for (const { position, length } of extents.sort((a, b) => a.position - b.position)) {
    if (position <= run.position + run.length)
      run = { position: run.position, length: Math.max(run.length, position + length - run.position) }
    else {
      requestExtent(file, run)
      run = { position, length }
    }
  }
  requestExtent(file, run)
}
