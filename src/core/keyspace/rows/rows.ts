import type { Arena } from '../../../base/lib/arena.ts'
import { assert, BrokenInvariant } from '../../../base/lib/assert.ts'
import {
  type Bytes,
  copyBytes,
  latin1Of,
  readUint32,
  tailOf,
  writeLatin1,
  writeUint32,
} from '../../../base/lib/bytes.ts'
import type { PagedBytes } from '../../../base/lib/paged-bytes.ts'
import { transientBytes } from '../../../base/lib/transient.ts'
import { PackedItems } from './packed-items.ts'

/**
 * The row encoding of a shard: how keys, elements, expiries and all other replicated state map to ordered rows. The
 * first character of a row key is its namespace. Numbers in row keys are eight bytes, big-endian, so that they sort
 * numerically.
 *
 * ```
 *  row key                         value
 *  'A' …, 'c' size                 the size of a database with a limit, see eviction/size.ts
 *  'T' …                           Kafka's transactional IDs, see producers/rows.ts
 *  'a' 'b' 'q' …                   geo objects, see geo/objects.ts
 *  'c' clock                       log clock ms(8) revision(8)
 *  'c' keys | sessions | groups    count(8)
 *  'c' pieces                      the number of 'i' rows (8)
 *  'c' groupGeneration             the highest generation of any deleted consumer group (8)
 *  'c' closed | children           the steps of a doubling, see doubling/steps.ts
 *  'c' databases                   see database-rows.ts
 *  'c' limit | evicted             the revision of that limit, and the keys evicted so far (8)
 *  'c' fences                      version of the fences, see geo/fences.ts
 *  'c' flushed …                   databases whose keys are deleted but not swept, see flushes.ts
 *  'c' image                       the ID of the last image that was loaded, see image.ts
 *  'c' open                        the image that a restore is adding, see open-image.ts
 *  'c' raised                      how far revisions are ahead of Raft indexes (8), see keys.ts
 *  'c' scale                       the factor of the shard's limits (8), see scale.ts
 *  'c' settings stream(8)          the lowest revision of its settings that may delete records, see streams/partitions.ts
 *  'c' streams | gone …            deleted streams, see streams/deleted-streams.ts
 *  'd' database(1) …               the rows of a database other than 0, see database-rows.ts
 *  'e' due(8) 'f' key              –   the hash's earliest field expiry, or earlier
 *  'e' due(8) 'j' producer         –   see streams/producers.ts
 *  'e' due(8) 'k' key              –   the key's expiry
 *  'e' due(8) 'o' group            –   see groups/rows.ts
 *  'e' due(8) 'p' partition …      –   see streams/transactional-producers.ts
 *  'e' due(8) 's' session(16)      –   see sessions.ts
 *  'e' due(8) 't' object           –   see geo/objects.ts
 *  'e' due(8) 'w' key              –   see absences.ts
 *  'f' generation(12) element      hash: flags(1) [expiry ms(8)] [name bytes(4) name] value
 *                                  set: [name]   sorted set: score(8, a double) [name]
 *                                  (name is the full name of a long element, see element-names.ts)
 *                                  consumer group: a committed offset
 *  'g' generation(12)              –   a deleted collection: sweep all of its rows
 *                                  key: a trimmed list: sweep only the rows outside head … tail
 *                                  key: a trimmed stream: sweep only its hidden entries
 *  'g' generation(12) part(8)      –   a deleted part of a stream
 *  'h' …                           fences, see fences.ts
 *  'i' number(8)                   a chunk of effects that are not applied yet, see commands/effects/applier.ts
 *  'j' …                           idempotent producers, see streams/producers.ts
 *  'k' key                         header: type(1) flags(1) revision(8) [expiry ms(8)], then by type
 *                                    string: the value
 *                                    16 + the type of a hash, list, set or zset: its elements, see packed-items.ts
 *                                    hash:   generation(12) fields(4) expiring fields(4) fields due ms(8)
 *                                    list:   generation(12) head(8) tail(8)
 *                                    set:    generation(12) members(4)
 *                                    zset:   generation(12) members(4) root(8) next node(8)
 *                                    stream: generation(12) part of the entries(8) root(8) next node(8) next part(8)
 *                                            length(8) trimmed(8) groups(8) added(8) last ID(16) max deleted ID(16)
 *  'l' generation(12) position(8)  an element of a list
 *  'm' …                           cluster metadata, in the meta shard
 *  'n' generation(12) node(8)      a node of a sorted set's tree, see counted-tree.ts
 *                                  partition: see producer-times.ts, compacted.ts and partition-transactions.ts in streams/
 *  'o' …                           consumer groups, see groups/rows.ts
 *  'p' stream(8) partition(8)      start(8) end(8) timestamp ms(8) …, see partitions.ts
 *  'r' …                           receipts of single-use writes, see receipts.ts
 *  's' …                           sessions, see sessions.ts
 *  't' 'u' …                       transactions across shards, see transactions/rows.ts
 *  'v' …                           Lua scripts, see commands/scripts/store.ts
 *  'w' key                         a watched key that is missing, see absences.ts
 *  'x' generation(12) due(8) field –   a field's own expiry, in order within its hash
 *  'y' 'z' …                       the entries and groups of a stream key, see redis-streams/stream.ts
 * ```
 *
 * A small collection is packed into its header, and has no other rows (types/forms.ts).
 *
 * A *generation* identifies one incarnation of a collection in rows: the revision that created it and a counter within that
 * entry. Element rows refer to the generation instead of the key, like versions in Kvrocks. As a result, deleting a
 * collection of any size takes its header and one garbage row, renaming it moves only the header, a new collection with
 * the same name shares no rows with the old one, and element rows do not repeat the key.
 *
 * As in Redis 7.4, only a hash's earliest field expiry is in the shared due index 'e'; the others are in 'x'. Deleting
 * a hash therefore removes at most one field expiry from the shared index.
 */
