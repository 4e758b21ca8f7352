/**
 * Empties a database of any size with one write (feature level 6). The write records its own revision, and from then on a
 * header with a lower one counts as missing. Sweeps walk through the headers once, remove those, and end the flush.
 *
 * ```
 *  'c' flushed               for each database, the revision of its unfinished flush, or 0 (8)
 *  'c' flushed database(1)   the name at which the sweep continues
 * ```
 *
 * Invariants: a flushed header is never stored again, and the key count does not include it. `Keys` hides it from commands, and
 * removes it with its due rows before its name is used again.
 */
import { type Bytes, fromLatin1, toLatin1 } from '../../base/lib/bytes.ts'
import { databaseMax, databaseOfRow, namespaceOfRow } from './rows/database-rows.ts'
import type { RowStore } from './rows/row-store.ts'
import { prefixes, readNumber, revisionOfHeader, systemRows, writeNumber } from './rows/rows.ts'

const headerCode = prefixes.header.charCodeAt(0)
const cursorRow = (database: number) => systemRows.flushed + String.fromCharCode(database)

/** Returns the revision below which the headers of a database are flushed, given the row `systemRows.flushed`. */
export function flushedBefore(value: Bytes | undefined, database: number): number {
  return value === undefined ? 0 : readNumber(value, 8 * database)
}

export class Flushes {
  /** The shard's rows, not those of one database. */
  private readonly rows: RowStore
  /**
   * Saves a read for every key. Only the absence of the row is cached, because a write that creates it may be rolled back.
   * Its deletion is safe to cache: only a sweep deletes it, and `refresh` runs only after that sweep is committed.
   */
  private isKnownEmpty = false

  constructor(rows: RowStore) {
    this.rows = rows
  }

  /** Must be called when another instance may have started a flush in these rows. */
  reload(): void {
    this.isKnownEmpty = false
  }

  /** Called before each entry and read. Scripts pay for the rows that they read, so the cache must not be filled later. */
  refresh(): void {
    this.isKnownEmpty ||= this.rows.get(systemRows.flushed) === undefined
  }

  /** Returns the revision of the database's unfinished flush, or 0. */
  before(database: number): number {
    return this.isKnownEmpty ? 0 : flushedBefore(this.rows.get(systemRows.flushed), database)
  }

  /** Whether a row holds a flushed header in `committed`. Its removal is then no change of a key. */
  hides(committed: RowStore, row: string): boolean {
    if (this.isKnownEmpty || namespaceOfRow(row) !== headerCode) return false
    const before = flushedBefore(committed.get(systemRows.flushed), databaseOfRow(row))
    const header = before === 0 ? undefined : committed.get(row, true)
    return header !== undefined && revisionOfHeader(header) < before
  }

  start(database: number, revision: number): void {
    this.isKnownEmpty = false
    this.write(database, revision)
  }

  cursorOf(database: number): string {
    const name = this.rows.get(cursorRow(database))
    return name === undefined ? '' : toLatin1(name)
  }

  /** No flushed header precedes `name`. Null means that none is left. */
  advance(database: number, name: string | null): void {
    if (name === null) this.write(database, 0)
    else this.rows.put(cursorRow(database), fromLatin1(name))
  }

  private write(database: number, revision: number): void {
    const { rows } = this
    const value = new Uint8Array(8 * (databaseMax + 1))
    value.set(rows.get(systemRows.flushed) ?? [])
    writeNumber(value, 8 * database, revision)
    rows.delete(cursorRow(database))
    if (value.some(byte => byte !== 0)) rows.put(systemRows.flushed, value)
    else rows.delete(systemRows.flushed)
  }
}
