/**
 * An *image* is a set of files with rows and records, with which a restore fills a shard in one entry.
 *
 * It may hold keys with their elements and expiries, and stream partitions. All other rows belong to the shard that they are
 * in, such as its sessions, locks and group members.
 */
import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import type { Part } from '../../../base/transfer/parts.ts'
import { databaseMax, databasePrefixLength } from './database-rows.ts'
import type { RowStore } from './row-store.ts'
import { dueKey, elementPrefixes, emptyRow, fieldsDueMsOf, type Header, prefixes } from './rows.ts'

/**
 * What an entry of feature level 7 does with an image: `keys` fills a shard that has none, and `partitions` adds stream
 * partitions to any shard.
 */
export const imageKinds = ['keys', 'partitions'] as const
export type ImageKind = (typeof imageKinds)[number]
export const isImageKind = (kind: unknown): kind is ImageKind => imageKinds.includes(kind as ImageKind)

export interface Image {
  /** Absent in an entry of feature level 6. */
  readonly kind?: ImageKind
  /** 32 hexadecimal digits. The first half identifies the restore, and the second is random. */
  readonly id: string
  readonly parts: readonly Part[]
  /** No generation or partition in the rows was created above it. With the kind `keys`, it is that of an open image. */
  readonly revision: number
  /** The number of keys of each database that has rows. */
  readonly keys: readonly (readonly [database: number, count: number])[]
  /** The IDs of the streams that have partitions in it, and the latest timestamp of their records. */
  readonly streams: readonly number[]
  readonly lastRecordMs: number
  /** With the kind `keys`: that of the part `rows`. */
  readonly digest?: ImageDigest
  /** With the kind `partitions`: their rows, in latin1. The chain of each is the checksum of its record files. */
  readonly partitions?: readonly (readonly [row: string, value: string])[]
}

/** The state of a shard after an image entry: the image's rows and records, and these rows. */
export interface ImageLoad {
  readonly image: Image
  /** The revision of the entry, which every key of the image gets. */
  readonly revision: number
  readonly rows: RowStore
}

/** The record files of an image of partitions become those of new logs, and no row changes yet. */
export interface LogsLoad {
  readonly image: Image
  /** `from` is the log's name in the image. */
  readonly logs: readonly {
    readonly from: string
    readonly to: string
    readonly start: number
    readonly end: number
  }[]
}

/** What the entry of an image waits for. */
export type AwaitedLoad = ImageLoad | LogsLoad

/** Any other part is a record file, named as in a snapshot. */
export const imageParts = {
  /** Rows in ascending order, except those of partitions. */
  rows: 'rows',
  /** Rows and tombstones in any order, except headers of keys. They are applied afterward. */
  patch: 'patch',
  /** The entry lists the parts. */
  countMax: 8_192,
  /** In an image of that kind. The shard serves nothing while it opens their logs. */
  partitionsMax: 128,
} as const

/** Every row key is in this range. */
export const allRows = ['\x00', '\xff'] as const

/** The namespaces in which a generation starts the row key. */
export const generationPrefixes: readonly string[] = [...elementPrefixes, prefixes.garbage]

export const isGenerationCode = Array.from({ length: 256 }, (_, code) =>
  generationPrefixes.includes(String.fromCharCode(code)),
)

/** The number of an image's rows, and the sum of their checksums. It does not depend on their order. */
export interface ImageDigest {
  rows: number
  checksum: number
}

export function addToDigest(digest: ImageDigest, checksum: number, rows = 1): void {
  digest.rows += rows
  digest.checksum = (digest.checksum + checksum) >>> 0
}

/** The rows that follow from a key's header, and tell the sweep about it. They are in no digest. */
export function rowsBesideHeader(name: string, header: Header): (readonly [row: string, value: Bytes])[] {
  const rows: (readonly [string, Bytes])[] = []
  if (header.expiresAtMs !== null) rows.push([dueKey(header.expiresAtMs, 'key', name), emptyRow])
  if (fieldsDueMsOf(header) !== 0) rows.push([dueKey(fieldsDueMsOf(header), 'fields', name), emptyRow])
  if (header.type === 'stream' && header.trimmed > 0)
    rows.push([prefixes.garbage + header.generation, fromLatin1(name)])
  return rows
}

/** The namespaces that an image brings as a whole. It shares the due index with the shard's own rows. */
export const imagePrefixes = [prefixes.header, ...generationPrefixes, prefixes.partition]

const codeOf = (text: string, at = 0) => text.charCodeAt(at)
const databaseCode = codeOf(prefixes.database)
const dueCode = codeOf(prefixes.due)
const dueKindAt = dueKey(0, 'key', '').length - 1
const dueKinds = (['key', 'fields'] as const).map(kind => codeOf(dueKey(0, kind, ''), dueKindAt))
const isImageCode = Array.from({ length: 256 }, (_, code) =>
  imagePrefixes.includes(String.fromCharCode(code) as 'k'),
)

/** Returns the position of the namespace in the row key that starts at `keyAt`. */
export function namespaceAt(bytes: Bytes, keyAt: number): number {
  return bytes[keyAt] === databaseCode ? keyAt + databasePrefixLength : keyAt
}

export function databaseAt(bytes: Bytes, keyAt: number): number {
  return bytes[keyAt] === databaseCode ? bytes[keyAt + 1]! : 0
}

/** Whether an image may hold the row whose key is at [keyAt, keyEnd). */
export function isImageRow(bytes: Bytes, keyAt: number, keyEnd: number): boolean {
  const at = namespaceAt(bytes, keyAt)
  if (at >= keyEnd) return false
  if (at > keyAt && !(bytes[keyAt + 1]! >= 1 && bytes[keyAt + 1]! <= databaseMax)) return false
  if (bytes[at] !== dueCode) return isImageCode[bytes[at]!]!
  return at + dueKindAt < keyEnd && dueKinds.includes(bytes[at + dueKindAt]!)
}
