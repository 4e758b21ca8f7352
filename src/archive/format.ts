/**
 * The files of an archive, as docs/reference/backup-format.md describes them. Each is a sequence of items (items.ts).
 *
 * ```
 *  000000012.open       the file that is being written: a header in JSON, then blocks
 *  000000011.entries    the same, once the next file exists; it never changes again
 *  RUN-LOG-INDEX.image  the parts of the image that this entry needs, in chunks
 *  RUN-LOG-INDEX.image.ID.part   one writer's unfinished copy of that file
 *
 *  block = varint through · slices (shard/archive/slices.ts)
 * ```
 * A *run* is a sequence of files between which no entry is missing. A gap starts the next run.
 */
import { crc32 } from '@node-rs/crc32'
import { RoundhouseError } from '../errors.ts'
import type { Image } from '../keyspace/rows/image.ts'
import { ByteReader, Malformed } from '../lib/byte-reader.ts'
import { ByteWriter } from '../lib/byte-writer.ts'
import { type Bytes, fromUtf8 } from '../lib/bytes.ts'
import { fits, isCount } from '../lib/shape.ts'
import {
  bytesOfSlices,
  type LogPosition,
  readSlice,
  type Slice,
  writeSlice,
} from '../shard/archive/slices.ts'
import { corruptFile, type ReadableStorage, readItems } from './items.ts'
import type { ArchiveStorage } from './ports.ts'

export const archiveFormat = 1
const headerReadBytes = 4_096

export interface Header {
  readonly format: number
  readonly cluster_id: string
  /** The name under which the cluster knows the archive. */
  readonly archive_id: string
  readonly run: string
  readonly sequence: number
  /** The valid length of the previous file. Its writer may have been interrupted beyond it. */
  readonly previous_bytes: number
  /** As in the last block before this file, or 0 at the start of a run. */
  readonly through_ms: number
  /** By log, the entry after which the file starts. */
  readonly positions: readonly LogPosition[]
}

export interface Block {
  /** Every write that was acknowledged by this time is in this block or before it, or before the run. */
  readonly throughMs: number
  readonly slices: readonly Slice[]
}

export interface ArchiveFile {
  readonly name: string
  readonly header: Header
  /** Its valid length, if the next file records it. */
  readonly bytes: number | null
}

export const fileName = (sequence: number, isOpen: boolean) =>
  `${String(sequence).padStart(9, '0')}.${isOpen ? 'open' : 'entries'}`

export const imageName = (run: string, log: number, index: number) => `${run}-${log}-${index}.image`

export const draftName = (image: string, id: string) => `${image}.${id}.part`
export const isDraftOf = (image: string, name: string) => name.startsWith(`${image}.`)

/** Also accepts the name of an unfinished copy. */
export function parseImageName(name: string): { run: string; log: number; index: number } | null {
  const [, run, log, index] = /^([0-9a-f]+)-(\d+)-(\d+)\.image(?:\.\w+\.part)?$/.exec(name) ?? []
  return run === undefined ? null : { run, log: Number(log), index: Number(index) }
}

export interface ListedFile {
  readonly name: string
  readonly sequence: number
  readonly isOpen: boolean
}

/** The files of entries, oldest first. A copy of the directory can have an earlier, open version beside a complete file. */
export function filesAmong(names: readonly string[]): ListedFile[] {
  const files = names.toSorted().flatMap(name => {
    const [, digits, suffix] = /^(\d{9})\.(entries|open)$/.exec(name) ?? []
    return digits === undefined ? [] : [{ name, sequence: Number(digits), isOpen: suffix === 'open' }]
  })
  return files.filter(({ sequence }, i) => files[i - 1]?.sequence !== sequence)
}

/** A running writer can complete an open file at any time after it was listed. */
function acrossRename(storage: ReadableStorage): ReadableStorage {
  const completed = (name: string) => name.replace(/\.open$/, '.entries')
  return {
    path: storage.path,
    size: async name => (await storage.size(name)) ?? (await storage.size(completed(name))),
    read: (name, position, length) =>
      storage.read(name, position, length).catch((error: NodeJS.ErrnoException) => {
        if (error.code === 'ENOENT') return storage.read(completed(name), position, length)
        throw error
      }),
  }
}

export const encodeHeader = (header: Header) => fromUtf8(JSON.stringify(header))

