/**
 * What one write has changed, as a sequence of these items:
 *
 * ```
 *  0 put      sized row key · sized value · [sized events]      only a key's header has events
 *  1 delete   sized row key · [sized events]
 *  2 append   sized log · varint first offset · sized stamp · varint count · each: sized packed records
 *  3 trim     sized log · varint start
 *  4 drop     sized log
 *  5 edit     sized row key · sized head · varint length · varint count · each: varint position, sized bytes · sized events
 * ```
 * An edit changes parts of a long string (keyspace/rows/long-row.ts). Only a write of feature level 9 makes one.
 */

import { ByteReader, Malformed } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { type Bytes, copyOf, latin1Of } from '../../../base/lib/bytes.ts'
import { asPacked } from '../../../base/lib/packed.ts'
import type { Patch } from '../../../base/lib/paged-bytes.ts'
import { largestLimits } from '../../keyspace/limits.ts'
import { namespaceOfRow } from '../../keyspace/rows/database-rows.ts'
import { bytesOf, LongRow, type RowValue } from '../../keyspace/rows/long-row.ts'
import type { Overlay } from '../../keyspace/rows/overlay.ts'
import type { RecordWriter } from '../../keyspace/rows/row-store.ts'
import { prefixes } from '../../keyspace/rows/rows.ts'
import type { EventSource } from '../../keyspace/watch/changes.ts'

const kinds = { put: 0, delete: 1, append: 2, trim: 3, drop: 4, edit: 5 } as const
const headerCode = prefixes.header.charCodeAt(0)
const geoObjectCode = prefixes.geoObject.charCodeAt(0)
/** Storage accepts no other row keys. */
const rowKeyCharsMax = 1_900

export const isKeyHeader = (row: string): boolean => namespaceOfRow(row) === headerCode
export const isGeoObjectRow = (row: string): boolean => row.charCodeAt(0) === geoObjectCode

export function encodeChanges(rows: Overlay, events: EventSource): Bytes {
  const writer = new ByteWriter()
  const start = (kind: number, name: string) => {
    writer.byte(kind)
    writer.sizedLatin1(name)
  }
  const row = (key: string, value: RowValue | null) => {
    if (value instanceof LongRow && value.value.origin?.row === key) {
      start(kinds.edit, key)
      const { bytes, origin } = value.value
      writeEdit(writer, { head: value.head, length: bytes.length, patches: bytes.patchesSince(origin.bytes) })
    } else {
      start(value === null ? kinds.delete : kinds.put, key)
      if (value !== null) writer.sized(bytesOf(value))
    }
    if (isKeyHeader(key)) writer.sizedLatin1(events.of(key))
  }
  rows.visit(row, {
    append(log, first, records, stamp) {
      start(kinds.append, log)
      writer.varint(first)
      writer.sized(stamp)
      writer.varint(records.length)
      for (const { bytes } of records) writer.sized(bytes)
    },
    trim(log, offset) {
      start(kinds.trim, log)
      writer.varint(offset)
    },
    drop: log => start(kinds.drop, log),
  })
  return writer.finish()
}

export interface Edit {
  readonly head: Bytes
  readonly length: number
  readonly patches: readonly Patch[]
}

function writeEdit(writer: ByteWriter, { head, length, patches }: Edit): void {
  writer.sized(head)
  writer.varint(length)
  writer.varint(patches.length)
  for (const [at, bytes] of patches) {
    writer.varint(at)
    writer.sized(bytes)
  }
}

/** Throws Malformed. */
function readEdit(reader: ByteReader): Edit {
  const head = reader.sized()
  const length = reader.varint()
  const patches = Array.from({ length: reader.count() }, (): Patch => [reader.varint(), reader.sized()])
  if (length > largestLimits.valueBytesMax || patches.some(([at, bytes]) => at + bytes.length > length))
    throw new Malformed('an edit beyond the end of its string')
  // The row would otherwise keep the whole entry in memory.
  return { head: copyOf(head, 0, head.length), length, patches }
}

export interface ChangeVisitor {
  /** `value` is a view of the input, or null for a deletion. */
  row(key: string, value: Bytes | null, events: string): void
  edit(key: string, edit: Edit, events: string): void
  readonly records: RecordWriter
}

/** Reads one item at a time. Throws Malformed. */
export class ChangeReader {
  private readonly bytes: Bytes
  private readonly reader: ByteReader

  constructor(bytes: Bytes) {
    this.bytes = bytes
    this.reader = new ByteReader(bytes)
  }

  get isAtEnd(): boolean {
    return this.reader.isAtEnd
  }

  /** Skips whole items of at least `bytesMin` bytes, or all that remain, and returns them. */
  take(bytesMin: number): Bytes {
    const { reader } = this
    const from = reader.at
    while (!reader.isAtEnd && reader.at - from < bytesMin) this.next(skipping)
    return this.bytes.subarray(from, reader.at)
  }

  next(visitor: ChangeVisitor): void {
    const { reader } = this
    const kind = reader.byte()
    const length = reader.varint()
    if (length === 0 || length > rowKeyCharsMax) throw new Malformed(`a name of ${length} bytes`)
    reader.skip(length)
    const name = latin1Of(this.bytes, reader.at - length, reader.at)
    if (kind === kinds.put || kind === kinds.delete) {
      const value = kind === kinds.put ? reader.sized() : null
      visitor.row(name, value, isKeyHeader(name) ? reader.name() : '')
    } else if (kind === kinds.edit) visitor.edit(name, readEdit(reader), reader.name())
    else if (kind === kinds.append) {
      const [first, stamp] = [reader.varint(), reader.sized()]
      const records = Array.from({ length: reader.count() }, () => asPacked(reader.sized()))
      visitor.records.append(name, first, records, stamp)
    } else if (kind === kinds.trim) visitor.records.trim(name, reader.varint())
    else if (kind === kinds.drop) visitor.records.drop(name)
    else throw new Malformed(`change of kind ${kind}`)
  }
}

function ignore(): void {}

const skipping: ChangeVisitor = {
  row: ignore,
  edit: ignore,
  records: { append: ignore, trim: ignore, drop: ignore },
}
