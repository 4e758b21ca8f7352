/**
 * Finds the pages of the state file that LMDB will visit for a key or a range, so that they can be loaded first.
 *
 * Safety: the result is only a hint. Pages are read with `pread` and without a lock, so one may be damaged or may have been
 * reused. That gives a wrong page number or an exception, never a signal, and no caller takes a row from here.
 */
import { readSync } from 'node:fs'
import type { Extent } from '../../../base/system/page-cache.ts'
import {
  childOf,
  depthMax,
  firstMetaOf,
  flagsOf,
  freeBytesOf,
  headerBytes,
  integerAt,
  keyEndOf,
  kindOf,
  metaIn,
  nodeAt,
  nodeCountOf,
  nodeFlags,
  nodeHeadBytes,
  pageFlags,
  type Tree,
  treeAt,
  valueBytesOf,
} from './lmdb-layout.ts'

/** Called with a page and a function that returns the lowest key that it may hold. Returns false to end the walk. */
type PageVisitor = (page: number, lowestKey: () => string) => boolean

/** Called with the size of a row's value, and its pages if it has its own. Returns false to end the walk. */
type RowVisitor = (valueBytes: number, overflow: Extent | null) => boolean

export class TreeWalker {
  readonly pageBytes: number
  private readonly file: number
  private readonly mayRead: (page: Extent) => boolean
  private readonly slots: number
  /** Copies of the pages that were read last: `slots` of them for each level of a tree. */
  private readonly held: ({ number: number; readonly bytes: Buffer } | undefined)[] = []

  /** A walk ends at a page for which `mayRead` returns false. Throws if the file has another format. */
  constructor(file: number, mayRead: (page: Extent) => boolean = () => true, slots = 1) {
    this.slots = slots
    this.file = file
    this.mayRead = mayRead
    const meta = firstMetaOf(file)
    if (meta === null) throw new Error('the state file has an unknown format')
    this.pageBytes = meta.pageBytes
  }

  extentOf(page: number): Extent {
    return { position: page * this.pageBytes, length: this.pageBytes }
  }

  /** Walks share the pages that they have read, until this is called. */
  forgetPages(): void {
    for (const held of this.held) if (held !== undefined) held.number = -1
  }

  /** Returns a database as of the last commit, or as of the pages that are held. Null if it is missing, or if a page may not be read. */
  find(name: string): Tree | null {
    const [first, second] = [0, 1].map(number => {
      const page = this.read(number, number)
      return page && metaIn(page)
    })
    if (first == null || second == null) return null
    const { mainTree } = first.transaction > second.transaction ? first : second
    // LMDB stores each name with a trailing NUL.
    const key = `${name}\x00`
    let found: Tree | null = null
    this.walk(mainTree, key, key, number => {
      const leaf = this.readKind(number, mainTree.depth - 1, pageFlags.leaf)
      const index = leaf === null ? 0 : countBelow(leaf, 0, key)
      if (leaf === null || index === nodeCountOf(leaf)) return false
      const node = nodeAt(leaf, index)
      if (compare(leaf, node, key) === 0) found = treeAt(leaf, keyEndOf(leaf, node))
      return false
    })
    return found
  }

  /**
   * Visits the pages at `level` that may hold the keys from `from` to `to`, both included, in key order. The root is at level
   * 0, and the default is that of the leaves. It reads only the pages above. Returns true if it has reached the end.
   */
  walk(tree: Tree, from: string, to: string | null, visit: PageVisitor, level = tree.depth - 1): boolean {
    const descend = (number: number, at: number, lowestKey: () => string): boolean => {
      if (at >= level) return visit(number, lowestKey)
      const branch = this.readKind(number, at, pageFlags.branch)
      if (branch === null) return false
      // The first node of a branch has no key.
      const first = countBelow(branch, 1, `${from}\x00`) - 1
      for (let index = first; index < nodeCountOf(branch); index++) {
        const node = nodeAt(branch, index)
        if (index > first && to !== null && compare(branch, node, to) > 0) break
        const key = index === first ? lowestKey : () => keyOf(branch, node)
        if (!descend(childOf(branch, node), at + 1, key)) return false
      }
      return true
    }
    return tree.root === null || descend(tree.root, 0, () => from)
  }