export const prefixes = {
  generationSize: 'A',
  transactionalId: 'T',
  absence: 'w',
  geoObject: 'a',
  cell: 'b',
  clock: 'c',
  database: 'd',
  due: 'e',
  fence: 'h',
  field: 'f',
  garbage: 'g',
  group: 'o',
  header: 'k',
  element: 'l',
  meta: 'm',
  node: 'n',
  partition: 'p',
  chunk: 'i',
  producer: 'j',
  objects: 'q',
  receipt: 'r',
  session: 's',
  script: 'v',
  prepared: 't',
  outcome: 'u',
  fieldDue: 'x',
  streamEntry: 'y',
  streamGroup: 'z',
} as const

/** The namespaces whose rows belong to a generation. */
export const elementPrefixes = [
  prefixes.field,
  prefixes.fieldDue,
  prefixes.element,
  prefixes.node,
  prefixes.streamEntry,
  prefixes.streamGroup,
]

export const systemRows = {
  clock: prefixes.clock + 'clock',
  keys: prefixes.clock + 'keys',
  sessions: prefixes.clock + 'sessions',
  origin: prefixes.clock + 'origin',
  receipts: prefixes.clock + 'receipts',
  receiptHorizon: prefixes.clock + 'receiptHorizon',
  groups: prefixes.clock + 'groups',
  groupGeneration: prefixes.clock + 'groupGeneration',
  settings: prefixes.clock + 'settings',
  streams: prefixes.clock + 'streams',
  gone: prefixes.clock + 'gone',
  transacted: prefixes.clock + 'transacted',
  raised: prefixes.clock + 'raised',
  scale: prefixes.clock + 'scale',
  image: prefixes.clock + 'image',
  openImage: prefixes.clock + 'open',
  hold: prefixes.clock + 'hold',
  closed: prefixes.clock + 'closed',
  children: prefixes.clock + 'children',
  chunks: prefixes.clock + 'pieces',
  split: prefixes.clock + 'split',
  fences: prefixes.clock + 'fences',
  databases: prefixes.clock + 'databases',
  flushed: prefixes.clock + 'flushed',
  size: prefixes.clock + 'size',
  limit: prefixes.clock + 'limit',
  evicted: prefixes.clock + 'evicted',
} as const

