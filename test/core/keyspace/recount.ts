import { flushedBefore } from '../../../src/core/keyspace/flushes.ts'
import { DatabaseRows } from '../../../src/core/keyspace/rows/database-rows.ts'
import type { RowStore } from '../../../src/core/keyspace/rows/row-store.ts'
import { decodeHeader, endOf, hasRows, systemRows } from '../../../src/core/keyspace/rows/rows.ts'

/** The size of a database, computed key by key instead of row by row (src/core/keyspace/eviction/size.ts). */
export function recount(shardRows: RowStore, database: number): number {
  const rows = database === 0 ? shardRows : new DatabaseRows(shardRows, database)
  const revisionMin = flushedBefore(shardRows.get(systemRows.flushed), database)
  let bytes = 0
  for (const [row, stored] of [...rows.range('k', 'l')]) {
    const header = decodeHeader(stored)
    if (header.revision < revisionMin) continue
    bytes += row.length - 1
    if (!hasRows(header)) bytes += stored.length - (header.expiresAtMs === null ? 10 : 18)
    else
      for (const prefix of [...'flyz'].map(namespace => namespace + header.generation))
        for (const [element, value] of rows.range(prefix, endOf(prefix)))
          bytes += element.length - prefix.length - (prefix[0] === 'f' ? 0 : 8) + value.length
  }
  return bytes
}
