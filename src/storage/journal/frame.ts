/**
 * The format of a journal frame, which holds one batch and takes one write and one fdatasync. Numbers are
 * little-endian, and integers over 32 bits are float64. A frame starts on a 512-byte boundary and is zero-padded to the
 * next, or to the end of its page (`journal-seals.ts`).
 *
 *     header    0 magic u32 | 4 version u16 | 6 flags u16 | 8 journalId f64 | 16 incarnation f64 | 24 segment f64
 *     72 bytes  32 sequence f64 | 40 oldestSegment f64 | 48 position u32 | 52 length u32 | 56 rows u32
 *               60 previousCrc u32 | 64 directoryCrc u32 | 68 crc of 0..68 u32
 *     directory 0 replica f64 | 8 first f64 | 16 count u32 | 20 headPosition u32 | 24 headLength u32 | 28 headCrc u32
 *     40 B/row  32 dataPosition u32 | 36 kind u8 | 37 flags u8 | 38 zero u16
 *     heads     append: term vote commit previousTerm resetIndex resetTerm f64 | configurationSequence length u32
 *                       | configuration | one table row per entry
 *               full:   term vote commit snapshotIndex snapshotTerm lastIndex lastTerm f64
 *                       | configurationSequence length u32 | configuration
 *               copy:   one table row per entry      bounds: term f64 (the index is the directory's `first`)
 *     table     0 term f64 | 8 length u32 | 12 crc u32 | 16 kind u32      20 bytes per entry
 *     data      the entries' bytes, record after record
 *
 * The checksums form a tree: the header covers the directory's checksum, the directory covers those of the heads, and
 * the heads cover those of the entries. The header's checksum thus represents the whole frame, and the next frame
 * stores it as `previousCrc`. Each byte is checksummed once. Checksums are seeded with the segment's incarnation, so
 * stale bytes in a recycled file fail the check.
 */
import { assert } from '../../base/lib/assert.ts'
import { type Bytes, viewOf } from '../../base/lib/bytes.ts'
import { crc32, crc32OfView } from '../../base/lib/crc.ts'
import { indexIn, shortList } from '../../base/lib/short-list.ts'
import type { Entry, HardState } from '../../core/raft/types.ts'

export const frameAlignment = 512
/** The unit in which file systems and disks lose data. */
export const pageBytes = 4096
export const frameHeaderBytes = 72
const directoryRowBytes = 40
const entryRowBytes = 20
const appendHeadBytes = 56
const fullHeadBytes = 64
const magic = 0x464a4852 // "RHJF"
const version = 1
/** Frame lengths and positions are stored as 32-bit numbers. */
export const frameBytesMax = 2 ** 31
/** Entries up to this size are copied into one buffer, because writev is slow with many small buffers. */
const copiedBytesMax = 4096

export const sealFlag = 1
/** Marks the first frame of a segment, which starts with a full record of every replica. */
export const openingFlag = 2

const recordKinds = ['append', 'copy', 'full', 'bounds', 'tombstone'] as const
export type RecordKind = (typeof recordKinds)[number]
/** Entry kinds by their on-disk number. Append only; never reorder. */
const entryKinds: readonly Entry['kind'][] = ['normal', 'confChange']
const hasReset = 1
const hasConfiguration = 2

export interface FrameLocation {
  readonly journalId: number
  readonly incarnation: number
  readonly segment: number
  readonly position: number
  readonly sequence: number
}

export interface FrameHeader extends FrameLocation {
  readonly flags: number
  /** As of this frame, segments before this one are no longer needed. */
  readonly oldestSegment: number
  /** Includes padding to the end of a page, so that every release finds the next frame at `align(length)`. */
  readonly length: number
  readonly rows: number
  readonly previousCrc: number
  readonly directoryCrc: number
  readonly crc: number
}