/** The type byte of a header. */
export const typeBytes = { string: 1, hash: 2, list: 3, set: 4, zset: 5, stream: 6 } as const

/** Added to the type byte of a packed collection. A release before feature level 8 cannot decode such a header. */
const packedBit = 16

export const emptyRow: Bytes = new Uint8Array(0)

// --- Numbers ----------------------------------------------------------------------------------------------------------

/** A safe integer ≥ 0 as eight chars, big-endian. */
export function numberKey(value: number): string {
  // Not `assert`: this is a hot path, and the message closure would be allocated on every call.
  if (!(Number.isSafeInteger(value) && value >= 0)) throw new BrokenInvariant(`${value} in a row key`)
  const high = Math.floor(value / 2 ** 32)
  const low = value >>> 0
  // biome-ignore format: one line per half
  return String.fromCharCode(
    high >>> 24, (high >>> 16) & 0xff, (high >>> 8) & 0xff, high & 0xff,
    low >>> 24, (low >>> 16) & 0xff, (low >>> 8) & 0xff, low & 0xff,
  )
}

function uint32Key(value: number): string {
  return String.fromCharCode(value >>> 24, (value >>> 16) & 0xff, (value >>> 8) & 0xff, value & 0xff)
}

export function readNumberKey(key: string, position: number): number {
  let value = 0
  for (let i = 0; i < 8; i++) value = value * 256 + key.charCodeAt(position + i)
  return value
}

/** A safe integer ≥ 0 in eight bytes, big-endian. */
export function writeNumber(bytes: Uint8Array, position: number, value: number): void {
  // Not `assert`: this is a hot path, and the message closure would be allocated on every call.
  if (!(Number.isSafeInteger(value) && value >= 0)) throw new BrokenInvariant(`${value} in a row`)
  writeUint32(bytes, position, Math.floor(value / 2 ** 32))
  writeUint32(bytes, position + 4, value >>> 0)
}

export function readNumber(bytes: Bytes, position: number): number {
  return readUint32(bytes, position) * 2 ** 32 + readUint32(bytes, position + 4)
}

/** Reads a counter row. A missing row counts as 0. */
export function readCount(rows: { get(key: string): Bytes | undefined }, key: string): number {
  const bytes = rows.get(key)
  return bytes === undefined ? 0 : readNumber(bytes, 0)
}

export function writeCount(rows: { put(key: string, value: Bytes): void }, key: string, count: number): void {
  const bytes = new Uint8Array(8)
  writeNumber(bytes, 0, count)
  rows.put(key, bytes)
}

// --- Keys -------------------------------------------------------------------------------------------------------------

const dueChars = {
  absence: 'w',
  fields: 'f',
  group: 'o',
  key: 'k',
  partition: 'p',
  producer: 'j',
  session: 's',
  geoObject: 't',
} as const
export type DueKind = keyof typeof dueChars
const dueKinds = new Map(Object.entries(dueChars).map(([kind, char]) => [char as string, kind as DueKind]))

export function dueKey(dueMs: number, kind: DueKind, name: string): string {
  return prefixes.due + numberKey(dueMs) + dueChars[kind] + name
}

/** Returns the key range of everything due at or before `nowMs`. */
export function dueRange(nowMs: number): readonly [from: string, to: string] {
  return [prefixes.due, prefixes.due + numberKey(nowMs + 1)]
}

export function parseDueKey(row: string): { dueMs: number; kind: DueKind; name: string } {
  const kind = dueKinds.get(row[9]!)
  assert(kind !== undefined, () => `due row of kind ${JSON.stringify(row[9])}`)
  return { dueMs: readNumberKey(row, 1), kind, name: row.slice(10) }
}

