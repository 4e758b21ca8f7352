/** Tells the main thread which rows and records it can read without waiting for the disk, and has the others loaded. */
import { closeSync, openSync } from 'node:fs'
import { join } from 'node:path'
import type { Logger } from '../../../base/lib/logger.ts'
import type { FileExtent, FileLoader } from '../../../base/system/file-loader.ts'
import { libc } from '../../../base/system/libc.ts'
import { CachedPages, disableReadAhead, type Extent, uncachedPart } from '../../../base/system/page-cache.ts'
import { rangeBytesMax } from '../row-ranges.ts'
import { ColdWatch } from './cold-watch.ts'
import { firstMetaOf, type Tree } from './lmdb-layout.ts'
import { TreeWalker } from './lmdb-tree.ts'
import type { BaseCache } from './probed-rows.ts'

/** A call that needs more loads them in several rounds. */
const missingExtentsMax = 256
/** Once a range has a missing page, its next pages are loaded too: this many values, or a leaf for this many rows of the chunk. */
const aheadLimits = { valueBytesMax: 2 * 1024 * 1024, rowsPerLeaf: 8 } as const
/**
 * Roots and pages are read again after this long. Since Linux 6.3, an access through a map without read-ahead does not keep a page
 * in the cache. Only the walker's reads do, and LMDB needs the pages of that lookup in every transaction.
 */
const treeAgeMsMax = 100
/** For that long, the walker needs no system call for the pages that it has read. */
const heldPagesPerLevel = 251
const sampledLeaves = 24
/** Its multiples spread evenly at every level of a tree. */
const goldenRatio = 0.618_033_988_7

const pathIn = (dataDir: string) => join(dataDir, 'state', 'data.mdb')

export class LmdbCache implements BaseCache {
  private readonly dataDir: string
  private readonly path: string
  private readonly loader: FileLoader
  private readonly nameOf: (replica: number) => string | null
  private readonly watch = new ColdWatch()
  private readonly file: number
  private readonly pages: CachedPages
  private readonly walker: TreeWalker
  private readonly trees = new Map<number, Tree>()
  private treesSinceMs = 0
  private missing: FileExtent[] = []

  /**
   * `nameOf` returns the name of the replica's database, if it may be read. Returns null if this platform or the file's
   * layout allows no checks. They only save time, so the node runs without them.
   */
  static open(
    dataDir: string,
    loader: FileLoader,
    nameOf: LmdbCache['nameOf'],
    log: Logger,
  ): LmdbCache | null {
    if (libc() === null) return null
    const file = openSync(pathIn(dataDir), 'r')
    if (firstMetaOf(file) !== null) return new LmdbCache(dataDir, file, loader, nameOf)
    closeSync(file)
    log.warn(
      'the state file has an unknown layout, so calls wait for the disk instead of loading their rows in advance',
      {
        path: pathIn(dataDir),
      },
    )
    return null
  }

  private constructor(dataDir: string, file: number, loader: FileLoader, nameOf: LmdbCache['nameOf']) {
    this.dataDir = dataDir
    this.path = pathIn(dataDir)
    this.loader = loader
    this.nameOf = nameOf
    this.file = file
    disableReadAhead(this.file)
    this.pages = new CachedPages(this.file)
    this.walker = new TreeWalker(this.file, page => this.has(page), heldPagesPerLevel)
  }

  get isAvailable(): boolean {
    return this.loader.isAvailable
  }

  isCold(access: 'read' | 'write'): boolean {
    return this.watch.isCold(access)
  }

  /** Must be called when a transaction has changed the replica's rows. */
  forget(replica: number): void {
    this.trees.delete(replica)
    this.walker.forgetPages()
  }

  hasRow(replica: number, key: string): boolean {
    const { walker } = this
    return this.check(replica, tree =>
      walker.walk(tree, key, key, leaf =>
        walker.visitRows(tree, leaf, key, key, (_, overflow) => overflow === null || this.has(overflow)),
      ),
    )
  }

  hasRange(replica: number, from: string, to: string, rowsMax: number): boolean {
    const { walker, missing } = this
    const missingBefore = missing.length
    let rows = 0
    let bytes = 0
    let missingLeaves = 0
    const needsMore = () =>
      missing.length === missingBefore
        ? rows < rowsMax && bytes < rangeBytesMax
        : missingLeaves * aheadLimits.rowsPerLeaf < rowsMax &&
          bytes < aheadLimits.valueBytesMax &&
          rows < rowsMax
    const visitRow = (valueBytes: number, overflow: Extent | null) => {
      if (overflow !== null) this.has(overflow)
      rows++
      bytes += valueBytes
      return needsMore()
    }
    // The walk has no end, because LMDB finds the end of a range by reading the row after it, which may be in the next leaf.
    return this.check(replica, tree =>
      walker.walk(tree, from, null, (leaf, lowestKey) => {
        if (missingLeaves > 0 && lowestKey() >= to) return false
        if (this.has(walker.extentOf(leaf))) return walker.visitRows(tree, leaf, from, to, visitRow)
        missingLeaves++
        return needsMore()
      }),
    )
  }

  /** How full the replica's leaves are, by a sample of those that are in the cache. Null if none is. */
  leafFill(replica: number): number | null {
    const missingBefore = this.missing.length
    const fills: number[] = []
    this.check(replica, tree => {
      for (let i = 0; i < sampledLeaves; i++) {
        const fill = this.walker.leafFill(tree, (i * goldenRatio) % 1)
        if (fill !== null) fills.push(fill)
      }
    })
    // No call waits for these pages.
    this.missing.length = missingBefore
    return fills.length === 0 ? null : fills.reduce((sum, fill) => sum + fill) / fills.length
  }

  readonly hasFile = (path: string, extent: Extent): boolean => {
    const fullPath = join(this.dataDir, path)
    const uncached = uncachedPart(fullPath, extent)
    if (uncached !== null) this.missing.push({ path: fullPath, ...uncached })
    return uncached === null
  }

  load(done: () => void): boolean {
    const { missing, watch } = this
    watch.noteCheck()
    if (missing.length === 0) return false
    this.missing = []
    watch.noteMissing(missing[0]!.path === this.path ? 'rows' : 'records')
    this.loader.load(missing.slice(0, missingExtentsMax), done)
    return true
  }

  /** Returns true if `walk` meets no missing page. */
  private check(replica: number, walk: (tree: Tree) => void): boolean {
    const missingBefore = this.missing.length
    if (missingBefore >= missingExtentsMax) return false
    try {
      const tree = this.treeOf(replica)
      if (tree !== null) walk(tree)
    } catch {
      // The root is outdated, or a page is damaged. LMDB's own read decides.
      this.forget(replica)
    }
    return this.missing.length === missingBefore
  }

  private treeOf(replica: number): Tree | null {
    const nowMs = performance.now()
    if (nowMs - this.treesSinceMs > treeAgeMsMax) {
      this.trees.clear()
      this.walker.forgetPages()
      this.treesSinceMs = nowMs
    }
    const known = this.trees.get(replica)
    if (known !== undefined) return known
    const name = this.nameOf(replica)
    const tree = name === null ? null : this.walker.find(name)
    if (tree !== null) this.trees.set(replica, tree)
    return tree
  }

  private has(extent: Extent): boolean {
    if (this.pages.has(extent)) return true
    const { position, length } = this.pages.clip(extent)
    this.missing.push({ path: this.path, position, length })
    return false
  }

  /** The loader must be closed first, which ends all checks. */
  close(): void {
    this.pages.close()
    closeSync(this.file)
  }
}
