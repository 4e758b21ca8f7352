/**
 * Finds the row with a given rank among the keys of a database or the elements of a collection, for random draws. A
 * *landmark* is a position whose rank is known. The search starts at the last one before the rank, and leaves new ones on
 * its way. Only the first search of a range therefore reads much of it.
 *
 * Landmarks are a cache in memory. The row with a rank depends only on the rows, so replicas agree whatever they have cached.
 *
 * Invariant: a store that has landmarks reports every write to them before it makes it.
 */
import { firstWhere } from '../../lib/bisect.ts'
import type { Cursor, Row } from './cursor.ts'
import { endOf, generationBytes } from './rows.ts'

export const landmarkLimits = {
  /** The first chunk of a range in LMDB has this many rows. */
  strideMin: 16,
  /** A range of up to this many rows keeps all their names instead, so that a search is one lookup. */
  namesMax: 1_024,
  /** The stride grows so that a range has about this many landmarks. Every shard has a range of keys. */
  ofElements: 8_192,
  ofKeys: 1_024,
  /** Large rows get a landmark after this much, whatever the stride. */
  strideBytes: 1024 * 1024,
  /** One increment of `countAhead`, in which a row counts as `rowBytes` more than it has. */
  incrementBytes: 4 * 1024 * 1024,
  rowBytes: 512,
} as const

export interface RankSearch {
  readonly rank: number
  /** About how many rows have the prefix. */
  readonly size: number
  /** The search may end early after this much. */
  readonly bytesMax?: number
  /** Is told about each row that the search reads. It may throw. */
  readonly meter?: { read(bytes: number): void }
}

/** A node of a treap. It never changes, so a write buffer can share the tree of its base. */
interface Landmark {
  /** The row key after the prefix. The row may have been deleted since. */
  readonly name: string
  /** The rows before it, from the nearest ancestor that precedes it or else from the start of the range. */
  readonly rows: number
  readonly priority: number
  readonly left: Landmark | null
  readonly right: Landmark | null
}

const landmark = (
  { name, priority }: Pick<Landmark, 'name' | 'priority'>,
  rows: number,
  left: Landmark | null,
  right: Landmark | null,
): Landmark => ({ name, rows, priority, left, right })

function inserted(node: Landmark | null, added: Pick<Landmark, 'name' | 'priority'>, rank: number): Landmark {
  if (node === null) return landmark(added, rank, null, null)
  if (added.name < node.name) {
    const left = inserted(node.left, added, rank)
    if (left.priority <= node.priority) return landmark(node, node.rows, left, node.right)
    return landmark(left, left.rows, left.left, landmark(node, node.rows - left.rows, left.right, node.right))
  }
  const right = inserted(node.right, added, rank - node.rows)
  if (right.priority <= node.priority) return landmark(node, node.rows, node.left, right)
  return landmark(
    right,
    node.rows + right.rows,
    landmark(node, node.rows, node.left, right.left),
    right.right,
  )
}

function shifted(node: Landmark | null, name: string, by: number): Landmark | null {
  if (node === null) return null
  if (name < node.name) return landmark(node, node.rows + by, shifted(node.left, name, by), node.right)
  const right = shifted(node.right, name, by)
  return right === node.right ? node : landmark(node, node.rows, node.left, right)
}

/** Scatters consecutive numbers (MurmurHash3's finalizer), so that no choice of names can unbalance the tree. */
function priorityOf(number: number): number {
  const mixed = Math.imul(number ^ (number >>> 16), 0x85ebca6b)
  return Math.imul(mixed ^ (mixed >>> 13), 0xc2b2ae35) >>> 2
}

const countMaxOf = (prefix: string) =>
  prefix.length > generationBytes ? landmarkLimits.ofElements : landmarkLimits.ofKeys

export const strideOf = (prefix: string, size: number) =>
  Math.max(landmarkLimits.strideMin, Math.ceil(size / countMaxOf(prefix)))

