import sortedBtree from 'sorted-btree'
import type { Bytes } from '../../lib/bytes.ts'
import { endOfNamespace, namespaceOf } from './namespaces.ts'

/**
 * The rows written since the last checkpoint, in memory. A delete leaves a tombstone (null), since a lower layer may
 * have the row.
 *
 * A Map serves point reads, the hot path (50 ns, versus 300 ns for a tree). Trees hold only the key order. There is one
 * per row namespace (namespaces.ts), built on the first range read, so sweeping the expiry index does not
 * slow down writes to other namespaces. Keys compare as UTF-16 code units, which for Latin-1 strings is LMDB's byte
 * order.
 */

/** The package is CommonJS with an `exports.default`, which Node's ESM loader exposes as `.default`. */
const BTree = sortedBtree.default
type BTree<K, V> = InstanceType<typeof sortedBtree.default<K, V>>

/** The estimated memory overhead per row, so that many tiny rows count toward the limit. */
export const rowOverheadBytes = 96

export function compareKeys(a: string, b: string): number {
  return a < b ? -1 : a > b ? 1 : 0
}

export class Memtable {
  private readonly rows = new Map<string, Bytes | null>()
  /** Key order by namespace. Null until the first range read, and absent until the first write. */
  private readonly orders = new Map<number, BTree<string, undefined> | null>()
  private bytesHeld = 0

  /** The size of all keys and values, plus the overhead per row. */
  get bytes(): number {
    return this.bytesHeld
  }

  get size(): number {
    return this.rows.size
  }

  /** Returns null for a tombstone, and undefined if the layer below must be checked. */
  get(key: string): Bytes | null | undefined {
    // Even an empty Map would hash the key.
    return this.rows.size === 0 ? undefined : this.rows.get(key)
  }

  set(key: string, value: Bytes | null): void {
    const old = this.rows.get(key)
    this.rows.set(key, value)
    const length = value === null ? 0 : value.length
    if (old === undefined) {
      const namespace = namespaceOf(key)
      const order = this.orders.get(namespace)
      if (order === undefined) this.orders.set(namespace, null)
      else order?.set(key, undefined)
      this.bytesHeld += key.length + length + rowOverheadBytes
    } else {
      this.bytesHeld += length - (old === null ? 0 : old.length)
    }
  }

  /** Removes a row that no lower layer has, without a tombstone. Returns false if this memtable has no such row. */
  retract(key: string): boolean {
    const old = this.rows.get(key)
    if (old == null) return false
    this.rows.delete(key)
    this.orders.get(namespaceOf(key))?.delete(key)
    this.bytesHeld -= key.length + old.length + rowOverheadBytes
    return true
  }

  /** Yields the rows and tombstones in [from, to) in key order. A null `to` means no upper bound. */
  *range(from: string, to: string | null): Generator<readonly [string, Bytes | null]> {
    for (const order of this.ordersOf(from, to))
      for (const key of order.keys(from)) {
        if (to !== null && key >= to) return
        yield [key, this.rows.get(key)!]
      }
  }

  /** Whether [from, to) has a row or tombstone. If not, the caller can skip the merge. */
  touches(from: string, to: string): boolean {
    return this.ordersOf(from, to).some(order => (order.getPairOrNextHigher(from)?.[0] ?? to) < to)
  }

  /** The trees of the namespaces that the range overlaps, in order. */
  private ordersOf(from: string, to: string | null): BTree<string, undefined>[] {
    const first = namespaceOf(from)
    const end = endOfNamespace(first)
    const isInOne = end === null || (to !== null && to <= end)
    const last = to === null ? Number.POSITIVE_INFINITY : namespaceOf(to)
    const namespaces = isInOne
      ? [first]
      : [...this.orders.keys()].filter(each => each >= first && each <= last).sort((a, b) => a - b)
    const found: BTree<string, undefined>[] = []
    for (const namespace of namespaces) {
      const order = this.orders.get(namespace)
      if (order !== undefined) found.push(order ?? this.createOrder(namespace))
    }
    return found
  }

  private createOrder(namespace: number): BTree<string, undefined> {
    const order = new BTree<string, undefined>(undefined, compareKeys)
    for (const key of this.rows.keys()) if (namespaceOf(key) === namespace) order.set(key, undefined)
    this.orders.set(namespace, order)
    return order
  }

  /** All rows and tombstones, in no order. */
  all(): Iterable<readonly [string, Bytes | null]> {
    return this.rows
  }

  /** The rows as they are now. It copies only references, which takes a few nanoseconds for each row. */
  copy(): Listing {
    const keys = [...this.rows.keys()]
    const values = [...this.rows.values()]
    return {
      bytes: this.bytes,
      *all() {
        for (let i = 0; i < keys.length; i++) yield [keys[i]!, values[i] as Bytes | null]
      },
    }
  }
}

export type Listing = Pick<Memtable, 'bytes' | 'all'>

/** Merges sorted layers into one sorted view. For equal keys the earlier layer wins, and a tombstone hides the row. */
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
