/**
 * Copies a database's rows straight from its pages (lmdb-layout.ts), at half the cost of a cursor. A damaged page is then an
 * error, whereas LMDB might follow it out of its memory map.
 *
 * Safety: the root comes from an open read transaction. Until that ends, LMDB neither changes nor reuses a page below it, and
 * state-space.ts punches none. Pages have no checksums, so the caller still verifies each row and the digest of all.
 */
import { closeSync, openSync, readSync } from 'node:fs'
import { join } from 'node:path'
import { disableReadAhead } from '../../../system/page-cache.ts'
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

  constructor(file: number, pageBytes: number, blocks: BlockBuilder) {
    this.file = file
    this.pageBytes = pageBytes
    this.blocks = blocks
  }

  copyTree(number: number, depth: number): void {
    if (depth <= 1) {
      this.copyLeaf(number)
      return
    }
    const branch = Buffer.allocUnsafe(this.pageBytes)
    const count = this.readPage(number, pageFlags.branch, branch)
    for (let index = 0; index < count; index++) {
      const node = nodeAt(branch, index)
      if (node + nodeHeadBytes > this.pageBytes) throw this.damaged(number)
      this.copyTree(childOf(branch, node), depth - 1)
    }
  }

  /** The leaf is read into the builder's scratch space, because a copy within one buffer needs no view. */
  private copyLeaf(number: number): void {
    const { blocks, pageBytes } = this
    const count = this.readPage(number, pageFlags.leaf, blocks.bytes)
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

  /** Returns the number of its nodes. */
  private readPage(number: number, kind: number, into: Buffer): number {
    this.read(number, 0, into, 0, this.pageBytes)
    const count = nodeCountOf(into)
    if (integerAt(into, 0) !== number || kindOf(into) !== kind || headerBytes + 2 * count > this.pageBytes)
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