  /** Visits the rows of a leaf from `from` to `to`, both included. Returns true if it has reached the leaf's end. */
  visitRows(tree: Tree, number: number, from: string, to: string | null, visit: RowVisitor): boolean {
    const leaf = this.readKind(number, tree.depth - 1, pageFlags.leaf)
    if (leaf === null) return false
    for (let index = countBelow(leaf, 0, from); index < nodeCountOf(leaf); index++) {
      const node = nodeAt(leaf, index)
      if (to !== null && compare(leaf, node, to) > 0) return false
      const valueBytes = valueBytesOf(leaf, node)
      const overflow =
        (flagsOf(leaf, node) & nodeFlags.overflow) === 0
          ? null
          : {
              position: integerAt(leaf, keyEndOf(leaf, node)) * this.pageBytes,
              length: headerBytes + valueBytes,
            }
      if (!visit(valueBytes, overflow)) return false
    }
    return true
  }

  /** The used part of the leaf at `position`, which runs from 0 to below 1. Null if a page may not be read. */
  leafFill(tree: Tree, position: number): number | null {
    let number = tree.root
    for (let level = 0, left = position; number !== null; level++) {
      const isLeaf = level === tree.depth - 1
      const page = this.readKind(number, level, isLeaf ? pageFlags.leaf : pageFlags.branch)
      if (page === null) break
      if (isLeaf) return 1 - freeBytesOf(page) / this.pageBytes
      left *= nodeCountOf(page)
      number = childOf(page, nodeAt(page, Math.floor(left)))
      left %= 1
    }
    return null
  }

  /** Throws if the page is not of this kind. The bytes are valid until the next read at that level. */
  readKind(number: number, level: number, kind: number): Buffer | null {
    const page = this.read(number, level)
    if (page !== null && (integerAt(page, 0) !== number || kindOf(page) !== kind))
      throw new Error(`page ${number} is not part of the tree`)
    return page
  }

  /** The bytes are valid until the next read at that level. */
  private read(number: number, level: number): Buffer | null {
    if (level < 0 || level >= depthMax || number < 0) throw new Error('a tree is damaged')
    const { pageBytes, slots } = this
    const slot = level * slots + (number % slots)
    while (this.held.length <= slot) this.held.push(undefined)
    this.held[slot] ??= { number: -1, bytes: Buffer.allocUnsafeSlow(pageBytes) }
    const held = this.held[slot]
    if (held.number === number) return held.bytes
    if (!this.mayRead(this.extentOf(number))) return null
    held.number = -1
    if (readSync(this.file, held.bytes, 0, pageBytes, number * pageBytes) < pageBytes)
      throw new Error(`page ${number} is out of range`)
    held.number = number
    return held.bytes
  }
}

/** Returns the index of the first node, from `start` on, whose key is not below `key`. */
export function countBelow(page: Buffer, start: number, key: string): number {
  let low = start
  for (let high = nodeCountOf(page); low < high; ) {
    const middle = (low + high) >> 1
    if (compare(page, nodeAt(page, middle), key) < 0) low = middle + 1
    else high = middle
  }
  return low
}

/** Compares a node's key with `key`, in byte order. */
function compare(page: Buffer, node: number, key: string): number {
  const start = node + nodeHeadBytes
  const length = keyEndOf(page, node) - start
  for (let i = 0; i < length && i < key.length; i++) {
    const difference = page[start + i]! - key.charCodeAt(i)
    if (difference !== 0) return difference
  }
  return length - key.length
}

export function keyOf(page: Buffer, node: number): string {
  return page.toString('latin1', node + nodeHeadBytes, keyEndOf(page, node))
}
