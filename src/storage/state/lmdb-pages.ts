/**
 * Reads LMDB's own bookkeeping from the state file: how many pages are in use, and which ones are free. lmdb-js has no call
 * for the free list, so this file knows the layout of data version 2 on 64-bit little-endian machines and rejects any other.
 * It uses `pread` instead of the memory map, so an unreadable page is an exception rather than SIGBUS.
 * Check it against LMDB's source whenever that is upgraded.
 *
 *     page      number u64 | transaction u64 | pad u16 | flags u16 | 2 × node count u16 | upper u16 | node offsets u16 …
 *     meta      page header | magic u32 | version u32 | address u64 | map size u64 | free tree | main tree |
 *               last page u64 | transaction u64                                                     (pages 0 and 1)
 *     tree      page size u32 | flags u16 | depth u16 | branch, leaf and overflow pages u64 each | entries u64 | root u64
 *     node      value length u32 | flags u16 | key length u16 | key | value    (branch: the first 48 bits are a child page)
 *     main tree database name → tree
 *     free tree transaction u64 → count u64 | i64 …     (0: unused slot; n > 0: page n; -n: n pages from the next entry on)
 *
 * The caller must hold LMDB's write lock, so that no page changes while it is read.
 */
import { readSync } from 'node:fs'

const headerBytes = 24
const magic = 0xbeef_c0de
const dataVersion = 2
const metaPages = 2
const metaBytes = 160
const treeBytes = 48
const pageFlags = { branch: 1, leaf: 2 } as const
const nodeFlags = { overflow: 1, database: 2 } as const
/** The depth of LMDB's cursor stack. */
const depthMax = 32

/** Leaf pages read to estimate how full a tree is. */
const fillSamples = 32

export const pageUse = { used: 0, reusable: 1, retained: 2 } as const

interface Tree {
  readonly pages: number
  readonly leafPages: number
  readonly entries: number
  readonly root: number | null
}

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
    const first = this.read(0, metaBytes)
    this.pageBytes = first.readUInt32LE(48)
    const second = this.read(this.pageBytes, metaBytes)
    for (const meta of [first, second])
      check(meta.readUInt32LE(24) === magic && meta.readUInt16LE(28) === dataVersion, 'unknown format')
    const meta = integerAt(first, 152) > integerAt(second, 152) ? first : second
    this.freeTree = treeAt(meta, 48)
    this.mainTree = treeAt(meta, 48 + treeBytes)
    this.pageCount = integerAt(meta, 144) + 1
    this.transaction = integerAt(meta, 152)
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
      for (let depth = 0; page.readUInt16LE(18) & pageFlags.branch; depth++) {
        check(depth < depthMax, 'a tree has a cycle')
        position *= page.readUInt16LE(20) / 2
        page = this.pages(page.readUIntLE(nodeAt(page, Math.floor(position)), 6), this.pageBytes)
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
    const kind = page.readUInt16LE(18) & (pageFlags.branch | pageFlags.leaf)
    check(kind === pageFlags.branch || kind === pageFlags.leaf, `page ${number} is not part of a tree`)
    for (let index = 0; index < page.readUInt16LE(20) / 2; index++) {
      const node = nodeAt(page, index)
      if (kind === pageFlags.branch) {
        yield* this.leaves(page.readUIntLE(node, 6), depth + 1)
        continue
      }
      const length = page.readUInt32LE(node)
      const flags = page.readUInt16LE(node + 4)
      const keyEnd = node + 8 + page.readUInt16LE(node + 6)
      const value =
        flags & nodeFlags.overflow
          ? this.pages(integerAt(page, keyEnd), headerBytes + length).subarray(headerBytes)
          : page.subarray(keyEnd, keyEnd + length)
      yield { key: page.subarray(node + 8, keyEnd), flags, value }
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

/** A signed 64-bit integer. Page and transaction numbers are far below 2^53. */
function integerAt(bytes: Buffer, position: number): number {
  return bytes.readInt32LE(position + 4) * 2 ** 32 + bytes.readUInt32LE(position)
}

function nodeAt(page: Buffer, index: number): number {
  return headerBytes + page.readUInt16LE(headerBytes + 2 * index)
}

function treeAt(bytes: Buffer, position: number): Tree {
  const field = (offset: number) => integerAt(bytes, position + offset)
  return {
    pages: field(8) + field(16) + field(24),
    leafPages: field(16),
    entries: field(32),
    root: field(40) === -1 ? null : field(40),
  }
}

function check(isTrue: boolean, description: string): void {
  if (!isTrue) throw new Error(`cannot account for the pages of the state file: ${description}`)
}
