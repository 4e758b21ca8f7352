/** The revisions of a replica's keys, copied from each row that it writes, so that checks of them need not read its storage. */

import type { Bytes } from '../../src/base/lib/bytes.ts'
import { flushedBefore } from '../../src/core/keyspace/flushes.ts'
import { databaseOfRow, namespaceOfRow } from '../../src/core/keyspace/rows/database-rows.ts'
import { prefixes, revisionOfHeader, systemRows } from '../../src/core/keyspace/rows/rows.ts'

const headerCode = prefixes.header.charCodeAt(0)

export class KeyMirror {
  /** By header row, including those that are flushed. */
  private readonly revisions = new Map<string, number>()
  private flushes: Bytes | undefined

  /** `value` is null for a deletion. */
  note(row: string, value: Bytes | null): void {
    if (row === systemRows.flushed) this.flushes = value?.slice()
    else if (namespaceOfRow(row) !== headerCode) return
    else if (value === null) this.revisions.delete(row)
    else this.revisions.set(row, revisionOfHeader(value))
  }

  clear(): void {
    this.revisions.clear()
    this.flushes = undefined
  }

  get hasUnfinishedFlush(): boolean {
    return this.flushes !== undefined
  }

  /** The revision of the database's unfinished flush, or 0. */
  flushOf(database: number): number {
    return flushedBefore(this.flushes, database)
  }

  /** Undefined if the key is missing or flushed. */
  revisionOf(row: string): number | undefined {
    const revision = this.revisions.get(row)
    return revision !== undefined && revision >= this.flushOf(databaseOfRow(row)) ? revision : undefined
  }

  /** The revision of each key that is not flushed, by header row. */
  copy(): Map<string, number> {
    const keys = new Map(this.revisions)
    if (this.hasUnfinishedFlush)
      for (const row of keys.keys()) if (this.revisionOf(row) === undefined) keys.delete(row)
    return keys
  }
}
