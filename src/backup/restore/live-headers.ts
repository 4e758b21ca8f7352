import { Keyspace } from '../../keyspace/keyspace.ts'
import { MemoryRows } from '../../keyspace/rows/memory-rows.ts'
import { decodeHeader, type Header, prefixes } from '../../keyspace/rows/rows.ts'
import { clockOf, isDumped } from '../dump/dump.ts'
import type { RowCursor } from '../format/row-cursor.ts'

/** Decodes the headers among a shard's rows, which it must be shown in key order. */
export class LiveHeaders {
  /** The shard's clock and its unfinished flushes. These rows precede all headers. */
  private readonly systemRows = new MemoryRows()
  private database = -1
  private clockMs = 0
  private flushedBefore = 0

  /** Returns null unless the row is the header of a key that was neither flushed nor expired when the shard was copied. */
  headerAt(cursor: RowCursor): Header | null {
    const { namespace, database } = cursor
    if (namespace === prefixes.clock && database === 0)
      this.systemRows.put(cursor.row, Uint8Array.from(cursor.value))
    if (namespace !== prefixes.header) return null
    if (database !== this.database) {
      this.database = database
      this.clockMs = clockOf(this.systemRows)
      this.flushedBefore = new Keyspace(this.systemRows).inDatabase(database).keys.flushedBefore
    }
    const header = decodeHeader(cursor.value)
    return isDumped(header, this.clockMs, this.flushedBefore) ? header : null
  }
}
