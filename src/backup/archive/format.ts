/**
 * The content of an archive's files (names.ts), as docs/reference/backup-format.md describes it. Each is a sequence of items
 * (items.ts).
 *
 * ```
 *  file of one round = header in JSON · block
 *  merged file       = header in JSON · blocks · an empty item
 *  block             = varint through · excerpts (shard/archive/excerpts.ts)
 * ```
 * A *run* is a sequence of files between which no entry is missing. A gap starts the next run. All blocks of a file have the same logs:
 * the first file of a doubling's children follows the last entries of all their parents.
 */

import { crc32 } from '@node-rs/crc32'
import { ByteReader, Malformed } from '../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../base/lib/byte-writer.ts'
import { type Bytes, fromUtf8 } from '../../base/lib/bytes.ts'
import { fits, isCount } from '../../base/lib/shape.ts'
import { tryJsonObject } from '../../base/lib/try-json.ts'
import {
  bytesOfExcerpts,
  type Excerpt,
  type LogPosition,
  positionAfter,
  readExcerpt,
  writeExcerpt,
} from '../../cluster/shard/archive/excerpts.ts'
import type { Image } from '../../core/keyspace/rows/image.ts'
import type { Storage } from '../objects/storage.ts'
import { corruptFile, type FileLength, readItems } from './items.ts'
import { isOpen, type ListedFile } from './names.ts'

/** Format 2 allows merged files, and format 3 a run in which the shards double. */
export const archiveFormat = 3

/** An earlier release can read a run until its first doubling. */
export const formatFor = (doublings = 0) => (doublings === 0 ? 2 : archiveFormat)

export interface Header {
  readonly format: number
  readonly cluster_id: string
  /** The name under which the cluster knows the archive. */
  readonly archive_id: string
  readonly run: string
  readonly sequence: number
  /** The valid length of the previous file. */
  readonly previous_bytes: number
  /** As in the last block before this file, or 0 at the start of a run. */
  readonly through_ms: number
  /** By log, the index and the term of the entry after which the file starts. */
  readonly positions: readonly LogPosition[]
  /** The other fields of those positions. Like all that follows, they are absent in the files of release 0.7.0. */
  readonly clocks?: readonly number[]
  readonly fingerprints?: readonly number[]
  /** The number and the nonce under which the cluster knew the writer. */
  readonly writer?: number
  readonly nonce?: number
  /** Present at the start of a run whose cluster has another history than the earlier files. These count only through this time. */
  readonly fork_ms?: number
  /** How often the shards have doubled since the start of the run. Absent if they have not. */
  readonly doublings?: number
}

export interface Block {
  /** Every write that was acknowledged by this time is in this block or before it, or before the run. */
  readonly throughMs: number
  readonly excerpts: readonly Excerpt[]
}

export interface ArchiveFile extends ListedFile {
  readonly header: Header
  readonly length: FileLength
}

export const isAppended = ({ writer }: Header) => writer === undefined

/** `next` is the header of the following file, if that is known. */
export function withHeader(file: ListedFile, header: Header, next?: Header): ArchiveFile {
  return { ...file, header, length: isAppended(header) ? next?.previous_bytes || 'unknown' : 'whole' }
}

export const encodeHeader = (header: Header) => fromUtf8(JSON.stringify(header))

const isName = (value: unknown) => typeof value === 'string' && /^[\w-]{1,64}$/.test(value)
const isPosition = fits<Pick<LogPosition, 'index' | 'term'>>({ index: isCount, term: isCount })
const isOptionalCount = (value: unknown) => value === undefined || isCount(value)
const areOptionalCounts = (value: unknown) =>
  value === undefined || (Array.isArray(value) && value.every(isCount))
const isHeader = fits<Header>({
  format: isCount,
  cluster_id: isName,
  archive_id: isName,
  run: isName,
  sequence: isCount,
  previous_bytes: isCount,
  through_ms: isCount,
  positions: value => Array.isArray(value) && value.length > 1 && value.every(isPosition),
  clocks: areOptionalCounts,
  fingerprints: areOptionalCounts,
  writer: isOptionalCount,
  nonce: isOptionalCount,
  fork_ms: isOptionalCount,
  doublings: isOptionalCount,
})

