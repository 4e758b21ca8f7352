/**
 * The one way to read a range: of rows in any layer of a store, and of the elements of a collection. A cursor describes each row
 * as two ranges of bytes, so that moving creates no string and no object.
 */
import {
  type Bytes,
  compareRanges,
  emptyBytes,
  latin1Of,
  partOf,
  writeLatin1,
} from '../../../base/lib/bytes.ts'
import { reserve, transient } from '../../../base/lib/transient.ts'

/** A cursor reuses this object, and its caller may narrow the ranges. The bytes that it refers to never change. */
export class Row {
  keyBytes = emptyBytes
  keyAt = 0
  keyEnd = 0
  valueBytes = emptyBytes
  valueAt = 0
  valueEnd = 0
  /** A tombstone. Only the upper cursor of a merge has them. */
  isDeleted = false

  get keyLength(): number {
    return this.keyEnd - this.keyAt
  }

  get valueLength(): number {
    return this.valueEnd - this.valueAt
  }

  /** As a latin1 string. */
  get key(): string {
    return latin1Of(this.keyBytes, this.keyAt, this.keyEnd)
  }

  /** The key as bytes, which for an element is its name. */
  get name(): Bytes {
    return partOf(this.keyBytes, this.keyAt, this.keyEnd)
  }

  get value(): Bytes {
    return partOf(this.valueBytes, this.valueAt, this.valueEnd)
  }

  setKey(bytes: Bytes, at: number, end: number): void {
    this.keyBytes = bytes
    this.keyAt = at
    this.keyEnd = end
  }

  setValue(bytes: Bytes, at: number, end: number): void {
    this.valueBytes = bytes
    this.valueAt = at
    this.valueEnd = end
  }
}

export const compareKeys = (a: Row, b: Row): number =>
  compareRanges(a.keyBytes, a.keyAt, a.keyEnd, b.keyBytes, b.keyAt, b.keyEnd)

/** A cursor holds no resource, so a caller may abandon it. Iterating is simpler than `next`, but creates objects for each row. */
export abstract class Cursor implements Iterable<readonly [key: string, value: Bytes]> {
  /** Returns null at the end, and must not be called after that. */
  abstract next(): Row | null

  /** The approximate number of rows, or 0 if that is unknown. */
  get expected(): number {
    return 0
  }

  /** Announces that the caller will take about this many rows, so that a store can read them at once. It affects only speed. */
  willRead(_rows: number): void {}

  *[Symbol.iterator](): Iterator<readonly [key: string, value: Bytes]> {
    for (let row = this.next(); row !== null; row = this.next()) yield [row.key, row.value]
  }

  names(): Bytes[] {
    return this.map(row => row.name)
  }

  values(): Bytes[] {
    return this.map(row => row.value)
  }

  map<Item>(itemOf: (row: Row) => Item): Item[] {
    const items: Item[] = []
    for (let row = this.next(); row !== null; row = this.next()) items.push(itemOf(row))
    return items
  }

  /** Keeps the rows for which `visit` returns true. `end` is called after the last row. */
  filter(visit: (row: Row) => boolean, end: (() => void) | null = null): Cursor {
    return new Filtered(this, visit, end)
  }
}

class Empty extends Cursor {
  next(): null {
    return null
  }
}

export const noRows: Cursor = new Empty()

class Filtered extends Cursor {
  private readonly source: Cursor
  private readonly visit: (row: Row) => boolean
  private readonly end: (() => void) | null

  constructor(source: Cursor, visit: (row: Row) => boolean, end: (() => void) | null) {
    super()
    this.source = source
    this.visit = visit
    this.end = end
  }

  override willRead(rows: number): void {
    this.source.willRead(rows)
  }

  next(): Row | null {
    const { source, visit } = this
    for (let row = source.next(); row !== null; row = source.next()) if (visit(row)) return row
    this.end?.()
    return null
  }
}

/** Reads rows that are held as strings. `lookUp` returns null for a tombstone. */
export class ListedRows extends Cursor {
  private readonly row = new Row()
  private readonly keys: Iterator<string>
  private readonly lookUp: (key: string) => Bytes | null

  constructor(keys: Iterable<string>, lookUp: (key: string) => Bytes | null) {
    super()
    this.keys = keys[Symbol.iterator]()
    this.lookUp = lookUp
  }

  next(): Row | null {
    const { done, value: key } = this.keys.next()
    if (done) return null
    const { row } = this
    const value = this.lookUp(key)
    const at = reserve(key.length)
    row.setKey(transient.bytes, at, writeLatin1(key, transient.bytes, at))
    row.setValue(value ?? emptyBytes, 0, value?.length ?? 0)
    row.isDeleted = value === null
    return row
  }
}

/**
 * Lays one cursor over another. For equal keys the upper row wins, and a tombstone hides the key. `onSkip` is called for each
 * tombstone and each hidden row.
 */
export function merged(upper: Cursor, lower: Cursor, onSkip: Merged['onSkip'] = null): Cursor {
  return upper === noRows ? lower : new Merged(upper, lower, onSkip)
}

class Merged extends Cursor {
  private readonly upper: Cursor
  private readonly lower: Cursor
  private readonly onSkip: ((bytes: number) => void) | null
  /** The next row of each cursor. Undefined once that row has been returned: advancing before the next call would overwrite it. */
  private above: Row | null | undefined = undefined
  private below: Row | null | undefined = undefined

  constructor(upper: Cursor, lower: Cursor, onSkip: Merged['onSkip']) {
    super()
    this.upper = upper
    this.lower = lower
    this.onSkip = onSkip
  }

  override willRead(rows: number): void {
    this.lower.willRead(rows)
  }

  next(): Row | null {
    for (;;) {
      if (this.above === undefined) this.above = this.upper.next()
      if (this.below === undefined) this.below = this.lower.next()
      const { above, below } = this
      const order = above === null ? 1 : below === null ? -1 : compareKeys(above, below)
      if (order >= 0) this.below = below && undefined
      if (order > 0) return below
      if (order === 0) this.onSkip?.(below!.valueLength)
      this.above = undefined
      if (!above!.isDeleted) return above!
      this.onSkip?.(0)
    }
  }
}