/** Returns the smallest latin1 key that is greater than every key with this prefix. */
export function endOf(prefix: string): string {
  let length = prefix.length
  while (prefix.charCodeAt(length - 1) === 0xff) length--
  return prefix.slice(0, length - 1) + String.fromCharCode(prefix.charCodeAt(length - 1) + 1)
}

// --- Headers ----------------------------------------------------------------------------------------------------------

export type Header = StringHeader | PackedHeader | RowsHeader

/** The header of a collection whose elements have rows of their own. */
export type RowsHeader = HashHeader | ListHeader | SetHeader | SortedSetHeader | StreamHeader

export type PackedType = 'hash' | 'list' | 'set' | 'zset'

export type PackedHeader<Type extends PackedType = PackedType> = Type extends PackedType
  ? CommonHeader & { readonly type: Type; readonly generation: null; items: PackedItems }
  : never

export function isPacked(header: Header): header is PackedHeader {
  return header.type !== 'string' && header.generation === null
}

export function hasRows(header: Header): header is RowsHeader {
  return header.type !== 'string' && header.generation !== null
}

/** See `HashHeader.fieldsDueMs`. It is 0 for any other key. */
export function fieldsDueMsOf(header: Header): number {
  return header.type === 'hash' && header.generation !== null ? header.fieldsDueMs : 0
}

interface CommonHeader {
  /** Revision of the entry that last changed the key. */
  revision: number
  /** Expiry in ms since 1970 by the log clock, or null for none. */
  expiresAtMs: number | null
}

export interface StringHeader extends CommonHeader {
  readonly type: 'string'
  value: Bytes
  /** If present, it is the value, and reading `value` may copy it (long-row.ts). */
  readonly long?: LongValue
}

export interface LongValue {
  readonly bytes: PagedBytes
  /** The row below the write buffer from which the bytes stem through `with` alone, so that effects can hold the difference. */
  readonly origin: { readonly row: string; readonly bytes: PagedBytes } | null
}

interface CollectionHeader extends CommonHeader {
  /** Twelve characters that identify this incarnation of the collection. */
  readonly generation: string
}

export interface HashHeader extends CollectionHeader {
  readonly type: 'hash'
  /** Number of 'f' rows, including expired fields not yet swept. */
  fields: number
  /** Number of 'x' rows: fields with an expiry of their own. */
  expiringFields: number
  /** Time of the hash's 'f' entry in the due index, at or before its earliest field expiry; 0 if it has none. */
  fieldsDueMs: number
}

export interface ListHeader extends CollectionHeader {
  readonly type: 'list'
  /** The half-open range of element positions. Both start in the middle of the safe integers. */
  head: number
  tail: number
}

export interface SetHeader extends CollectionHeader {
  readonly type: 'set'
  members: number
}

export interface SortedSetHeader extends CollectionHeader {
  readonly type: 'zset'
  members: number
  /** The tree's root node, or 0 if it is empty. */
  root: number
  /** Node numbers start at 1 and are never reused. */
  nextNode: number
}

/** Unlike other collections, a stream can be empty. */
export interface StreamHeader extends CollectionHeader {
  readonly type: 'stream'
  /** The tree of the entries' IDs. Its generation is that of the stream followed by a part number. */
  entries: { readonly generation: string; root: number; nextNode: number }
  nextPart: number
  length: number
  /** The number of trimmed entries that are still in the tree. */
  trimmed: number
  groups: number
  /** The number of entries ever added. */
  entriesAdded: number
  /** The last ID generated and the highest ID that XDEL has deleted (redis-streams/ids.ts). */
  lastId: string
  maxDeletedId: string
}

const flagExpires = 1
/** See commands/keys/marks.ts. `Header` omits it, so that encoding a header again removes it. */
const flagMarked = 2
const fixedBytes = 10
export const generationBytes = 12
/** Size of the header fields after the generation. */
const bodyBytes = { hash: 4 + 4 + 8, list: 8 + 8, set: 4, zset: 4 + 8 + 8, stream: 8 * 8 + 16 + 16 } as const

