/**
 * Reads the journal at startup to find its segments, the end of the last frame, and any corruption.
 *
 * Only one write is in flight at a time, so every frame before the last one *started* was synced. If the last frame is
 * invalid, it is a torn write and is discarded. Any other invalid frame is corruption, which is reported and never
 * discarded. A seal follows the last data frame in a later page (`journal-seals.ts`), so that it is no longer the last.
 */
import type { File } from '../log/ports.ts'
import {
  align,
  type DirectoryRow,
  decodeHeader,
  decodeRecords,
  type FrameHeader,
  frameAlignment,
  isTrace,
  openingFlag,
  pageBytes,
  sealFlag,
} from './frame.ts'
import type { ReplicaLog, ReplicaLogs } from './journal-log.ts'

/** A part of the journal that was synced but is now unreadable. */
export interface Damage {
  readonly path: string
  readonly segment: number
  readonly position: number
  /** Null if no directory identifies the owner, in which case any replica may be affected. */
  readonly replica: number | null
  /** The lost indexes [from, to). Null if the record had no entries or they are unknown. */
  readonly range: { readonly from: number; readonly to: number } | null
  readonly what: 'segment' | 'frame' | 'directory' | 'record' | 'entry'
}

/** A file and the segment that it currently holds. Files are reused. */
interface SegmentFile {
  readonly file: File
  readonly journalId: number
  readonly incarnation: number
  readonly number: number
}

interface ScannedFrame {
  readonly header: FrameHeader
  /** null when the directory is damaged or the frame reaches past the end of the file. */
  readonly rows: readonly DirectoryRow[] | null
  readonly isValid: boolean
  /** The start of an unreadable region before this frame, or null if there is none. */
  readonly gapFrom: number | null
}

interface Scan {
  readonly frames: ScannedFrame[]
  /** Where the next frame goes. */
  readonly end: number
  /** The start of a final unreadable region that is followed by a partial header, or null. */
  readonly gapFrom: number | null
  /** Whether there is a header with a bad checksum at `end`, which shows that a write started there. */
  readonly isTorn: boolean
}

export interface Recovered {
  readonly journalId: number
  readonly damage: Damage[]
  /** Oldest first. */
  readonly segments: { number: number; incarnation: number; file: File; end: number }[]
  readonly freeFiles: File[]
  /** The location of a discarded torn frame. */
  readonly torn: { file: File; position: number } | null
  /** The last accepted frame, which is the only one that may not have been synced. */
  readonly last: { file: File; position: number; length: number } | null
  readonly nextSequence: number
  readonly previousCrc: number
  /** True if the last frame is a seal and no write started after it. */
  readonly isSealed: boolean
}

