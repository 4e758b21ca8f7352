/** Decodes and validates the packed rows (storage/state/row-codec.ts) that IMAGE.MERGE carries. */

import { invalid } from '../../../base/errors.ts'
import { type Bytes, latin1Of } from '../../../base/lib/bytes.ts'
import type { Position } from '../../geometry/cells.ts'
import { decode } from '../../keyspace/geo/object-rows.ts'
import { limits } from '../../keyspace/limits.ts'
import { databaseMax, databaseOfRow, rowInDatabase } from '../../keyspace/rows/database-rows.ts'
import { generationPrefixes } from '../../keyspace/rows/image.ts'
import { generationBytes, type Header, hasRows, numberKey, prefixes } from '../../keyspace/rows/rows.ts'
import { soundHeader } from '../../keyspace/rows/sound-header.ts'

export type BatchRow = { readonly row: string; readonly value: Bytes; readonly database: number } & (
  | { readonly kind: 'element'; readonly name: string }
  | {
      readonly kind: 'key'
      readonly name: string
      readonly header: Header
      readonly expiresAtMs: number | null
    }
  | {
      readonly kind: 'geo object'
      readonly namespace: string
      readonly id: string
      readonly position: Position
      readonly expiresAtMs: number | null
    }
)

/** The limit of every RowStore. */
const rowKeyBytesMax = 1_900

/** Every generation must belong to `revision`, unless that is null. Throws INVALID_ARGUMENT. */
export function decodeBatch(batch: Bytes, revision: number | null): BatchRow[] {
  const view = new DataView(batch.buffer, batch.byteOffset, batch.length)
  const own = revision === null ? '' : numberKey(revision)
  const rows: BatchRow[] = []
  for (let at = 0; at < batch.length; ) {
    const keyAt = at + 8
    const keyEnd = keyAt > batch.length ? keyAt : keyAt + view.getUint32(at, true)
    const end = keyEnd > batch.length ? keyEnd : keyEnd + 4 + view.getUint32(at + 4, true)
    const isComplete = end <= batch.length && keyEnd - keyAt <= rowKeyBytesMax
    const row = isComplete && decodeRow(latin1Of(batch, keyAt, keyEnd), batch.subarray(keyEnd + 4, end), own)
    if (!row)
      throw invalid(`row at byte ${at} of a batch`, 'a key, an element or a geo object of the open image')
    rows.push(row)
    at = end
  }
  return rows
}

function decodeRow(row: string, value: Bytes, own: string): BatchRow | null {
  const database = databaseOfRow(row)
  const inDatabase = rowInDatabase(row)
  const name = inDatabase.slice(1)
  if (name === '' || (inDatabase !== row && !(database >= 1 && database <= databaseMax))) return null
  if (inDatabase[0] === prefixes.header) {
    const header = soundHeader(value)
    if (header === null || name.length > limits.keyBytesMax) return null
    if (hasRows(header) && !header.generation.startsWith(own)) return null
    return { kind: 'key', row, value, database, name, header, expiresAtMs: header.expiresAtMs }
  }
  if (row[0] === prefixes.geoObject) return decodeGeoObject(row, value)
  // Only a garbage row of a stream's part comes with an image. That of a whole generation belongs to the shard.
  const isMarker = inDatabase[0] === prefixes.garbage && value.length > 0
  const isElement = generationPrefixes.includes(inDatabase[0]!) && name.length >= generationBytes
  return isElement && !isMarker && name.startsWith(own)
    ? { kind: 'element', row, value, database, name: inDatabase }
    : null
}

function decodeGeoObject(row: string, value: Bytes): BatchRow | null {
  const idAt = 3 + (row.charCodeAt(1) << 8) + row.charCodeAt(2)
  if (
    !(idAt < row.length && row.length + 16 <= rowKeyBytesMax) ||
    (value.length !== 24 && value.length !== 32)
  )
    return null
  const { position, expiresAtMs } = decode(value)
  const isOnEarth = Math.abs(position.latitude) <= 90 && Math.abs(position.longitude) <= 180
  if (!isOnEarth || !Number.isSafeInteger(expiresAtMs ?? 0)) return null
  const namespace = row.slice(3, idAt)
  return {
    kind: 'geo object',
    row,
    value,
    database: 0,
    namespace,
    id: row.slice(idAt),
    position,
    expiresAtMs,
  }
}