/** The landmarks of the rows with one prefix. */
export class Landmarks {
  private root: Landmark | null = null
  /** The names of all rows, in order. There is no tree then. */
  private names: readonly string[] | null = null
  private count = 0
  private nameBytes = 0

  /** Approximate. */
  get bytes(): number {
    return 256 + 96 * this.count + 32 * (this.names?.length ?? 0) + this.nameBytes
  }

  copy(): Landmarks {
    return Object.assign(new Landmarks(), this)
  }

  /** A row was added (1) or removed (-1). */
  shift(name: string, by: number): void {
    if (by === 0) return
    const { names } = this
    this.root = shifted(this.root, name, by)
    if (names === null) return
    const at = firstWhere(0, names.length, i => names[i]! >= name)
    this.nameBytes += by * name.length
    this.names = by < 0 ? names.toSpliced(at, 1) : names.toSpliced(at, 0, name)
    if (this.names.length > landmarkLimits.namesMax) Object.assign(this, new Landmarks())
  }

  /** The name of the row with this rank, if it is known without reading any. */
  nameAt(rank: number): string | undefined {
    return this.names?.[rank]
  }

  /** The last landmark that is not beyond the rank. The start of the range counts as one. */
  before(rank: number): { readonly name: string; readonly rank: number } {
    const found = { name: '', rank: 0 }
    for (let node = this.root; node !== null; ) {
      if (found.rank + node.rows > rank) node = node.left
      else {
        found.name = node.name
        found.rank += node.rows
        node = node.right
      }
    }
    return found
  }

  /** Adds landmarks until one is near the rank. They stay valid if the meter throws. */
  approach(range: (from: string, to: string) => Cursor, prefix: string, search: RankSearch): this {
    if (this.count === 0 && this.names === null && search.size <= landmarkLimits.namesMax)
      this.listNames(range(prefix, endOf(prefix)), prefix.length, search.meter)
    if (this.names !== null) return this
    const { rank, size, meter, bytesMax = Number.POSITIVE_INFINITY } = search
    // Deletions leave landmarks behind, and have paid for a new count by the time that there are this many.
    if (this.count > landmarkLimits.strideMin + Math.min(size, 8 * countMaxOf(prefix)))
      Object.assign(this, new Landmarks())
    const stride = strideOf(prefix, size)
    const start = this.before(rank)
    if (rank - start.rank < stride) return this
    const rows = range(prefix + start.name, endOf(prefix))
    for (let at = start.rank, last = at, strideBytes = 0, bytes = 0; at <= rank; at++) {
      const row = rows.next()
      if (row === null) break
      if (at - last >= stride || strideBytes >= landmarkLimits.strideBytes) {
        this.add(row, prefix.length, at)
        if (bytes >= bytesMax) break
        last = at
        strideBytes = 0
      }
      strideBytes += row.valueLength
      bytes += landmarkLimits.rowBytes + row.valueLength
      meter?.read(row.keyLength + row.valueLength)
    }
    return this
  }

  /** Gives up if the rows are more or larger than expected. */
  private listNames(rows: Cursor, prefixLength: number, meter: RankSearch['meter']): void {
    const names: string[] = []
    let bytes = 0
    for (let row = rows.next(); row !== null; row = rows.next()) {
      meter?.read(row.keyLength + row.valueLength)
      bytes += row.valueLength
      // The landmark keeps the next search from trying again.
      if (names.length === landmarkLimits.namesMax || bytes > landmarkLimits.strideBytes) {
        this.add(row, prefixLength, names.length)
        return
      }
      row.keyAt += prefixLength
      names.push(row.key)
    }
    this.names = names
    this.nameBytes = names.reduce((sum, { length }) => sum + length, 0)
  }

  private add(row: Row, prefixLength: number, rank: number): void {
    row.keyAt += prefixLength
    this.nameBytes += row.keyLength
    this.root = inserted(this.root, { name: row.key, priority: priorityOf(++this.count) }, rank)
  }
}
