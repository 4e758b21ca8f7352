/**
 * Copies a database's rows straight from its pages (lmdb-layout.ts), at half the cost of a cursor. A damaged page is then an
 * error, whereas LMDB might follow it out of its memory map.
 *
 * Safety: the root comes from an open read transaction. Until that ends, LMDB neither changes nor reuses a page below it, and
 * state-space.ts punches none. Pages have no checksums, so the caller still verifies each row and the digest of all.
 */
import { closeSync, openSync, readSync } from 'node:fs'
import { join } from 'node:path'
import { disableReadAhead } from '../../../base/system/page-cache.ts'
import type { Root } from '../lmdb/lmdb-env.ts'
import { type BlockBuilder, scratchBytes, type Transaction } from '../lmdb/row-blocks.ts'
import { blockBytesMax } from '../snapshots/snapshot-format.ts'
import {
  childOf,
  depthMax,
  firstMetaOf,
  headerBytes,
  integerAt,
  kindOf,
  nodeAt,
  nodeCountOf,
  nodeFlags,
  nodeHeadBytes,
  pageFlags,
  treeAt,
} from './lmdb-layout.ts'

/** Adds the rows to `blocks` in key order. Returns false, and adds none, if the file has another layout on this platform. */
export function copyPages(root: Root, name: string, transaction: Transaction, blocks: BlockBuilder): boolean {
  // LMDB's POSIX locks are on lock.mdb, so closing this descriptor does not release them.
  const file = openSync(join((root as Root & { readonly path: string }).path, 'data.mdb'), 'r')
  try {
    disableReadAhead(file)
    const pageBytes = firstMetaOf(file)?.pageBytes
    if (pageBytes === undefined || pageBytes > scratchBytes) return false
    // LMDB stores each name with a trailing NUL.
    const stored = root.get(`${name}\x00`, { transaction })
    if (stored === undefined) throw blocks.fail('its database is missing')
    const tree = treeAt(Buffer.from(stored), 0)
    if (tree.depth > depthMax) throw blocks.fail(`a tree of depth ${tree.depth}`)
    if (tree.root !== null) new PageCopier(file, pageBytes, blocks).copyTree(tree.root, tree.depth)
    return true
  } finally {
    closeSync(file)
  }
}

class PageCopier {
  private readonly file: number
  private readonly pageBytes: number
  private readonly blocks: BlockBuilder
  private readonly leaves = Buffer.allocUnsafeSlow(2 * scratchBytes)

  constructor(file: number, pageBytes: number, blocks: BlockBuilder) {
    this.file = file
    this.pageBytes = pageBytes
    this.blocks = blocks
  }

  copyTree(number: number, depth: number): void {
    if (depth <= 1) {
      this.copyLeaves(number, 1)
      return
    }
    const { pageBytes } = this
    const branch = Buffer.allocUnsafe(pageBytes)
    this.read(number, 0, branch, 0, pageBytes)
    const children = Array.from({ length: this.nodeCount(number, pageFlags.branch, branch) }, (_, index) => {
      const node = nodeAt(branch, index)
      if (node + nodeHeadBytes > pageBytes) throw this.damaged(number)
      return childOf(branch, node)
    })
    for (let index = 0; index < children.length; ) {
      const first = children[index]!
      // Leaves that were loaded in key order are mostly adjacent in the file, and share one read.
      const countMax = depth === 2 ? this.leaves.length / pageBytes : 1
      let count = 1
      while (count < countMax && children[index + count] === first + count) count++
      if (depth === 2) this.copyLeaves(first, count)
      else this.copyTree(first, depth - 1)
      index += count
    }
  }

  private copyLeaves(first: number, count: number): void {
    const { leaves, pageBytes, blocks } = this
    this.read(first, 0, count === 1 ? blocks.bytes : leaves, 0, count * pageBytes)
    for (let i = 0; i < count; i++) {
      if (count > 1) leaves.copy(blocks.bytes, 0, i * pageBytes, (i + 1) * pageBytes)
      this.copyLeaf(first + i)
    }
  }

  /** The leaf is in the builder's scratch space, because a copy within one buffer needs no view. */
  private copyLeaf(number: number): void {
    const { blocks, pageBytes } = this
    const count = this.nodeCount(number, pageFlags.leaf, blocks.bytes)
    for (let index = 0; index < count; index++) {
      const { view, keyAt } = blocks
      const node = headerBytes + view.getUint16(headerBytes + 2 * index, true)
      const keyFrom = node + nodeHeadBytes
      const valueFrom = keyFrom + view.getUint16(node + 6, true)
      const valueBytes = view.getUint32(node, true)
      const isOverflow = (view.getUint16(node + 4, true) & nodeFlags.overflow) !== 0
      const nodeEnd = valueFrom + (isOverflow ? 8 : valueBytes)
      if (nodeEnd > pageBytes || valueBytes > blockBytesMax) throw this.damaged(number)
      const keyEnd = keyAt + valueFrom - keyFrom
      const bytes = blocks.reserve(keyEnd + valueBytes)
      bytes.copyWithin(keyAt, keyFrom, isOverflow ? valueFrom : nodeEnd)
      if (isOverflow) this.read(integerAt(bytes, valueFrom), headerBytes, bytes, keyEnd, valueBytes)
      blocks.add(keyEnd, keyEnd + valueBytes)
    }
  }

  private nodeCount(number: number, kind: number, page: Buffer): number {
    const count = nodeCountOf(page)
    if (integerAt(page, 0) !== number || kindOf(page) !== kind || headerBytes + 2 * count > this.pageBytes)
      throw this.damaged(number)
    return count
  }

  private read(page: number, offset: number, into: Buffer, at: number, length: number): void {
    const position = page * this.pageBytes + offset
    const isValid = page >= 0 && Number.isSafeInteger(position + length)
    if (!isValid || readSync(this.file, into, at, length, position) < length) throw this.damaged(page)
  }

  private damaged(page: number): Error {
    return this.blocks.fail(`page ${page}`)
  }
}