/** Allocates from `arena` if one is given. A packed header is then transient, because only a string's is held for watches. */
export function encodeHeader(header: Header, arena: Arena | null = null): Bytes {
  const start = fixedBytes + (header.expiresAtMs === null ? 0 : 8)
  if (isPacked(header)) {
    const { items } = header
    const packed =
      arena === null ? new Uint8Array(start + items.length) : transientBytes(start + items.length)
    writeCommon(packed, typeBytes[header.type] + packedBit, header)
    copyBytes(items.bytes, items.start, items.bytes.length, packed, start)
    return packed
  }
  const length = header.type === 'string' ? header.value.length : generationBytes + bodyBytes[header.type]
  const bytes = arena === null ? new Uint8Array(start + length) : arena.take(start + length)
  writeCommon(bytes, typeBytes[header.type], header)
  if (header.type === 'string') {
    bytes.set(header.value, start)
    return bytes
  }
  for (let i = 0; i < generationBytes; i++) bytes[start + i] = header.generation.charCodeAt(i)
  const at = start + generationBytes
  switch (header.type) {
    case 'hash':
      writeUint32(bytes, at, header.fields)
      writeUint32(bytes, at + 4, header.expiringFields)
      writeNumber(bytes, at + 8, header.fieldsDueMs)
      return bytes
    case 'list':
      writeNumber(bytes, at, header.head)
      writeNumber(bytes, at + 8, header.tail)
      return bytes
    case 'set':
      writeUint32(bytes, at, header.members)
      return bytes
    case 'zset':
      writeUint32(bytes, at, header.members)
      writeNumber(bytes, at + 4, header.root)
      writeNumber(bytes, at + 12, header.nextNode)
      return bytes
    case 'stream': {
      const { entries, nextPart, trimmed, groups, entriesAdded } = header
      writeLatin1(entries.generation.slice(generationBytes), bytes, at)
      const numbers = [entries.root, entries.nextNode, nextPart, header.length, trimmed, groups, entriesAdded]
      for (let i = 0; i < numbers.length; i++) writeNumber(bytes, at + 8 + 8 * i, numbers[i]!)
      writeLatin1(header.maxDeletedId, bytes, writeLatin1(header.lastId, bytes, at + 64))
      return bytes
    }
  }
}

function writeCommon(bytes: Bytes, typeByte: number, { revision, expiresAtMs }: CommonHeader): void {
  bytes[0] = typeByte
  bytes[1] = expiresAtMs === null ? 0 : flagExpires
  writeNumber(bytes, 2, revision)
  if (expiresAtMs !== null) writeNumber(bytes, fixedBytes, expiresAtMs)
}

function decodeStream(
  { revision, expiresAtMs, generation }: CollectionHeader,
  bytes: Bytes,
  at: number,
): StreamHeader {
  return {
    type: 'stream',
    revision,
    expiresAtMs,
    generation,
    entries: {
      generation: latin1Of(bytes, at - generationBytes, at + 8),
      root: readNumber(bytes, at + 8),
      nextNode: readNumber(bytes, at + 16),
    },
    nextPart: readNumber(bytes, at + 24),
    length: readNumber(bytes, at + 32),
    trimmed: readNumber(bytes, at + 40),
    groups: readNumber(bytes, at + 48),
    entriesAdded: readNumber(bytes, at + 56),
    lastId: latin1Of(bytes, at + 64, at + 80),
    maxDeletedId: latin1Of(bytes, at + 80, at + 96),
  }
}

/** By type byte. */
const packedTypes = Array.from({ length: 256 }, (_, byte) =>
  (['hash', 'list', 'set', 'zset'] as const).find(type => typeBytes[type] + packedBit === byte),
)

const undecodableValue: Bytes = new Uint8Array(0)
const valueAt = (bytes: Bytes, start: number) =>
  bytes.length < start ? undecodableValue : tailOf(bytes, start)

export function isUndecodable(header: Header): boolean {
  return header.type === 'string' && header.long === undefined && header.value === undecodableValue
}

