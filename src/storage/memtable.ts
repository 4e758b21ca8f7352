import sortedBtree from 'sorted-btree'
import type { Bytes } from '../lib/bytes.ts'

/**
 * Rows put since the last checkpoint, in memory: what a replica's apply writes. A delete leaves a tombstone (null), since
 * the row may stand in a layer below.
 *
 * A Map answers point reads (the hot path: 50 ns against 300 ns of a tree). The tree holds each key once, only for order,
 * and is made when somebody asks for it: most memtables are written and never read by range. Keys compare as UTF-16 units,
 * which for latin1 strings is the order of their bytes and therefore LMDB's.
 */

/** The package is CommonJS with an `exports.default`, which Node's ESM loader hands out as `.default`. */
const BTree = sortedBtree.default
type BTree<K, V> = InstanceType<typeof sortedBtree.default<K, V>>

/** What the Map, the tree and the objects of a row cost beside its bytes; an estimate, so that many tiny rows count. */
export const rowOverheadBytes = 96

export function compareKeys(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0
}

export class Memtable {
  private readonly rows = new Map<string, Bytes | null>()
  /** null: nobody has asked for a range. */
  private order: BTree<string, undefined> | null = null
  /** First chars of keys, which are the namespaces of rows: most ranges are of one in which nothing was written. */
  private readonly namespaces = new Uint8Array(256)
  private bytesHeld = 0

  /** Keys and values with an overhead a row. */
  get bytes(): number {
    return this.bytesHeld
  }

  get size(): number {
    return this.rows.size
  }

  /** null = deleted here; undefined = nothing is known here, ask the layer below. */
  get(key: string): Bytes | null | undefined {
    return this.rows.get(key)
  }

  set(key: string, value: Bytes | null): void {
    const old = this.rows.get(key)
    this.rows.set(key, value)
    const length = value === null ? 0 : value.byteLength
    if (old === undefined) {
      this.order?.set(key, undefined)
      this.namespaces[key.charCodeAt(0)] = 1
      this.bytesHeld += key.length + length + rowOverheadBytes
    } else {
      this.bytesHeld += length - (old === null ? 0 : old.byteLength)
    }
  }

  /** Takes a row away and leaves no tombstone, for one that no layer below has. False: it was not put here. */
  retract(key: string): boolean {
    const old = this.rows.get(key)
    if (old == null) return false
    this.rows.delete(key)
    this.order?.delete(key)
    this.bytesHeld -= key.length + old.byteLength + rowOverheadBytes
    return true
  }

  /** Rows and tombstones with from ≤ key < to (null = no end), in key order. */
  *range(from: string, to: string | null): Generator<readonly [string, Bytes | null]> {
    for (const key of this.ordered().keys(from)) {
      if (to !== null && key >= to) return
      yield [key, this.rows.get(key)!]
    }
  }

  /** Whether a row or tombstone stands in [from, to): saves the merge where there is nothing to merge. */
  touches(from: string, to: string): boolean {
    if (!this.touchesNamespaces(from, to)) return false
    const first = this.ordered().getPairOrNextHigher(from)
    return first !== undefined && first[0] < to
  }

  private touchesNamespaces(from: string, to: string): boolean {
    const last = Math.min(to.charCodeAt(0), 255)
    for (let char = from.charCodeAt(0) || 0; char <= last; char++)
      if (this.namespaces[char] === 1) return true
    return false
  }

  private ordered(): BTree<string, undefined> {
    this.order ??= new BTree<string, undefined>(
      [...this.rows.keys()].sort().map(key => [key, undefined]),
      compareKeys,
    )
    return this.order
  }

  /** All rows and tombstones in key order, for one who reads them once. */
  *sorted(): Generator<readonly [string, Bytes | null]> {
    for (const key of this.order?.keys() ?? [...this.rows.keys()].sort()) yield [key, this.rows.get(key)!]
  }

  /** All rows and tombstones, in no order. */
  all(): Iterable<readonly [string, Bytes | null]> {
    return this.rows
  }
}

/**
 * One ordered view of layers, the first winning. If several layers have the same key, the upper one counts, and a tombstone
 * hides what lies below.
 */
export function* mergeLayers(
  layers: readonly Iterable<readonly [string, Bytes | null]>[],
): Generator<readonly [string, Bytes]> {
  const heads: { source: Iterator<readonly [string, Bytes | null]>; row: readonly [string, Bytes | null] }[] =
    []
  const open: Iterator<readonly [string, Bytes | null]>[] = []
  try {
    for (const layer of layers) {
      const source = layer[Symbol.iterator]()
      open.push(source)
      const first = source.next()
      if (first.done !== true) heads.push({ source, row: first.value })
    }
    while (heads.length > 0) {
      // Heads stay in layer order, so the first of equal keys is the uppermost layer's.
      let winner = heads[0]!.row
      for (let i = 1; i < heads.length; i++) if (heads[i]!.row[0] < winner[0]) winner = heads[i]!.row
      for (let i = heads.length - 1; i >= 0; i--) {
        const head = heads[i]!
        if (head.row[0] !== winner[0]) continue
        const next = head.source.next()
        if (next.done === true) heads.splice(i, 1)
        else head.row = next.value
      }
      if (winner[1] !== null) yield winner as readonly [string, Bytes]
    }
  } finally {
    for (const source of open) source.return?.()
  }
}
