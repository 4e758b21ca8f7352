import { prefixes } from '../../keyspace/rows/rows.ts'
import { partitionIdOf } from '../../keyspace/streams/partitions.ts'
import type { Bytes } from '../../lib/bytes.ts'
import type { DumpChoice } from '../dump/dump.ts'
import type { RowCursor } from '../format/row-cursor.ts'
import { LiveHeaders } from './live-headers.ts'

export interface StringKey {
  readonly database: number
  readonly key: Buffer
  readonly value: Bytes
  readonly expiresAtMs: number | null
}

/** The namespaces of geo objects, fences and consumer groups. */
const otherPrefixes: readonly string[] = [prefixes.geoObject, prefixes.fence, prefixes.group]

/**
 * Takes the strings out of a shard's sorted blocks. A string is one row, so it needs neither a state store nor a JSON line.
 * All other data spans several rows, and the scan only notes whether any of it is selected.
 */
export class StringScan {
  hasCollections = false
  /** Whether the shard has selected records, geo objects, fences or consumer groups. */
  hasOthers = false
  private readonly streams: ReadonlyMap<number, string>
  private readonly choice: DumpChoice
  private readonly headers = new LiveHeaders()

  /** `streams` and `choice` are as for `dump`. */
  constructor(streams: ReadonlyMap<number, string>, choice: DumpChoice) {
    this.streams = streams
    this.choice = choice
  }

  /** The keys and values are views of the cursor's block. Throws CORRUPT. */
  stringsIn(cursor: RowCursor): StringKey[] {
    const { choice, streams } = this
    const strings: StringKey[] = []
    while (cursor.next()) {
      const { namespace, database } = cursor
      if (namespace === prefixes.partition) this.hasOthers ||= streams.has(partitionIdOf(cursor.row).stream)
      else if (otherPrefixes.includes(namespace)) this.hasOthers ||= choice.hasOthers
      const header = choice.skips === 'keys' ? null : this.headers.headerAt(cursor)
      if (header === null) continue
      const key = cursor.name
      if (!choice.hasKey(key, database)) continue
      if (header.type !== 'string') this.hasCollections = true
      else strings.push({ database, key, value: header.value, expiresAtMs: header.expiresAtMs })
    }
    return strings
  }
}