interface AppendRecord<E> {
  readonly kind: 'append'
  readonly replica: number
  readonly hardState: HardState
  /** The index of the first entry or, if there are no entries, of the next one. */
  readonly first: number
  /** The term of the entry before `first`, which lets recovery check continuity between frames. */
  readonly previousTerm: number
  readonly entries: readonly E[]
  /** The number of configurations that this replica has had, including this one. */
  readonly configurationSequence: number
  /** Null if unchanged. */
  readonly configuration: Bytes | null
  readonly reset: { readonly index: number; readonly term: number } | null
}

interface CopyRecord<E> {
  readonly kind: 'copy'
  readonly replica: number
  readonly first: number
  readonly entries: readonly E[]
}

export interface FullRecord {
  readonly kind: 'full'
  readonly replica: number
  readonly hardState: HardState
  readonly configurationSequence: number
  /** Null if the replica has none yet. */
  readonly configuration: Bytes | null
  readonly snapshotPoint: { readonly index: number; readonly term: number }
  readonly lastIndex: number
  readonly lastTerm: number
}

interface BoundsRecord {
  readonly kind: 'bounds'
  readonly replica: number
  readonly index: number
  readonly term: number
}

interface TombstoneRecord {
  readonly kind: 'tombstone'
  readonly replica: number
}

export type FrameRecord<E> = AppendRecord<E> | CopyRecord<E> | FullRecord | BoundsRecord | TombstoneRecord

/** The location and metadata of an entry in a segment. */
export interface StoredEntry {
  readonly term: number
  readonly kind: Entry['kind']
  readonly position: number
  readonly length: number
  readonly crc: number
  readonly isIntact: boolean
}

/** A record's directory row, which is available even if the record is damaged. */
export interface DirectoryRow {
  readonly kind: RecordKind
  readonly replica: number
  readonly first: number
  readonly count: number
  readonly position: number
  readonly hasReset: boolean
  readonly hasConfiguration: boolean
  /** Null if the record's checksum is wrong. */
  readonly record: FrameRecord<StoredEntry> | null
}

export interface EncodedFrame {
  readonly chunks: readonly Bytes[]
  /** With the padding. */
  readonly bytes: number
  readonly crc: number
  /** The segment position and the checksum of each entry, across all records in order. */
  readonly positions: readonly number[]
  readonly crcs: readonly number[]
}

export function align(bytes: number): number {
  return Math.ceil(bytes / frameAlignment) * frameAlignment
}

/** Returns the on-disk number of an entry kind. */
export function kindNumber(kind: Entry['kind']): number {
  const number = indexIn(entryKinds, kind)
  assert(number >= 0, () => `journal: entry kind ${kind}`)
  return number
}

export function kindOfNumber(number: number): Entry['kind'] {
  return entryKinds[number] ?? 'normal'
}

function headBytes(record: FrameRecord<Entry>): number {
  switch (record.kind) {
    case 'append':
      return appendHeadBytes + (record.configuration?.length ?? 0) + entryRowBytes * record.entries.length
    case 'full':
      return fullHeadBytes + (record.configuration?.length ?? 0)
    case 'copy':
      return entryRowBytes * record.entries.length
    case 'bounds':
      return 8
    case 'tombstone':
      return 0
  }
}

function entriesOf<E>(record: FrameRecord<E>): readonly E[] {
  return record.kind === 'append' || record.kind === 'copy' ? record.entries : []
}

/** The size of a frame of `records`, padding included. */
export function frameBytes(records: readonly FrameRecord<Entry>[]): number {
  let bytes = frameHeaderBytes
  for (const record of records) {
    bytes += directoryRowBytes + headBytes(record)
    for (const entry of entriesOf(record)) bytes += entry.data.length
  }
  return align(bytes)
}

/** Checksums an entry's data. Empty data is a special case, since zlib drops the seed for an unallocated buffer. */
export function entryChecksum(data: Bytes, incarnation: number, replica: number, index: number): number {
  const seed = entrySeed(incarnation, replica, index)
  return data.length === 0 ? seed : crc32(data, seed)
}

function entrySeed(incarnation: number, replica: number, index: number): number {
  return (low(incarnation) ^ low(index) ^ Math.imul(low(replica), 0x9e3779b1)) >>> 0
}