/** Fills `logs`, or returns null if `files` hold no journal. Yields between segments, as replay can take seconds. */
export function* recoverJournal(
  files: readonly File[],
  logs: ReplicaLogs,
): Generator<undefined, Recovered | null> {
  const sources = files.map(identifySegment).filter(source => source !== null)
  sources.sort((a, b) => a.number - b.number)
  const journalId = sources.at(-1)?.journalId
  const ours = sources.filter(source => source.journalId === journalId)
  let torn: Recovered['torn'] = null
  let last = ours.pop()
  if (last === undefined || journalId === undefined) return null
  let lastScan = scan(last)
  // Only the last frame started can be torn.
  const lastFrame = lastScan.frames.at(-1)!
  if (!lastFrame.isValid && lastScan.gapFrom === null && !lastScan.isTorn) {
    torn = { file: last.file, position: lastFrame.header.position }
    lastScan.frames.pop()
    if (lastScan.frames.length > 0) {
      const gapFrom = lastFrame.gapFrom
      lastScan = { frames: lastScan.frames, end: lastFrame.header.position, gapFrom, isTorn: true }
    } else if (lastFrame.gapFrom === null) {
      // The torn frame opened a new segment, so the previous segment is the last one again.
      last = ours.pop()
      if (last === undefined) return null
      lastScan = scan(last)
    } else {
      // The opening frame is corrupt and a torn one follows. There is nothing to replay, but writing can resume here.
      lastScan = { frames: [], end: lastFrame.header.position, gapFrom: 0, isTorn: true }
    }
  }
  const replay = new Replay(logs)
  const oldest = lastScan.frames.reduce((sum, frame) => Math.max(sum, frame.header.oldestSegment), 0)
  const segments: Recovered['segments'] = []
  replay.expect(Math.max(1, oldest))
  for (const source of ours) {
    if (source.number < oldest) continue
    const { frames, end, gapFrom } = scan(source)
    replay.segment(source, frames)
    if (gapFrom !== null) replay.unreadable(source, gapFrom, 'frame')
    segments.push({ number: source.number, incarnation: source.incarnation, file: source.file, end })
    yield
  }
  replay.segment(last, lastScan.frames)
  if (lastScan.gapFrom !== null) replay.unreadable(last, lastScan.gapFrom, 'frame')
  const { number, incarnation, file } = last
  segments.push({ number, incarnation, file, end: lastScan.end })
  const used = new Set(segments.map(segment => segment.file))
  // Skip a sequence number after an unreadable region, so that the next start also detects the loss.
  const skipped = lastScan.gapFrom === null ? 0 : 1
  const previous = lastScan.frames.at(-1)
  return {
    journalId,
    damage: replay.damage,
    segments,
    freeFiles: files.filter(other => !used.has(other)),
    torn,
    last: previous?.isValid
      ? { file, position: previous.header.position, length: previous.header.length }
      : null,
    nextSequence: torn !== null && skipped === 1 ? lastFrame.header.sequence : replay.sequence + 1 + skipped,
    previousCrc: skipped === 1 ? 0 : replay.previousCrc,
    isSealed:
      torn === null &&
      !lastScan.isTorn &&
      previous?.isValid === true &&
      (previous.header.flags & sealFlag) !== 0 &&
      // Releases before 0.10 also wrote seals within a page.
      previous.header.position % pageBytes === 0,
  }
}

/**
 * Identifies the newest segment in `file`. Files are reused from the start, but a first page whose write was lost still
 * names the previous segment, so the search continues to the first header in another page. If the start is torn or
 * corrupt, the highest segment number anywhere in the file decides.
 */
function identifySegment(file: File): SegmentFile | null {
  const size = file.size()
  let bytes = file.read(0, Math.min(size, 2 * pageBytes))
  const first = decodeHeader(bytes, 0)
  let newest = first
  for (let position = frameAlignment; position < size; position += frameAlignment) {
    if (position === bytes.length) bytes = file.read(0, first === null ? size : Math.min(size, 4 * position))
    const header = decodeHeader(bytes, position)
    if (header === null || (first !== null && header.journalId !== first.journalId)) continue
    if (header.segment > (newest?.segment ?? 0)) newest = header
    if (first !== null && position >= pageBytes) break
  }
  if (newest === null) return null
  return { file, journalId: newest.journalId, incarnation: newest.incarnation, number: newest.segment }
}

/** Follows the chain of frames in `source`. Where the chain breaks, searches sector by sector. */
function scan(source: SegmentFile): Scan {
  const bytes = source.file.read(0, source.file.size())
  const frames: ScannedFrame[] = []
  let sequence = 0
  const headerAt = (position: number): FrameHeader | null => {
    const header = decodeHeader(bytes, position)
    const isOurs =
      header !== null &&
      header.journalId === source.journalId &&
      header.incarnation === source.incarnation &&
      header.sequence > sequence
    return isOurs ? header : null
  }
  const isStarted = (position: number) =>
    decodeHeader(bytes, position) === null && isTrace(bytes, position, source.journalId, source.incarnation)
  let position = 0
  let gapFrom: number | null = null
  for (;;) {
    const header = headerAt(position)
    if (header !== null) {
      const rows = position + header.length <= bytes.length ? decodeRecords(bytes, header) : null
      frames.push({ header, rows, isValid: rows?.every(isIntact) ?? false, gapFrom })
      gapFrom = null
      sequence = header.sequence
      position += align(header.length)
      continue
    }
    let next = position + frameAlignment
    while (next < bytes.length && headerAt(next) === null && !isStarted(next)) next += frameAlignment
    if (next >= bytes.length) return { frames, end: position, gapFrom, isTorn: isStarted(position) }
    gapFrom ??= position
    position = next
  }
}

function isIntact(row: DirectoryRow): boolean {
  const { record } = row
  if (record === null) return false
  return record.kind === 'append' || record.kind === 'copy'
    ? record.entries.every(entry => entry.isIntact)
    : true
}

