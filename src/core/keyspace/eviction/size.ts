/**
 * The size of a database in one shard: the bytes of its keys and values. It is kept only while the database has a limit, because
 * each write must then read the rows that it replaces.
 *
 * ```
 *  'c' size             bytes(8) flushed before(8) is wanted(1) cursor
 *  'A' generation(12)   the bytes of the generation's elements(8), and the number of headers that refer to it(8)
 * ```
 *
 * Invariant: these rows describe exactly the rows before the cursor. Entries move the cursor over the data that was already there,
 * and a write to a row before it changes them by the difference. That holds after each single row, in whatever order an entry
 * commits them. Elements count only while a header refers to them, so a deleted collection is subtracted at once, and the
 * generations of partitions and consumer groups never count.
 *
 * The 'A' rows precede all others, so a count first deletes those of the previous one.
 */
import { type Bytes, latin1Of, writeLatin1 } from '../../../base/lib/bytes.ts'
import { flushedBefore } from '../flushes.ts'
import {
  DatabaseRows,
  databaseMax,
  databaseOfRow,
  namespaceOfRow,
  rowInDatabase,
} from '../rows/database-rows.ts'
import { bytesOf, type RowValue } from '../rows/long-row.ts'
import { getPaged, type RowStore } from '../rows/row-store.ts'
import {
  endOf,
  generationAt,
  generationBytes,
  hasRowsAt,
  prefixes,
  readCount,
  readNumber,
  revisionOfHeader,
  systemRows,
  writeNumber,
} from '../rows/rows.ts'

/** The namespaces that count, in key order, and the bytes of each row key that are not user data. Indexes do not count. */
const overheads = new Map<string, number>([
  [prefixes.field, 1 + generationBytes],
  [prefixes.header, 1],
  [prefixes.element, 1 + generationBytes + 8],
  [prefixes.streamEntry, 1 + generationBytes + 8],
  [prefixes.streamGroup, 1 + generationBytes + 8],
])
const cursorAt = 17
const pastAllRows = '\xff'

export class DatabaseSize {
  bytes = 0
  private readonly rows: RowStore
  /** Headers with a lower revision do not count (flushes.ts). */
  private readonly flushedBefore: number
  /** False once the limit is removed. The rows are then only being deleted. */
  readonly isWanted: boolean
  private cursor = ''

  /** A count that has not started. It replaces the current one when it is saved. */
  constructor(rows: RowStore, flushedBefore: number, isWanted: boolean) {
    this.rows = rows
    this.flushedBefore = flushedBefore
    this.isWanted = isWanted
  }

  static load(rows: RowStore): DatabaseSize | null {
    const stored = rows.get(systemRows.size)
    if (stored === undefined) return null
    const size = new DatabaseSize(rows, readNumber(stored, 8), stored[16] === 1)
    size.bytes = readNumber(stored, 0)
    size.cursor = latin1Of(stored, cursorAt, stored.length)
    return size
  }

  /** Starts again, if the size is kept, because the keys have changed without a write to each of them. */
  static restart(rows: RowStore, flushedBefore: number): void {
    if (DatabaseSize.load(rows)?.isWanted) new DatabaseSize(rows, flushedBefore, true).save()
  }

  /** Gives a child of the shard (../doubling) its part. The child counts again if this count is unfinished, or `bytes` is null. */
  inherit(child: RowStore, bytes: number | null): void {
    const size = new DatabaseSize(child, this.flushedBefore, this.isWanted)
    if (this.isComplete && bytes !== null) [size.bytes, size.cursor] = [bytes, pastAllRows]
    size.save()
  }

  /** Until then, `bytes` is too low. */
  get isComplete(): boolean {
    return this.cursor === pastAllRows
  }

  /** What deleting a key subtracts. */
  bytesOfKey(name: string, header: Bytes): number {
    const generation = generationRowOf(header)
    return name.length + (generation === null ? payloadOf(header) : readCount(this.rows, generation))
  }

  /** Must be called before the row changes. Returns how many bytes longer it becomes, also if it is ahead of the cursor. */
  note(row: string, value: RowValue | null): number {
    const isAhead = row >= this.cursor
    if (!overheads.has(row[0]!) || (isAhead && value === null)) return 0
    const { bytes } = this
    const old = getPaged(this.rows, row) ?? null
    if (!isAhead) this.replace(row, old, value)
    if (this.bytes !== bytes) this.save()
    return Math.max(0, lengthOf(row, value) - lengthOf(row, old))
  }

  /** The length of the rows that `advance` would pass, whether or not they count. */
  bytesAhead(rowsMax: number, bytesMax: number): number {
    return this.ahead(rowsMax, bytesMax).found.reduce((sum, [row, value]) => sum + lengthOf(row, value), 0)
  }

  private ahead(rowsMax: number, bytesMax: number): { found: (readonly [string, Bytes])[]; cursor: string } {
    const found: (readonly [row: string, value: Bytes])[] = []
    const from = this.cursor
    let bytes = 0
    for (const prefix of [prefixes.generationSize, ...(this.isWanted ? overheads.keys() : [])]) {
      if (from >= endOf(prefix)) continue
      for (const row of this.rows.range(from > prefix ? from : prefix, endOf(prefix))) {
        if (found.length >= rowsMax || bytes > bytesMax) return { found, cursor: row[0] }
        found.push(row)
        bytes += row[1].length
      }
    }
    return { found, cursor: pastAllRows }
  }

  /** Moves the cursor over at least one row. */
  advance(rowsMax: number, bytesMax: number): void {
    const { found, cursor } = this.ahead(rowsMax, bytesMax)
    this.cursor = cursor
    for (const [row, value] of found) {
      if (row[0] === prefixes.generationSize) this.rows.delete(row)
      else this.replace(row, null, value)
    }
    if (this.isComplete && !this.isWanted) this.rows.delete(systemRows.size)
    else this.save()
  }

