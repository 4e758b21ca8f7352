/**
 * The rows of the databases other than 0. Each has the same rows as database 0 (rows.ts) behind a prefix of its own:
 *
 * ```
 *  'd' database(1) row key
 *  'c' databases              a bit for each database that was ever written in this shard (8)
 * ```
 * No row of database 0 starts with 'd', so keys of different databases cannot collide, whatever their bytes.
 */

import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Cursor, Row } from './cursor.ts'
import type { LongRow, RowValue } from './long-row.ts'
import type { Lots } from './lots.ts'
import { getPaged, getReplaced, lastIn, putRow, type RecordStore, type RowStore } from './row-store.ts'
import { generationBytes, prefixes, readCount, systemRows, writeCount } from './rows.ts'

const databaseCode = prefixes.database.charCodeAt(0)
export const databasePrefixLength = 2
/** The highest database that the row format provides for. */
export const databaseMax = 15

/** Returns the prefix of a database's row keys, which is empty for database 0. */
export function databasePrefix(database: number): string {
  return database === 0 ? '' : prefixes.database + String.fromCharCode(database)
}

export function databaseOfRow(row: string): number {
  return row.charCodeAt(0) === databaseCode ? row.charCodeAt(1) : 0
}

/** Returns the row key without the prefix of its database. */
export function rowInDatabase(row: string): string {
  return row.charCodeAt(0) === databaseCode ? row.slice(databasePrefixLength) : row
}

/** Returns the character code of the row's namespace within its database. */
export function namespaceOfRow(row: string): number {
  const first = row.charCodeAt(0)
  return first === databaseCode ? row.charCodeAt(databasePrefixLength) : first
}

/** Returns the prefix that a header shares with those of its database, or an element with those of its collection. */
export function rankedPrefixOf(row: string): string {
  const at = databaseOfRow(row) === 0 ? 0 : databasePrefixLength
  return row.slice(0, at + 1 + (row[at] === prefixes.field ? generationBytes : 0))
}

/** Returns the databases other than 0 that may have rows in this shard. The list never shrinks. */
export function usedDatabases(rows: RowStore): number[] {
  const bits = readCount(rows, systemRows.databases)
  const used: number[] = []
  for (let database = 1; bits >> database !== 0; database++)
    if ((bits & (1 << database)) !== 0) used.push(database)
  return used
}

export function markDatabaseUsed(rows: RowStore, database: number): void {
  const bits = readCount(rows, systemRows.databases)
  if ((bits & (1 << database)) === 0) writeCount(rows, systemRows.databases, bits | (1 << database))
}

/** One database's view of a shard's rows. */
export class DatabaseRows implements RowStore {
  private readonly base: RowStore
  private readonly prefix: string
  private lastKey = ''
  private lastRow: string

  constructor(base: RowStore, database: number) {
    this.base = base
    this.prefix = this.lastRow = databasePrefix(database)
  }

  /** Record logs belong to the shard. No command that runs in a database uses them. */
  get records(): RecordStore {
    return this.base.records
  }

  /** A write usually follows a read, and reusing the string reuses its cached hash. */
  private rowOf(key: string): string {
    if (key !== this.lastKey) {
      this.lastKey = key
      this.lastRow = this.prefix + key
    }
    return this.lastRow
  }

  get(key: string, isHeaderOnly = false): Bytes | undefined {
    return this.base.get(this.rowOf(key), isHeaderOnly)
  }

  getReplaced(key: string): Bytes | undefined {
    return getReplaced(this.base, this.rowOf(key))
  }

  put(key: string, value: Bytes): void {
    this.base.put(this.rowOf(key), value)
  }

  getPaged(key: string): RowValue | undefined {
    return getPaged(this.base, this.rowOf(key))
  }

  putPaged(key: string, row: LongRow): void {
    putRow(this.base, this.rowOf(key), row)
  }

  lots(from: string, to: string): Lots | null {
    const lots = this.base.lots?.(this.prefix + from, this.prefix + to) ?? null
    return lots && { count: lots.count, keyAt: lot => lots.keyAt(lot)?.slice(databasePrefixLength) ?? null }
  }

  rowAt(prefix: string, size: number, rank: number): readonly [row: string, value: Bytes] | null {
    const found = this.base.rowAt?.(this.prefix + prefix, size, rank) ?? null
    return found && [rowInDatabase(found[0]), found[1]]
  }

  delete(key: string): void {
    this.base.delete(this.rowOf(key))
  }

  lastIn(from: string, to: string): string | null {
    return lastIn(this.base, this.prefix + from, this.prefix + to)?.slice(databasePrefixLength) ?? null
  }

  range(from: string, to: string, isDraining = false): Cursor {
    return this.base.range(this.prefix + from, this.prefix + to, isDraining).filter(withoutDatabase)
  }
}

function withoutDatabase(row: Row): true {
  row.keyAt += databasePrefixLength
  return true
}
