import type { Arena } from '../../../base/lib/arena.ts'
import { ByteReader, Malformed } from '../../../base/lib/byte-reader.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { packedLength, packInto } from '../../../base/lib/packed.ts'
import { varintBytes, writeVarint } from '../../../base/lib/varint.ts'
import { typeBytes } from '../rows/rows.ts'

/**
 * A key's entire value in the format of KEY.LOAD. One entry can carry thousands of keys, which restores a backup much
 * faster than one command per key.
 *
 * ```
 *  type(1): as in a header (rows.ts) · how(1) · varint expiry, ms since 1970, 0: never · elements, packed
 * ```
 */
export interface WholeValue {
  readonly type: LoadedType
  /**
   * `new` writes only if the key is missing, `replace` overwrites it, and `more` adds elements to an existing key. `marked`
   * writes only if the key is missing or marked, and marks it (commands/keys/marks.ts). `copied` does so only if it is marked.
   */
  readonly how: (typeof loadModes)[number]
  readonly expiresAtMs: number | null
  /**
   * A string has its value, a sorted set (score, member) pairs, and a hash (field, value, expiry) triples. The expiry
   * is in ms as text, or empty. A stream has packed items (redis-streams/items.ts).
   */
  readonly elements: readonly Bytes[]
}

export type LoadedType = (typeof loadedTypes)[number]

const loadedTypes = ['string', 'hash', 'list', 'set', 'zset', 'stream'] as const
const typesByByte = new Map<number, LoadedType>(loadedTypes.map(type => [typeBytes[type], type]))
const loadModes = ['new', 'replace', 'more', 'marked', 'copied'] as const
/** Number of `elements` that make up one element of each type. */
const parts = { string: 1, hash: 3, list: 1, set: 1, zset: 2, stream: 1 } as const

/** Allocates from `arena` if one is given. */
export function encodeWhole({ type, how, expiresAtMs, elements }: WholeValue, arena?: Arena): Bytes {
  const length = 2 + varintBytes(expiresAtMs ?? 0) + packedLength(elements)
  const bytes = arena?.take(length) ?? new Uint8Array(length)
  bytes[0] = typeBytes[type]
  bytes[1] = loadModes.indexOf(how)
  packInto(bytes, writeVarint(bytes, 2, expiresAtMs ?? 0), elements)
  return bytes
}

export const isMarkedWhole = (bytes: Bytes) => bytes[1]! >= loadModes.indexOf('marked')

/** The elements may be views of `bytes`. Throws Malformed. */
export function decodeWhole(bytes: Bytes): WholeValue {
  const reader = new ByteReader(bytes)
  const type = typesByByte.get(reader.byte())
  const how = loadModes[reader.byte()]
  if (type === undefined || how === undefined)
    throw new Malformed('of no type, or to be written in no known way')
  const expiresAtMs = reader.varint() || null
  const elements: Bytes[] = []
  while (!reader.isAtEnd) elements.push(reader.raw(reader.varint()))
  const isWhole = type === 'string' ? elements.length === 1 && how !== 'more' : elements.length > 0
  if (!isWhole || elements.length % parts[type] !== 0)
    throw new Malformed(`${elements.length} elements of a ${type}`)
  return { type, how, expiresAtMs, elements }
}