const low = (value: number) => value >>> 0
const metaSeed = (at: { incarnation: number; sequence: number }) =>
  (low(at.incarnation) ^ low(at.sequence)) >>> 0

/** Entry data over 4 KiB is not copied: the chunks refer to it. */
export function encodeFrame(
  at: FrameLocation & {
    readonly flags: number
    readonly oldestSegment: number
    readonly previousCrc: number
  },
  records: readonly FrameRecord<Entry>[],
  fillsPage = false,
): EncodedFrame {
  let metaLength = frameHeaderBytes
  let entryCount = 0
  let dataLength = 0
  let referencedLength = 0
  for (const record of records) {
    metaLength += directoryRowBytes + headBytes(record)
    for (const { data } of entriesOf(record)) {
      entryCount++
      dataLength += data.length
      if (data.length > copiedBytesMax) referencedLength += data.length
    }
  }
  const end = at.position + metaLength + dataLength
  const length = (fillsPage ? Math.ceil(end / pageBytes) * pageBytes : end) - at.position
  // From Node's pool: `Buffer.alloc` would allocate outside of the heap for each frame.
  const meta = Buffer.allocUnsafe(align(length) - referencedLength).fill(0)
  const seed = metaSeed(at)
  const view = new DataView(meta.buffer, meta.byteOffset, meta.length)
  const positions = new Array<number>(entryCount)
  const crcs = new Array<number>(entryCount)
  const data = new ChunkList(meta, metaLength)
  let row = frameHeaderBytes
  let head = frameHeaderBytes + records.length * directoryRowBytes
  let entryNumber = 0
  for (const record of records) {
    const headStart = head
    const dataStart = data.length
    head = writeHead(view, meta, head, record)
    const first = record.kind === 'append' || record.kind === 'copy' ? record.first : 0
    let index = first
    for (const entry of entriesOf(record)) {
      const crc = entryChecksum(entry.data, at.incarnation, record.replica, index)
      positions[entryNumber] = at.position + data.length
      crcs[entryNumber++] = crc
      view.setFloat64(head, entry.term, true)
      view.setUint32(head + 8, entry.data.length, true)
      view.setUint32(head + 12, crc, true)
      view.setUint32(head + 16, kindNumber(entry.kind), true)
      head += entryRowBytes
      index++
      data.add(entry.data)
    }
    view.setFloat64(row, record.replica, true)
    view.setFloat64(row + 8, record.kind === 'bounds' ? record.index : first, true)
    view.setUint32(row + 16, entriesOf(record).length, true)
    view.setUint32(row + 20, headStart, true)
    view.setUint32(row + 24, head - headStart, true)
    view.setUint32(row + 28, crc32OfView(view, headStart, head, seed), true)
    view.setUint32(row + 32, dataStart, true)
    view.setUint8(row + 36, indexIn(recordKinds, record.kind))
    view.setUint8(row + 37, flagsOf(record))
    row += directoryRowBytes
  }
  assert(at.position + length < frameBytesMax, () => `journal: a frame of ${length} bytes at ${at.position}`)
  view.setUint32(0, magic, true)
  view.setUint16(4, version, true)
  view.setUint16(6, at.flags, true)
  view.setFloat64(8, at.journalId, true)
  view.setFloat64(16, at.incarnation, true)
  view.setFloat64(24, at.segment, true)
  view.setFloat64(32, at.sequence, true)
  view.setFloat64(40, at.oldestSegment, true)
  view.setUint32(48, at.position, true)
  view.setUint32(52, length, true)
  view.setUint32(56, records.length, true)
  view.setUint32(60, at.previousCrc, true)
  view.setUint32(64, crc32OfView(view, frameHeaderBytes, row, seed), true)
  const crc = crc32OfView(view, 0, 68)
  view.setUint32(68, crc, true)
  return { chunks: data.finish(), bytes: align(length), crc, positions, crcs }
}

function flagsOf(record: FrameRecord<Entry>): number {
  if (record.kind === 'append') {
    return (record.reset === null ? 0 : hasReset) | (record.configuration === null ? 0 : hasConfiguration)
  }
  return record.kind === 'full' && record.configuration !== null ? hasConfiguration : 0
}

