/**
 * The layout of LMDB's file, in data version 2 on 64-bit little-endian machines. lmdb-js has no call that lists free pages
 * (lmdb-pages.ts), or that tells which pages a read will need (lmdb-tree.ts). Check this file against LMDB's source
 * whenever that is upgraded.
 *
 *     page      number u64 | transaction u64 | pad u16 | flags u16 | 2 × node count u16 | upper u16 | node offsets u16 …
 *     meta      page header | magic u32 | version u32 | address u64 | map size u64 | free tree | main tree |
 *               last page u64 | transaction u64                                                     (pages 0 and 1)
 *     tree      page size u32 | flags u16 | depth u16 | branch, leaf and overflow pages u64 each | entries u64 | root u64
 *     node      value length u32 | flags u16 | key length u16 | key | value    (branch: the first 48 bits are a child page)
 *               In an overflow node, the value is the first of the consecutive pages that hold it, u64.
 *     main tree database name → tree
 *     free tree transaction u64 → count u64 | i64 …     (0: unused slot; n > 0: page n; -n: n pages from the next entry on)
 */
import { readSync } from 'node:fs'

export const headerBytes = 24
export const nodeHeadBytes = 8
export const metaPages = 2
export const metaBytes = 160
export const pageFlags = { branch: 1, leaf: 2 } as const
export const nodeFlags = { overflow: 1, database: 2 } as const
/** The depth of LMDB's cursor stack. */
export const depthMax = 32

const magic = 0xbeef_c0de
const dataVersion = 2
const treeBytes = 48

export interface Tree {
  /** The number of levels, including that of the leaves. */
  readonly depth: number
  readonly pages: number
  readonly leafPages: number
  readonly overflowPages: number
  readonly entries: number
  readonly root: number | null
}

export interface Meta {
  readonly pageBytes: number
  readonly pageCount: number
  readonly transaction: number
  readonly freeTree: Tree
  readonly mainTree: Tree
}

/** Returns null for any other format. */
export function metaIn(page: Buffer): Meta | null {
  if (page.readUInt32LE(24) !== magic || page.readUInt16LE(28) !== dataVersion) return null
  return {
    pageBytes: page.readUInt32LE(48),
    pageCount: integerAt(page, 144) + 1,
    transaction: integerAt(page, 152),
    freeTree: treeAt(page, 48),
    mainTree: treeAt(page, 48 + treeBytes),
  }
}

export function firstMetaOf(file: number): Meta | null {
  const first = Buffer.alloc(metaBytes)
  readSync(file, first, 0, metaBytes, 0)
  return metaIn(first)
}

export function treeAt(bytes: Buffer, position: number): Tree {
  const field = (offset: number) => integerAt(bytes, position + offset)
  return {
    depth: bytes.readUInt16LE(position + 6),
    pages: field(8) + field(16) + field(24),
    leafPages: field(16),
    overflowPages: field(24),
    entries: field(32),
    root: field(40) === -1 ? null : field(40),
  }
}

/** A signed 64-bit integer. Page and transaction numbers are far below 2^53. */
export function integerAt(bytes: Buffer, position: number): number {
  return bytes.readInt32LE(position + 4) * 2 ** 32 + bytes.readUInt32LE(position)
}

export const transactionOf = (page: Buffer): number => integerAt(page, 8)
export const kindOf = (page: Buffer): number => page.readUInt16LE(18) & (pageFlags.branch | pageFlags.leaf)
/** The gap between a page's pointers and its nodes. */
export const freeBytesOf = (page: Buffer): number => page.readUInt16LE(22) - page.readUInt16LE(20)
export const nodeCountOf = (page: Buffer): number => page.readUInt16LE(20) >> 1

export function nodeAt(page: Buffer, index: number): number {
  return headerBytes + page.readUInt16LE(headerBytes + 2 * index)
}

export const childOf = (branch: Buffer, node: number): number => branch.readUIntLE(node, 6)
export const valueBytesOf = (leaf: Buffer, node: number): number => leaf.readUInt32LE(node)
export const flagsOf = (leaf: Buffer, node: number): number => leaf.readUInt16LE(node + 4)

/** The position after a node's key, where its value starts. */
export function keyEndOf(page: Buffer, node: number): number {
  return node + nodeHeadBytes + page.readUInt16LE(node + 6)
}