/**
 * Without `hasValue`, a string's value and a packed collection's elements are left empty, so that the result does not refer
 * to `bytes`. A header that cannot be decoded becomes a string that `isUndecodable`, so that its key can be listed and removed.
 */
export function decodeHeader(bytes: Bytes, hasValue = true): Header {
  const expires = (bytes[1]! & flagExpires) !== 0
  const start = fixedBytes + (expires ? 8 : 0)
  const revision = readNumber(bytes, 2)
  const expiresAtMs = expires ? readNumber(bytes, fixedBytes) : null
  const type = bytes[0]
  if (type === typeBytes.string)
    return { type: 'string', revision, expiresAtMs, value: hasValue ? valueAt(bytes, start) : emptyRow }
  const packedType = packedTypes[type!]
  const items = packedType && PackedItems.decode(bytes, start, packedType === 'zset' ? scoreBytes : 0)
  if (items && (packedType !== 'hash' || items.count % 2 === 0))
    return {
      type: packedType,
      revision,
      expiresAtMs,
      generation: null,
      items: hasValue ? items : PackedItems.none,
    }
  const at = start + generationBytes
  const length = bytes.length - at
  const generation = length < 0 ? '' : latin1Of(bytes, start, at)
  // The common fields are repeated, because spreading them would cost more than all the rest.
  if (type === typeBytes.hash && length === bodyBytes.hash)
    return {
      type: 'hash',
      revision,
      expiresAtMs,
      generation,
      fields: readUint32(bytes, at),
      expiringFields: readUint32(bytes, at + 4),
      fieldsDueMs: readNumber(bytes, at + 8),
    }
  if (type === typeBytes.list && length === bodyBytes.list) {
    const head = readNumber(bytes, at)
    return { type: 'list', revision, expiresAtMs, generation, head, tail: readNumber(bytes, at + 8) }
  }
  if (type === typeBytes.set && length === bodyBytes.set)
    return { type: 'set', revision, expiresAtMs, generation, members: readUint32(bytes, at) }
  if (type === typeBytes.stream && length === bodyBytes.stream)
    return decodeStream({ revision, expiresAtMs, generation }, bytes, at)
  if (type !== typeBytes.zset || length !== bodyBytes.zset)
    return {
      type: 'string',
      revision,
      expiresAtMs: Number.isSafeInteger(expiresAtMs) ? expiresAtMs : null,
      value: undecodableValue,
    }
  return {
    type: 'zset',
    revision,
    expiresAtMs,
    generation,
    members: readUint32(bytes, at),
    root: readNumber(bytes, at + 4),
    nextNode: readNumber(bytes, at + 12),
  }
}

// The following functions read one field without decoding the whole header.

const types = Object.fromEntries(Object.entries(typeBytes).map(([type, byte]) => [byte, type]))

export function typeOfHeader(bytes: Bytes): Header['type'] {
  return (packedTypes[bytes[0]!] ?? types[bytes[0]!] ?? 'string') as Header['type']
}

/** Whether the header is that of a string without an expiry, which no other row refers to. */
export function isPlainString(bytes: Bytes): boolean {
  return bytes[0] === typeBytes.string && bytes[1] === 0
}

export function isMarkedHeader(bytes: Bytes): boolean {
  return (bytes[1]! & flagMarked) !== 0
}

/** Returns a copy. */
export function markedHeader(bytes: Bytes): Bytes {
  const marked = new Uint8Array(bytes)
  marked[1]! |= flagMarked
  return marked
}

export function revisionOfHeader(bytes: Bytes): number {
  return readNumber(bytes, 2)
}

/** Whether the header that starts at `at` has an expiry. */
export function hasExpiryAt(bytes: Bytes, at: number): boolean {
  return (bytes[at + 1]! & flagExpires) !== 0
}

/** Whether the header that starts at `at` is that of a packed collection. */
export function isPackedAt(bytes: Bytes, at: number): boolean {
  return packedTypes[bytes[at]!] !== undefined
}

/** Whether the header that starts at `at` has a generation, if it can be decoded. */
export function hasRowsAt(bytes: Bytes, at: number): boolean {
  return bytes[at] !== typeBytes.string && !isPackedAt(bytes, at)
}