/** Writes a head except for its entry table, and returns the table's position. */
function writeHead(view: DataView, meta: Buffer, at: number, record: FrameRecord<Entry>): number {
  switch (record.kind) {
    case 'append':
    case 'full': {
      const { hardState, configuration } = record
      const { term, vote, commit } = hardState
      view.setFloat64(at, term, true)
      view.setFloat64(at + 8, vote, true)
      view.setFloat64(at + 16, commit, true)
      if (record.kind === 'append') {
        view.setFloat64(at + 24, record.previousTerm, true)
        view.setFloat64(at + 32, record.reset?.index ?? 0, true)
        view.setFloat64(at + 40, record.reset?.term ?? 0, true)
        at += 48
      } else {
        view.setFloat64(at + 24, record.snapshotPoint.index, true)
        view.setFloat64(at + 32, record.snapshotPoint.term, true)
        view.setFloat64(at + 40, record.lastIndex, true)
        view.setFloat64(at + 48, record.lastTerm, true)
        at += 56
      }
      view.setUint32(at, record.configurationSequence, true)
      view.setUint32(at + 4, configuration?.length ?? 0, true)
      if (configuration !== null) meta.set(configuration, at + 8)
      return at + 8 + (configuration?.length ?? 0)
    }
    case 'bounds':
      view.setFloat64(at, record.term, true)
      return at + 8
    case 'copy':
    case 'tombstone':
      return at
  }
}

/** Collects a frame's data: small entries are copied into its zeroed buffer, and large ones are kept by reference. */
class ChunkList {
  /** The length of the frame so far. */
  length: number
  private readonly buffer: Buffer
  private readonly chunks: Bytes[] = shortList()
  /** The range [from, to) of the buffer is filled and not yet in `chunks`. */
  private from = 0
  private to: number

  constructor(buffer: Buffer, filled: number) {
    this.buffer = buffer
    this.length = this.to = filled
  }

  add(bytes: Bytes): void {
    this.length += bytes.length
    if (bytes.length <= copiedBytesMax) {
      this.buffer.set(bytes, this.to)
      this.to += bytes.length
      return
    }
    if (this.from < this.to) this.chunks.push(this.buffer.subarray(this.from, this.to))
    this.from = this.to
    this.chunks.push(bytes)
  }

  /** The rest of the buffer includes the padding. */
  finish(): readonly Bytes[] {
    const { buffer, chunks, from } = this
    if (from < buffer.length) chunks.push(from === 0 ? buffer : buffer.subarray(from))
    return chunks
  }
}

/** Decodes the header at `position` of a segment. Returns null unless it is valid and records that position. */
export function decodeHeader(bytes: Bytes, position: number): FrameHeader | null {
  if (position + frameHeaderBytes > bytes.length) return null
  const view = viewOf(bytes)
  if (view.getUint32(position, true) !== magic || view.getUint16(position + 4, true) !== version) return null
  if (view.getUint32(position + 48, true) !== position) return null
  const crc = view.getUint32(position + 68, true)
  if (crc !== crc32(bytes.subarray(position, position + 68))) return null
  return {
    flags: view.getUint16(position + 6, true),
    journalId: view.getFloat64(position + 8, true),
    incarnation: view.getFloat64(position + 16, true),
    segment: view.getFloat64(position + 24, true),
    sequence: view.getFloat64(position + 32, true),
    oldestSegment: view.getFloat64(position + 40, true),
    position,
    length: view.getUint32(position + 52, true),
    rows: view.getUint32(position + 56, true),
    previousCrc: view.getUint32(position + 60, true),
    directoryCrc: view.getUint32(position + 64, true),
    crc,
  }
}

/**
 * Whether a header of this incarnation was at least partially written at `position`. Only one write is in flight at a
 * time, so this proves that all earlier frames were synced.
 */
export function isTrace(bytes: Bytes, position: number, journalId: number, incarnation: number): boolean {
  if (position + frameHeaderBytes > bytes.length) return false
  const view = viewOf(bytes)
  return (
    view.getUint32(position, true) === magic &&
    view.getFloat64(position + 8, true) === journalId &&
    view.getFloat64(position + 16, true) === incarnation &&
    view.getUint32(position + 48, true) === position
  )
}