class Replay {
  readonly logs: ReplicaLogs
  readonly damage: Damage[] = []
  /** The sequence number of the last frame, or 0 before the first. */
  sequence = 0
  previousCrc = 0
  frames = 0
  private lastNumber = 0

  constructor(logs: ReplicaLogs) {
    this.logs = logs
  }

  /** Sets the number of the first segment that must exist. */
  expect(number: number): void {
    this.lastNumber = number - 1
  }

  segment(source: SegmentFile, frames: readonly ScannedFrame[]): void {
    let isKnown = source.number !== this.lastNumber + 1
    if (isKnown) this.unreadable(source, 0, 'segment')
    this.lastNumber = source.number
    for (const frame of frames) {
      const { header } = frame
      const isNext = header.sequence === this.sequence + 1
      if (frame.gapFrom !== null) {
        this.unreadable(source, frame.gapFrom, 'frame')
      } else if (isKnown) {
        // The missing frames were in the missing segment, which is already reported.
      } else if (this.sequence > 0 && (!isNext || header.previousCrc !== this.previousCrc)) {
        this.unreadable(source, header.position, 'frame')
      } else if (this.frames === 0 && (header.flags & openingFlag) === 0) {
        this.unreadable(source, 0, 'segment')
      }
      isKnown = false
      this.sequence = header.sequence
      this.previousCrc = header.crc
      this.frames++
      if (frame.rows === null) this.unreadable(source, header.position, 'directory')
      else this.frame(source, header, frame.rows)
    }
  }

  /** Reports synced data at `position` that is lost and may have belonged to any replica. */
  unreadable({ file, number }: SegmentFile, position: number, what: Damage['what']): void {
    this.damage.push({ path: file.path, segment: number, position, replica: null, range: null, what })
    for (const log of this.logs.values()) log.doubtAll()
  }

  private frame(source: SegmentFile, header: FrameHeader, rows: readonly DirectoryRow[]): void {
    if ((header.flags & openingFlag) !== 0) {
      // An opening frame lists every replica, so an unlisted one was removed.
      const named = new Set(rows.map(row => row.replica))
      for (const replica of [...this.logs.keys()]) if (!named.has(replica)) this.drop(replica)
    }
    for (const row of rows) {
      if (row.kind === 'tombstone') {
        this.drop(row.replica)
        continue
      }
      this.note(source, row)
      const isNew = !this.logs.has(row.replica)
      const log = this.logs.of(row.replica)
      // A replica starts with an append or a full record. This one's was lost, and its vote with it.
      if (isNew && (row.kind === 'bounds' || row.kind === 'copy')) log.doubtAll()
      this.apply(log, row, header.segment, isNew)
    }
  }

  private apply(log: ReplicaLog, row: DirectoryRow, segment: number, isNew: boolean): void {
    const { record } = row
    if (record === null) {
      if (row.kind === 'append') log.replayLostAppend(row)
      // Only a new replica needs its full record. A lost copy or bounds record leaves holes if it matters.
      if (row.kind === 'full' && isNew) log.doubtAll()
      return
    }
    switch (record.kind) {
      case 'append':
        log.replayAppend(record, segment)
        break
      case 'copy':
        log.replayCopy(record, segment)
        break
      case 'full':
        log.replayFull(record, isNew)
        break
      case 'bounds':
        log.replayBounds(record.index, record.term)
        break
      case 'tombstone':
        break
    }
  }

  /** Reports the damaged parts of `row`. */
  private note({ file, number }: SegmentFile, row: DirectoryRow): void {
    const about = { path: file.path, segment: number, replica: row.replica }
    if (row.record === null) {
      const range = row.count === 0 ? null : { from: row.first, to: row.first + row.count }
      this.damage.push({ ...about, position: row.position, range, what: 'record' })
      return
    }
    if (row.record.kind !== 'append' && row.record.kind !== 'copy') return
    for (const [i, entry] of row.record.entries.entries()) {
      if (entry.isIntact) continue
      const range = { from: row.first + i, to: row.first + i + 1 }
      this.damage.push({ ...about, position: entry.position, range, what: 'entry' })
    }
  }

  private drop(replica: number): void {
    this.logs.get(replica)?.clear()
    this.logs.delete(replica)
  }
}
