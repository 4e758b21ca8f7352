import { type ByteReader, Malformed } from '../../../base/lib/byte-reader.ts'
import type { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { toLatin1 } from '../../../base/lib/bytes.ts'
import { countOf } from '../shared/integer.ts'
import type { RedisValue } from './value.ts'

/**
 * The encoding of nested replies, for a session's rows and for other nodes.
 *
 * ```
 *  kind 1 byte (its index in `nestedKinds`), then
 *    null, null-array, true, false       nothing
 *    status, error, bulk, double         varint length, bytes
 *    big-number, verbatim                varint length, bytes
 *    integer                             int64, big-endian
 *    array, set, map, pairs, pair-map    varint count, values
 * ```
 */

/** The indexes are stored, and are the numbers of `Nested.Kind` in cluster.proto. Only append to this list. */
export const nestedKinds = [
  'null',
  'null-array',
  'status',
  'error',
  'integer',
  'bulk',
  'double',
  'array',
  'set',
  'map',
  'pairs',
  'pair-map',
  'true',
  'false',
  'big-number',
  'verbatim',
] as const satisfies readonly RedisValue['kind'][]

/** The most levels of a nested reply. Protobuf libraries reject messages that are nested more than 100 deep. */
export const nestedDepthMax = 64

export function writeNested(writer: ByteWriter, value: RedisValue): void {
  writer.byte(nestedKinds.indexOf(value.kind))
  if ('items' in value) {
    writer.varint(value.items.length)
    for (const item of value.items) writeNested(writer, item)
  } else if ('text' in value) writer.sizedLatin1(value.text)
  else if (value.kind === 'integer') writer.int64(BigInt(value.value))
  else if ('value' in value) writer.sized(value.value)
}

/** Throws Malformed. */
export function readNested(reader: ByteReader, depth = 1): RedisValue {
  if (depth > nestedDepthMax) throw new Malformed(`reply nested more than ${nestedDepthMax} deep`)
  const byte = reader.byte()
  const kind = nestedKinds[byte]
  switch (kind) {
    case undefined:
      throw new Malformed(`nested value of kind ${byte}`)
    case 'null':
    case 'null-array':
    case 'true':
    case 'false':
      return { kind }
    case 'status':
    case 'error':
      return { kind, text: toLatin1(reader.sized()) }
    case 'integer':
      return { kind, value: countOf(reader.int64()) }
    case 'bulk':
    case 'double':
    case 'big-number':
    case 'verbatim':
      return { kind, value: reader.sized() }
    default: {
      const items: RedisValue[] = []
      for (let left = reader.varint(); left > 0; left--) items.push(readNested(reader, depth + 1))
      return { kind, items }
    }
  }
}

/** Returns the approximate size of a value, as counted against the reply limit. */
export function nestedBytes(value: RedisValue): number {
  if ('items' in value) return value.items.reduce((sum, item) => sum + nestedBytes(item), 4)
  if ('text' in value) return 4 + value.text.length
  return 'value' in value && value.kind !== 'integer' ? 4 + value.value.length : 4
}