/** Decodes a frame's records, or returns null if its directory is damaged. `bytes` is the whole segment. */
export function decodeRecords(bytes: Bytes, header: FrameHeader): DirectoryRow[] | null {
  const start = header.position + frameHeaderBytes
  const end = start + header.rows * directoryRowBytes
  if (end > bytes.length || end > header.position + header.length) return null
  const seed = metaSeed(header)
  if (crc32(bytes.subarray(start, end), seed) !== header.directoryCrc) return null
  const view = viewOf(bytes)
  const rows: DirectoryRow[] = []
  for (let row = start; row < end; row += directoryRowBytes) {
    const kind = recordKinds[view.getUint8(row + 36)]
    if (kind === undefined) return null
    const flags = view.getUint8(row + 37)
    const about = {
      kind,
      replica: view.getFloat64(row, true),
      first: view.getFloat64(row + 8, true),
      count: view.getUint32(row + 16, true),
      position: header.position + view.getUint32(row + 20, true),
      hasReset: (flags & hasReset) !== 0,
      hasConfiguration: (flags & hasConfiguration) !== 0,
    }
    const head = bytes.subarray(about.position, about.position + view.getUint32(row + 24, true))
    const isIntact = crc32(head, seed) === view.getUint32(row + 28, true)
    const data = header.position + view.getUint32(row + 32, true)
    rows.push({
      ...about,
      record: isIntact ? decodeRecord(bytes, head, about, data, header.incarnation) : null,
    })
  }
  return rows
}

function decodeRecord(
  bytes: Bytes,
  head: Bytes,
  about: Omit<DirectoryRow, 'record'>,
  data: number,
  incarnation: number,
): FrameRecord<StoredEntry> {
  const view = viewOf(head)
  const { replica, first } = about
  const number = (slot: number) => view.getFloat64(slot * 8, true)
  const tableFrom = (at: number): StoredEntry[] => {
    const entries: StoredEntry[] = []
    let position = data
    for (let i = 0; i < about.count; i++, at += entryRowBytes) {
      const length = view.getUint32(at + 8, true)
      const crc = view.getUint32(at + 12, true)
      const entryData = bytes.subarray(position, position + length)
      const isIntact = entryChecksum(entryData, incarnation, replica, first + i) === crc
      const kind = kindOfNumber(view.getUint32(at + 16, true))
      entries.push({ term: view.getFloat64(at, true), kind, position, length, crc, isIntact })
      position += length
    }
    return entries
  }
  // Copy it, because the underlying buffer is a whole segment.
  const configurationAt = (at: number) => new Uint8Array(head.subarray(at, at + view.getUint32(at - 4, true)))
  const hardState = () => ({ term: number(0), vote: number(1), commit: number(2) })
  switch (about.kind) {
    case 'append': {
      const configuration = configurationAt(appendHeadBytes)
      return {
        kind: 'append',
        replica,
        hardState: hardState(),
        first,
        previousTerm: number(3),
        entries: tableFrom(appendHeadBytes + configuration.length),
        configurationSequence: view.getUint32(appendHeadBytes - 8, true),
        configuration: about.hasConfiguration ? configuration : null,
        reset: about.hasReset ? { index: number(4), term: number(5) } : null,
      }
    }
    case 'full':
      return {
        kind: 'full',
        replica,
        hardState: hardState(),
        configurationSequence: view.getUint32(fullHeadBytes - 8, true),
        configuration: about.hasConfiguration ? configurationAt(fullHeadBytes) : null,
        snapshotPoint: { index: number(3), term: number(4) },
        lastIndex: number(5),
        lastTerm: number(6),
      }
    case 'copy':
      return { kind: 'copy', replica, first, entries: tableFrom(0) }
    case 'bounds':
      return { kind: 'bounds', replica, index: first, term: number(0) }
    case 'tombstone':
      return { kind: 'tombstone', replica }
  }
}