const isName = (value: unknown) => typeof value === 'string' && /^[\w-]{1,64}$/.test(value)
const isPosition = fits<LogPosition>({ index: isCount, term: isCount })
const isHeader = fits<Header>({
  format: isCount,
  cluster_id: isName,
  archive_id: isName,
  run: isName,
  sequence: isCount,
  previous_bytes: isCount,
  through_ms: isCount,
  positions: value => Array.isArray(value) && value.length > 1 && value.every(isPosition),
})

/** Returns null for an open file whose creation was interrupted. Throws CORRUPT, and BACKUP for a later format. */
export async function readHeader(
  storage: ArchiveStorage,
  { name, sequence, isOpen }: ListedFile,
  clusterId: string,
): Promise<Header | null> {
  const corrupt = (what: string) => corruptFile(storage, name, what)
  for await (const { body } of readItems(acrossRename(storage), name, null, headerReadBytes)) {
    const header = parseJson(body) as Header | null
    if (isCount(header?.format) && header!.format > archiveFormat)
      throw new RoundhouseError('BACKUP', {
        directory: storage.path,
        why: `${name} has format ${header!.format}, but this release reads only format ${archiveFormat}; use a newer release`,
      })
    if (header === null || !isHeader(header)) throw corrupt('its header is invalid')
    if (header.cluster_id !== clusterId) throw corrupt(`it belongs to another cluster, ${header.cluster_id}`)
    if (header.sequence !== sequence) throw corrupt(`it is a copy of file ${header.sequence}`)
    return header
  }
  if (isOpen) return null
  throw corrupt('its header is truncated')
}

function parseJson(bytes: Buffer): unknown {
  try {
    return JSON.parse(bytes.toString())
  } catch {
    return null
  }
}

export function encodeBlock({ throughMs, slices }: Block): Bytes {
  const writer = new ByteWriter(8 + bytesOfSlices(slices))
  writer.varint(throughMs)
  for (const slice of slices) writeSlice(writer, slice)
  return writer.finish()
}

/** Throws Malformed. */
export function decodeBlock(bytes: Bytes, logCount: number): Block {
  const reader = new ByteReader(bytes)
  const throughMs = reader.varint()
  const slices: Slice[] = []
  while (!reader.isAtEnd) slices.push(readSlice(reader))
  if (slices.some(({ log }) => log >= logCount)) throw new Malformed('a slice of an unknown log')
  return { throughMs, slices }
}

/** Where a file ends, as far as it has been read. */
export interface FileEnd {
  bytes: number
  throughMs: number
  readonly positions: LogPosition[]
}

export const startOf = ({ through_ms, positions }: Header): FileEnd => ({
  bytes: 0,
  throughMs: through_ms,
  positions: [...positions],
})

/** Yields the blocks of a file, and moves `end` past each once the consumer has accepted it. Throws CORRUPT. */
export async function* readBlocks(
  storage: ArchiveStorage,
  { name, header, bytes }: ArchiveFile,
  end = startOf(header),
): AsyncGenerator<Block> {
  for await (const item of readItems(acrossRename(storage), name, bytes)) {
    if (end.bytes > 0) {
      const block = blockIn(storage, name, item.body, header)
      yield block
      end.throughMs = block.throughMs
      for (const { log, last } of block.slices) end.positions[log] = last
    }
    end.bytes = item.end
  }
}

function blockIn(storage: ArchiveStorage, name: string, body: Bytes, { positions }: Header): Block {
  try {
    return decodeBlock(body, positions.length)
  } catch (error) {
    throw error instanceof Malformed ? corruptFile(storage, name, error.message) : error
  }
}

/** Yields the chunks of an image's parts, in order. Throws CORRUPT, at the latest after the last chunk of a damaged part. */
export async function* readImage(
  storage: ArchiveStorage,
  name: string,
  { parts }: Image,
): AsyncGenerator<{ readonly part: string; readonly position: number; readonly bytes: Bytes }> {
  const items = readItems(storage, name, null)
  for (const part of parts) {
    let [position, crc] = [0, 0]
    while (position < part.bytes) {
      const { done, value } = await items.next()
      if (done === true) throw corruptFile(storage, name, 'it is truncated')
      yield { part: part.name, position, bytes: value.body }
      position += value.body.length
      crc = crc32(value.body, crc)
    }
    if (position !== part.bytes || crc !== part.crc)
      throw corruptFile(storage, name, `the part ${part.name} does not match its entry`)
  }
}
