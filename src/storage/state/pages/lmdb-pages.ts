/**
 * Reads LMDB's own bookkeeping from the state file (lmdb-layout.ts): how many pages are in use, and which ones are free. It
 * uses `pread` instead of the memory map, so an unreadable page is an exception rather than SIGBUS.
 *
 * The caller must hold LMDB's write lock, so that no page changes while it is read.
 */
import { readSync } from 'node:fs'
import {
  childOf,
  depthMax,
  flagsOf,
  headerBytes,
  integerAt,
  keyEndOf,
  kindOf,
  type Meta,
  metaBytes,
  metaIn,
  metaPages,
  nodeAt,
  nodeCountOf,
  nodeFlags,
  nodeHeadBytes,
  pageFlags,
  type Tree,
  treeAt,
  valueBytesOf,
} from './lmdb-layout.ts'

/** Leaf pages read to estimate how full a tree is. */
const fillSamples = 32

export const pageUse = { used: 0, reusable: 1, retained: 2 } as const

interface Leaf {
  readonly key: Buffer
  readonly flags: number
  readonly value: Buffer
}

/** The pages of the last committed transaction. */
export class LmdbPages {
  readonly pageBytes: number
  readonly pageCount: number
  readonly transaction: number
  private readonly file: number
  private readonly freeTree: Tree
  private readonly mainTree: Tree

  constructor(file: number) {
    this.file = file
    const first = this.metaAt(0)
    const second = this.metaAt(first.pageBytes)
    const meta = first.transaction > second.transaction ? first : second
    this.pageBytes = first.pageBytes
    this.freeTree = meta.freeTree
    this.mainTree = meta.mainTree
    this.pageCount = meta.pageCount
    this.transaction = meta.transaction
  }

  private metaAt(position: number): Meta {
    const meta = metaIn(this.read(position, metaBytes))
    check(meta !== null, 'unknown format')
    return meta
  }

  /** The sum of the page counts of all trees, including those of abandoned replicas. It reads no rows. */
  usedPages(): number {
    let pages = metaPages + this.freeTree.pages + this.mainTree.pages
    for (const [, tree] of this.databases()) pages += tree.pages
    return pages
  }

  *databases(): Generator<readonly [name: string, tree: Tree]> {
    for (const { key, flags, value } of this.leaves(this.mainTree.root))
      if (flags & nodeFlags.database) yield [key.toString('latin1').replace('\x00', ''), treeAt(value, 0)]
  }

  /** Estimates the used share of the leaf pages of a tree that is not empty, from evenly spaced samples. */
  leafFill(tree: Tree): number {
    let freeBytes = 0
    for (let sample = 0; sample < fillSamples; sample++) {
      let page = this.pages(tree.root!, this.pageBytes)
      let position = (sample + 0.5) / fillSamples
      for (let depth = 0; kindOf(page) & pageFlags.branch; depth++) {
        check(depth < depthMax, 'a tree has a cycle')
        position *= nodeCountOf(page)
        page = this.pages(childOf(page, nodeAt(page, Math.floor(position))), this.pageBytes)
        position %= 1
      }
      freeBytes += page.readUInt16LE(22) - page.readUInt16LE(20)
    }
    return 1 - freeBytes / (fillSamples * this.pageBytes)
  }

  /**
   * Returns the `pageUse` of every page. A free page is reusable if a transaction before `oldest` freed it, and retained
   * otherwise. LMDB has no checksums, so this throws unless the free list and the trees' own counts fit together.
   */
  classify(oldest: number): Uint8Array {
    const uses = new Uint8Array(this.pageCount)
    let freePages = 0
    for (const { key, value } of this.leaves(this.freeTree.root)) {
      const use = integerAt(key, 0) < oldest ? pageUse.reusable : pageUse.retained
      const count = integerAt(value, 0)
      for (let slot = 1; slot <= count; slot++) {
        const entry = integerAt(value, 8 * slot)
        if (entry === 0) continue
        const first = entry > 0 ? entry : integerAt(value, 8 * ++slot)
        const end = first + Math.max(1, -entry)
        check(first >= metaPages && end <= this.pageCount, `free page ${first} is out of range`)
        for (let page = first; page < end; page++) {
          if (uses[page] !== pageUse.used) check(false, `page ${page} is listed as free twice`)
          uses[page] = use
        }
        freePages += end - first
      }
    }
    const usedPages = this.usedPages()
    check(
      freePages + usedPages <= this.pageCount,
      `${freePages} free and ${usedPages} used pages exceed the total of ${this.pageCount}`,
    )
    return uses
  }

  private *leaves(number: number | null, depth = 0): Generator<Leaf> {
    if (number === null) return
    check(depth < depthMax, 'a tree has a cycle')
    const page = this.pages(number, this.pageBytes)
    const kind = kindOf(page)
    check(kind === pageFlags.branch || kind === pageFlags.leaf, `page ${number} is not part of a tree`)
    for (let index = 0; index < nodeCountOf(page); index++) {
      const node = nodeAt(page, index)
      if (kind === pageFlags.branch) {
        yield* this.leaves(childOf(page, node), depth + 1)
        continue
      }
      const length = valueBytesOf(page, node)
      const flags = flagsOf(page, node)
      const keyEnd = keyEndOf(page, node)
      const value =
        flags & nodeFlags.overflow
          ? this.pages(integerAt(page, keyEnd), headerBytes + length).subarray(headerBytes)
          : page.subarray(keyEnd, keyEnd + length)
      yield { key: page.subarray(node + nodeHeadBytes, keyEnd), flags, value }
    }
  }

  /** Reads `length` bytes from the start of a page, which must carry its own number. */
  private pages(number: number, length: number): Buffer {
    const position = number * this.pageBytes
    const isInside = number >= metaPages && position + length <= this.pageCount * this.pageBytes
    check(isInside, `page ${number} is out of range`)
    const bytes = this.read(position, length)
    check(integerAt(bytes, 0) === number, `page ${number} has the header of another page`)
    return bytes
  }

  private read(position: number, length: number): Buffer {
    const bytes = Buffer.allocUnsafe(length)
    check(readSync(this.file, bytes, 0, length, position) === length, `short read at byte ${position}`)
    return bytes
  }
}

function check(isTrue: boolean, description: string): asserts isTrue {
  if (!isTrue) throw new Error(`cannot account for the pages of the state file: ${description}`)
}