/** Returns null for an open file whose creation was interrupted. Throws as `Storage.read` does, and BACKUP for a later format. */
export async function readHeader(
  storage: Storage,
  file: ListedFile,
  clusterId: string,
): Promise<Header | null> {
  const { name, sequence } = file
  const corrupt = (what: string) => storage.corrupt(name, what)
  const length = isOpen(file) ? 'unknown' : 'whole'
  for await (const { body } of readItems(storage.read(name, true), storage.pathOf(name), length)) {
    const header = tryJsonObject(body.toString()) as Header | null
    if (isCount(header?.format) && header!.format > archiveFormat)
      throw storage.rejection(
        `${name} has format ${header!.format}, but this release reads only formats 1 to ${archiveFormat}; use a newer release`,
      )
    if (header === null || !isHeader(header)) throw corrupt('its header is invalid')
    if (header.cluster_id !== clusterId) throw corrupt(`it belongs to another cluster, ${header.cluster_id}`)
    if (header.sequence !== sequence) throw corrupt(`it is a copy of file ${header.sequence}`)
    return header
  }
  if (isOpen(file)) return null
  throw corrupt('its header is truncated')
}

export function encodeBlock({ throughMs, excerpts }: Block): Bytes {
  const writer = new ByteWriter(8 + bytesOfExcerpts(excerpts))
  writer.varint(throughMs)
  for (const excerpt of excerpts) writeExcerpt(writer, excerpt)
  return writer.finish()
}

/** Throws Malformed. */
export function decodeBlock(bytes: Bytes, logCount: number): Block {
  const reader = new ByteReader(bytes)
  const throughMs = reader.varint()
  const excerpts: Excerpt[] = []
  while (!reader.isAtEnd) excerpts.push(readExcerpt(reader))
  if (excerpts.some(({ log }) => log >= logCount)) throw new Malformed('an excerpt of an unknown log')
  return { throughMs, excerpts }
}

/** Where a file ends, as far as it has been read. */
export interface FileEnd {
  throughMs: number
  readonly positions: LogPosition[]
}

export const startOf = ({ through_ms, positions, clocks, fingerprints }: Header): FileEnd => ({
  throughMs: through_ms,
  positions: positions.map(({ index, term }, log) => ({
    index,
    term,
    clockMs: clocks?.[log] ?? 0,
    fingerprint: fingerprints?.[log] ?? 0,
  })),
})

/** Moves `end` past the block. Throws Malformed. */
export function advance(end: FileEnd, { throughMs, excerpts }: Block): void {
  for (const excerpt of excerpts) end.positions[excerpt.log] = positionAfter(excerpt)
  end.throughMs = throughMs
}

/** Turns Malformed into CORRUPT. */
export const errorIn = (storage: Storage, { name }: ListedFile, error: unknown) =>
  error instanceof Malformed ? storage.corrupt(name, error.message) : error

/** Yields the blocks of a file, and returns its valid length. Throws as `Storage.read` does. */
export async function* readBlocks(
  storage: Storage,
  file: ArchiveFile,
  chunks: AsyncIterable<Buffer> = storage.read(file.name),
): AsyncGenerator<Block, number> {
  const { name, header, length, sequence, last } = file
  let [bytes, isComplete] = [0, length !== 'whole']
  try {
    for await (const { body, end } of readItems(chunks, storage.pathOf(name), length)) {
      if (bytes > 0) {
        const isEnd = last > sequence && body.length === 0
        isComplete = last === sequence || isEnd
        if (!isEnd) yield decodeBlock(body, header.positions.length)
      }
      bytes = end
    }
  } catch (error) {
    throw errorIn(storage, file, error)
  }
  if (!isComplete) throw storage.corrupt(name, 'it is truncated')
  return bytes
}

/** Yields the chunks of an image's parts, in order. Throws CORRUPT, at the latest after the last chunk of a damaged part. */
export async function* readImage(
  storage: Storage,
  name: string,
  { parts }: Image,
): AsyncGenerator<{ readonly part: string; readonly position: number; readonly bytes: Bytes }> {
  const where = storage.pathOf(name)
  const items = readItems(storage.read(name), where, 'whole')
  for (const part of parts) {
    let [position, crc] = [0, 0]
    while (position < part.bytes) {
      const { done, value } = await items.next()
      if (done === true) throw corruptFile(where, 'it is truncated')
      yield { part: part.name, position, bytes: value.body }
      position += value.body.length
      crc = crc32(value.body, crc)
    }
    if (position !== part.bytes || crc !== part.crc)
      throw corruptFile(where, `the part ${part.name} does not match its entry`)
  }
}