  private replace(row: string, old: RowValue | null, value: RowValue | null): void {
    const nameBytes = Math.max(0, row.length - overheads.get(row[0]!)!)
    if (row[0] !== prefixes.header) {
      const growth =
        (value === null ? 0 : nameBytes + value.length) - (old === null ? 0 : nameBytes + old.length)
      if (growth !== 0) this.change(prefixes.generationSize + row.slice(1, 1 + generationBytes), growth, 0)
      return
    }
    const before = this.addHeader(nameBytes, old, -1)
    const after = this.addHeader(nameBytes, value, 1)
    if (before === after) return
    if (before !== null) this.change(before, 0, -1)
    if (after !== null) this.change(after, 0, 1)
  }

  /** Returns the row of the header's generation, if it has one and counts. */
  private addHeader(nameBytes: number, header: RowValue | null, sign: 1 | -1): string | null {
    if (header === null || revisionOfHeader(bytesOf(header, true)) < this.flushedBefore) return null
    const generation = generationRowOf(bytesOf(header, true))
    this.bytes += sign * (nameBytes + (generation === null ? payloadOf(header) : 0))
    return generation
  }

  private change(row: string, addedBytes: number, addedHeaders: number): void {
    const stored = this.rows.get(row)
    const oldBytes = stored === undefined ? 0 : readNumber(stored, 0)
    const oldHeaders = stored === undefined ? 0 : readNumber(stored, 8)
    // Only damaged rows can make a sum negative, and that must not stop every replica.
    const bytes = Math.max(0, oldBytes + addedBytes)
    const headers = Math.max(0, oldHeaders + addedHeaders)
    this.bytes += bytes * headers - oldBytes * oldHeaders
    const value = new Uint8Array(16)
    writeNumber(value, 0, bytes)
    writeNumber(value, 8, headers)
    if (bytes + headers === 0) this.rows.delete(row)
    else this.rows.put(row, value)
  }

  private save(): void {
    const value = new Uint8Array(cursorAt + this.cursor.length)
    this.bytes = Math.max(0, this.bytes)
    writeNumber(value, 0, this.bytes)
    writeNumber(value, 8, this.flushedBefore)
    value[16] = Number(this.isWanted)
    writeLatin1(this.cursor, value, cursorAt)
    this.rows.put(systemRows.size, value)
  }
}

const lengthOf = (row: string, value: RowValue | null) => (value === null ? 0 : row.length + value.length)

/** The bytes of a string, or of the elements of a packed collection. */
const payloadOf = (header: RowValue) => Math.max(0, header.length - generationAt(bytesOf(header, true), 0))

/** It also finds one in some headers that cannot be decoded. */
export function generationOfHeader(header: Bytes): string | null {
  const at = generationAt(header, 0)
  if (!hasRowsAt(header, 0) || header.length < at + generationBytes) return null
  return latin1Of(header, at, at + generationBytes)
}

function generationRowOf(header: Bytes): string | null {
  const generation = generationOfHeader(header)
  return generation && prefixes.generationSize + generation
}

/** What a key adds to the size without the rows of its generation. */
export const ownBytesOfKey = (nameBytes: number, header: Bytes) =>
  nameBytes + (generationOfHeader(header) === null ? payloadOf(header) : 0)

const systemCode = prefixes.clock.charCodeAt(0)

/**
 * Keeps the sizes of a shard's databases as its state machine commits rows. It writes past the entry's buffer. That is safe,
 * because the only commands that write the same rows change no key.
 */
export class DatabaseSizes {
  /** Called for each header that is stored in a database whose size is kept. It must not change any row. */
  onStored: (database: number, name: string, header: Bytes) => void = () => {}
  /** By database, what writes have added to its rows. It is not part of the state, and only paces the writers during a count. */
  readonly addedBytes = new Float64Array(databaseMax + 1)
  private readonly rows: RowStore
  /** By database. Undefined until it is loaded. */
  private readonly loaded = new Array<DatabaseSize | null | undefined>(databaseMax + 1).fill(undefined)

  constructor(rows: RowStore) {
    this.rows = rows
  }

  reload(): void {
    this.loaded.fill(undefined)
  }

  of(database: number): DatabaseSize | null {
    if (this.loaded[database] === undefined) this.loaded[database] = DatabaseSize.load(this.rowsOf(database))
    return this.loaded[database]
  }

  rowsOf(database: number): RowStore {
    return database === 0 ? this.rows : new DatabaseRows(this.rows, database)
  }

  /** Must be called before the row changes. */
  note(row: string, value: RowValue | null): void {
    const database = databaseOfRow(row)
    if (namespaceOfRow(row) === systemCode) {
      if (row === systemRows.flushed && value !== null) this.noteFlushes(bytesOf(value))
      else if (row.endsWith(systemRows.size)) this.loaded[database] = undefined
      return
    }
    const size = this.of(database)
    if (size === null) return
    const own = rowInDatabase(row)
    this.addedBytes[database]! += size.note(own, value)
    if (value !== null && own[0] === prefixes.header)
      this.onStored(database, own.slice(1), bytesOf(value, true))
  }

  private noteFlushes(flushes: Bytes): void {
    const old = this.rows.get(systemRows.flushed)
    for (let database = 0; database <= databaseMax; database++) {
      const revision = flushedBefore(flushes, database)
      if (revision > flushedBefore(old, database)) DatabaseSize.restart(this.rowsOf(database), revision)
    }
    this.reload()
  }
}