/** The position of the generation in the collection's header that starts at `at`. */
export function generationAt(bytes: Bytes, at: number): number {
  return at + fixedBytes + (hasExpiryAt(bytes, at) ? 8 : 0)
}

export function expiryOfHeader(bytes: Bytes): number | null {
  return (bytes[1]! & flagExpires) === 0 ? null : readNumber(bytes, fixedBytes)
}

/** Returns a view of a string header's value. */
export function valueOfHeader(bytes: Bytes): Bytes {
  return bytes.subarray((bytes[1]! & flagExpires) === 0 ? fixedBytes : fixedBytes + 8)
}

/** `birth` numbers the collections created by the entry at `index`. */
export function generationOf(index: number, birth: number): string {
  return numberKey(index) + uint32Key(birth)
}

// --- Scores -----------------------------------------------------------------------------------------------------------

export const scoreBytes = 8

/** A view of a small array would move it off V8's heap (lib/bytes.ts), so scores are converted here. */
const scoreScratch = new Uint8Array(8)
const scoreView = new DataView(scoreScratch.buffer)

export function writeScore(bytes: Uint8Array, position: number, score: number): void {
  scoreView.setFloat64(0, score)
  for (let i = 0; i < 8; i++) bytes[position + i] = scoreScratch[i]!
}

/** `name` is the full name of a long member, or any member of a packed set. */
export function encodeScore(score: number, name: Bytes = emptyRow): Bytes {
  const bytes = transientBytes(scoreBytes + name.length)
  writeScore(bytes, 0, score)
  bytes.set(name, 8)
  return bytes
}

export function decodeScore(bytes: Bytes, position = 0): number {
  scoreView.setUint32(0, readUint32(bytes, position))
  scoreView.setUint32(4, readUint32(bytes, position + 4))
  return scoreView.getFloat64(0)
}

// --- Fields -----------------------------------------------------------------------------------------------------------

const flagNamed = 2

export interface FieldRow {
  /** The full name, if it is too long for the row key (element-names.ts). */
  readonly name?: Bytes
  readonly value: Bytes
  readonly expiresAtMs: number | null
}

export function encodeField(value: Bytes, expiresAtMs: number | null, name?: Bytes): Bytes {
  const nameAt = expiresAtMs === null ? 1 : 9
  const at = name === undefined ? nameAt : nameAt + 4 + name.length
  const bytes = transientBytes(at + value.length)
  bytes[0] = (expiresAtMs === null ? 0 : flagExpires) | (name === undefined ? 0 : flagNamed)
  if (expiresAtMs !== null) writeNumber(bytes, 1, expiresAtMs)
  if (name !== undefined) {
    writeUint32(bytes, nameAt, name.length)
    bytes.set(name, nameAt + 4)
  }
  bytes.set(value, at)
  return bytes
}

/** Whether `encodeField` can have produced these bytes. */
export function isField(bytes: Bytes): boolean {
  const flags = bytes[0]
  if (flags === 0) return true
  if (flags === undefined || flags > (flagExpires | flagNamed)) return false
  const at = (flags & flagExpires) === 0 ? 1 : 9
  if (at > 1 && !Number.isSafeInteger(readNumber(bytes, 1))) return false
  return bytes.length >= ((flags & flagNamed) === 0 ? at : at + 4 + readUint32(bytes, at))
}

/** Throws RangeError for some bytes that are not a field. */
export function decodeField(bytes: Bytes): FieldRow {
  const expires = (bytes[0]! & flagExpires) !== 0
  const at = expires ? 9 : 1
  const expiresAtMs = expires ? readNumber(bytes, 1) : null
  if ((bytes[0]! & flagNamed) === 0) return { value: tailOf(bytes, at), expiresAtMs }
  const end = at + 4 + readUint32(bytes, at)
  return { name: bytes.subarray(at + 4, end), value: bytes.subarray(end), expiresAtMs }
}
