/** The counts and sizes of one child. They follow the rows that it has, so that no pass over its keys is needed at the end. */
import type { Bytes } from '../../../base/lib/bytes.ts'
import { DatabaseSize, ownBytesOfKey } from '../eviction/size.ts'
import { flushedBefore } from '../flushes.ts'
import { groupKeys } from '../groups/rows.ts'
import { producerKeys } from '../producers/rows.ts'
import { databaseMax, markDatabaseUsed, usedDatabases } from '../rows/database-rows.ts'
import type { RowStore } from '../rows/row-store.ts'
import {
  prefixes,
  readCount,
  readNumber,
  revisionOfHeader,
  systemRows,
  writeCount,
  writeNumber,
} from '../rows/rows.ts'
import { namespaceEnd } from './rules.ts'

/** Whether `Totals.write` maintains this row in the children. */
export const isCounter = (row: string) =>
  row[0] === prefixes.objects || row === systemRows.groups || row === producerKeys.count

export class Totals {
  private readonly child: RowStore
  /** Headers with a lower revision do not count. Once that flush has ended, the parent has no such header. */
  private flushedBefore = 0
  private keys = 0
  private keyBytes = 0
  private elementBytes = 0
  /** The changes to counter rows that `write` has yet to apply. */
  private readonly changes = new Map<string, number>()

  constructor(child: RowStore) {
    this.child = child
  }

  /** Must precede the rows of each step. All headers that the child has were copied before a new flush, so it hides them. */
  noteFlush(parent: RowStore): void {
    const revision = flushedBefore(parent.get(systemRows.flushed), 0)
    if (revision <= this.flushedBefore) return
    this.flushedBefore = revision
    this.keys = this.keyBytes = 0
  }

  /** Counts a row that the child gains or loses. */
  add(row: string, value: Bytes, sign: 1 | -1): void {
    switch (row[0]) {
      case prefixes.header:
        if (revisionOfHeader(value) < this.flushedBefore) break
        this.keys += sign
        this.keyBytes += sign * ownBytesOfKey(row.length - 1, value)
        break
      case prefixes.generationSize:
        this.elementBytes += sign * readNumber(value, 0) * readNumber(value, 8)
        break
      case prefixes.geoObject:
        this.change(prefixes.objects + row.slice(3, namespaceEnd(row, 1)), sign)
        break
      case prefixes.group:
        if (row.startsWith(groupKeys.groups)) this.change(systemRows.groups, sign)
        break
      case prefixes.transactionalId:
        if (row.startsWith(producerKeys.ids)) this.change(producerKeys.count, sign)
    }
  }

  private change(row: string, by: number): void {
    this.changes.set(row, (this.changes.get(row) ?? 0) + by)
  }

  write(): void {
    for (const [row, by] of this.changes) {
      const count = readCount(this.child, row) + by
      if (count === 0) this.child.delete(row)
      else writeCount(this.child, row, count)
    }
    this.changes.clear()
  }

  /** `isExact` is false if the parent's rows of sizes may count a header that this child does not have. */
  finish(parent: RowStore, hasDatabase: (database: number) => boolean, isExact: boolean): void {
    const { child } = this
    writeCount(child, systemRows.keys, this.keys)
    for (const database of usedDatabases(parent)) if (hasDatabase(database)) markDatabaseUsed(child, database)
    const all = parent.get(systemRows.flushed)
    const own = new Uint8Array(8 * (databaseMax + 1))
    for (let database = 0; database <= databaseMax; database++)
      if (database === 0 || hasDatabase(database))
        writeNumber(own, 8 * database, flushedBefore(all, database))
    if (own.some(byte => byte !== 0)) child.put(systemRows.flushed, own)
    DatabaseSize.load(parent)?.inherit(child, isExact ? this.keyBytes + this.elementBytes : null)
  }
}
