import { RoundhouseError } from '../../errors.ts'
import { type Bytes, fromLatin1, toLatin1, toUtf8 } from '../../lib/bytes.ts'
import { crc32 } from '../../lib/crc.ts'
import { type Packed, PackedWalk, pack } from '../../lib/packed.ts'
import type { Keys } from '../keys.ts'
import { limits } from '../limits.ts'
import {
  emptyRow,
  endOf,
  numberKey,
  prefixes,
  readNumber,
  readNumberKey,
  readUint32,
  systemRows,
  writeNumber,
  writeUint32,
} from '../rows/rows.ts'
import { type CompactedPart, CompactedRows, lastOfKeys } from './compacted.ts'
import { keepRecord, recordStamp } from './record.ts'

/**
 * Partitions of streams: a row each, and a log of records beside the rows (row-store.ts). The row is the truth of where
 * the log starts and ends, on every replica alike.
 *
 * ```
 *  'p' stream id(8) partition(8)  →  form(1) start(7) end(8) timestamp ms(8) chain(4) birth(8) [compacted] routing key
 *                                    compacted, where form is 1: generation(12) to(8) records(8) bytes(8)
 *  'c' streams                    →  next(8), and below it each id that is not gone(8), rising
 * ```
 *
 * Offsets are dense from 0 and never given twice: `end` never goes back. Compaction takes superseded records out from between
 * others, and moves what is left into rows (compacted.ts): only there are gaps. Timestamps never go back either, so a log
 * finds a time by bisection. The *chain* is a checksum over the checksums of all records ever appended: replicas whose
 * records differ have different rows, which `verify` compares. Everything refers to the stream's id, which is never used
 * again, so a stream that is made anew under its old name starts empty. *Birth* is the Raft index of the partition's first
 * entry: it names the log.
 *
 * What is gone stays gone: an append that comes late for a stream that was dropped is refused, or its record would be
 * acknowledged and then dropped. The shard keeps which ids are gone, as the catalogue has it: ids are given out one
 * after another and never again, so all below *next* are gone but for those that the row lists. That is exact, and
 * bounded by the streams that there are (`streamsMax` in the catalogue), however many came and went.
 */
export interface PartitionId {
  readonly stream: number
  readonly partition: number
}

export interface Partition {
  readonly start: number
  /** The offset that the next record will get. */
  readonly end: number
  /** Of the last record, ms since 1970; 0 before the first. */
  readonly timestampMs: number
  readonly chain: number
  readonly birth: number
  /** null: it never was, or all that was is gone. */
  readonly compacted: CompactedPart | null
  /** Whose slot it lives in: what a command for it names as its key. */
  readonly key: Bytes
}

/** Before it records are in rows, from it on in the log. */
export function logStart({ start, compacted }: Pick<Partition, 'start' | 'compacted'>): number {
  return compacted === null ? start : compacted.to
}

/** All streams below `next` but for `alive`. */
export interface GoneStreams {
  readonly next: number
  /** Rising. */
  readonly alive: readonly number[]
}

export interface Records {
  readonly start: number
  readonly end: number
  /** Kept records (record.ts) from the offset that was asked for on. */
  readonly records: readonly Bytes[]
  /** Theirs; null: one after another from the one that was asked for on. */
  readonly offsets: readonly number[] | null
}

/** Those that were trimmed and not yet removed are in it. */
export function recordCount(partition: Partition): number {
  return partition.end - logStart(partition) + (partition.compacted?.records ?? 0)
}

/** What the next step of a compaction would do. */
export interface CompactionStep {
  /** Of the log these go, [from, to), but for `records`. */
  readonly from: number
  readonly to: number
  readonly offsets: readonly number[]
  readonly records: readonly Bytes[]
  /** Something is to be removed from what was compacted before. */
  readonly isSweepDue: boolean
}

/** One that is copied with its offset and time. */
export interface PlacedRecord {
  readonly offset: number
  readonly timestampMs: number
  readonly record: Bytes
}

const fixedBytes = 36
const compactedBytes = 36
/** Of one step of a compaction: what an entry takes. */
const stepLimits = { records: 1_000, bytes: 1024 * 1024 }
/**
 * An end must stay a safe integer: this leaves room for as many appends again. Refused here, where every replica does.
 */
const copyOffsetMax = 2 ** 52

export class Partitions {
  private readonly keys: Keys

  constructor(keys: Keys) {
    this.keys = keys
  }

  /** null: nothing was ever appended to it here. */
  find(id: PartitionId): Partition | null {
    const bytes = this.keys.rows.get(rowOf(id))
    return bytes === undefined ? null : decodePartition(bytes)
  }

  /** Appends all of `records` (record.ts) and answers the offset of the first. Throws NO_SUCH_STREAM. */
  append(id: PartitionId, key: Bytes, records: readonly Packed[]): number {
    const { term, logNowMs } = this.keys
    const found = this.find(id) ?? this.born(id, key)
    const stamp = recordStamp(logNowMs, term)
    this.keys.rows.records.append(partitionLog(id, found.birth), found.end, records, stamp)
    this.store(id, {
      ...found,
      end: records.reduce((end, { count }) => end + count, found.end),
      timestampMs: logNowMs,
      chain: chained(found.chain, records),
    })
    return found.end
  }

  /**
   * Appends records of another cluster's partition where they lie there, with the times that they have there, and
   * answers the partition's end. What is to lie elsewhere than at the end is refused, so a copy that is made again, or
   * by two at once, is made once. A partition that holds nothing begins where the copy does. Throws
   * OFFSET_OUT_OF_RANGE, NO_SUCH_STREAM.
   */
  copy(
    id: PartitionId,
    key: Bytes,
    at: number,
    timesMs: readonly number[],
    records: readonly Bytes[],
  ): number {
    checkCopiedOffset(at)
    const { term, logNowMs, revision, rows } = this.keys
    let found = this.find(id) ?? this.born(id, key)
    if (at !== found.end) {
      if (at < found.end || found.start !== found.end) throw outOfRange(id, at, found.start, found.end)
      // A log has no gap: another one begins at `at`.
      rows.records.drop(partitionLog(id, found.birth))
      found = { ...found, start: at, end: at, birth: revision }
    }
    let { timestampMs } = found
    const log = partitionLog(id, found.birth)
    const packed = records.map(record => pack([record]))
    for (let i = 0; i < records.length; i++) {
      // Times never go back, nor ahead of this shard's clock: a record that comes next here has that one.
      timestampMs = Math.max(timestampMs, Math.min(timesMs[i]!, logNowMs))
      rows.records.append(log, at + i, [packed[i]!], recordStamp(timestampMs, term))
    }
    const end = at + records.length
    this.store(id, { ...found, end, timestampMs, chain: chained(found.chain, packed) })
    return end
  }

  /**
   * Safe: the partition of a stream that is gone has no row (`drop` removes it in the entry that notes the id, and only
   * here one is made), so the reader of a row need not look. The note is a row too: a snapshot, a restart or another
   * leader brings it along, and it never gives an id back. A repeated append whose first try came before the drop never
   * gets here: its session has the answer.
   */
  private born(id: PartitionId, key: Bytes): Partition {
    if (isGone(this.gone(), id.stream))
      throw new RoundhouseError('NO_SUCH_STREAM', { stream: toUtf8(key).replace(/\/\d+$/, '') })
    return { ...empty, birth: this.keys.revision, key }
  }

  /** Records from `from` on, none at the end. Throws OFFSET_OUT_OF_RANGE, CORRUPT. */
  read(id: PartitionId, from: number, countMax: number, bytesMax: number): Records {
    const found = this.find(id) ?? empty
    const { start, end, compacted } = found
    if (from < start || from > end) throw outOfRange(id, from, start, end)
    if (from === end) return { start, end, records: [], offsets: null }
    if (compacted !== null && from < compacted.to) {
      const kept = new CompactedRows(this.keys.rows, compacted).read(from, countMax, bytesMax)
      if (kept.records.length > 0) return { start, end, ...kept }
    }
    const first = Math.max(from, logStart(found))
    const to = Math.min(end, first + countMax)
    const records = this.keys.rows.records.read(partitionLog(id, found.birth), first, to, bytesMax)
    return { start, end, records, offsets: first === from ? null : records.map((_, i) => first + i) }
  }

  /** The first offset whose record is of `timestampMs` or later; the end when there is none. Throws CORRUPT. */
  seek(id: PartitionId, timestampMs: number): number {
    const found = this.find(id) ?? empty
    const { start, end, timestampMs: lastMs, compacted } = found
    if (start === end || timestampMs > lastMs) return end
    const kept =
      compacted === null
        ? null
        : new CompactedRows(this.keys.rows, compacted).seek(timestampMs, start, compacted.to)
    return kept ?? this.seekInLog(id, found, timestampMs)
  }

  private seekInLog(id: PartitionId, found: Partition, timestampMs: number): number {
    // Behind what was compacted there may be no log yet.
    if (logStart(found) === found.end) return found.end
    return this.keys.rows.records.seek(partitionLog(id, found.birth), timestampMs)
  }

  /** Records before `start` are gone; a start that has passed already changes nothing. Throws OFFSET_OUT_OF_RANGE. */
  trim(id: PartitionId, start: number): number {
    const found = this.find(id) ?? empty
    if (start > found.end) throw outOfRange(id, start, found.start, found.end)
    if (start <= found.start) return found.start
    const { rows } = this.keys
    if (start > logStart(found)) rows.records.trim(partitionLog(id, found.birth), start)
    let { compacted } = found
    if (compacted !== null && start >= compacted.to) {
      this.dropCompacted(found)
      compacted = null
    } else if (compacted !== null) {
      const kept = new CompactedRows(rows, compacted)
      // What is left of them goes with the next steps of the compaction.
      kept.sweep(start, 0, found.end, limits.sweepRowsMax)
      compacted = kept.partTo(compacted.to)
    }
    this.store(id, { ...found, start, compacted })
    return start
  }

  private dropCompacted({ compacted }: Partition): void {
    if (compacted !== null) this.keys.rows.put(prefixes.garbage + compacted.generation, emptyRow)
  }

  // --- Compaction -----------------------------------------------------------------------------------------------------

  /**
   * Of the records before `beforeMs` that are in the log the first few, and which of them `compact` is to keep. Read by the
   * leader alone: a replica that could not read its log would go another way than the others.
   */
  nextStep(id: PartitionId, beforeMs: number, deletedBeforeMs: number): CompactionStep {
    const found = this.find(id) ?? empty
    const { start, end, timestampMs, birth, compacted } = found
    const from = logStart(found)
    const isSweepDue =
      compacted !== null && new CompactedRows(this.keys.rows, compacted).isDue(start, deletedBeforeMs, end)
    const until = beforeMs > timestampMs ? end : this.seekInLog(id, found, beforeMs)
    if (until <= from) return { from, to: from, offsets: [], records: [], isSweepDue }
    const to = Math.min(until, from + stepLimits.records)
    const read = this.keys.rows.records.read(partitionLog(id, birth), from, to, stepLimits.bytes)
    return { from, to: from + read.length, ...lastOfKeys(from, read), isSweepDue }
  }

  /**
   * The records [from, to) leave the log, and `kept` of them stay, as rows; superseded ones of before go. Where the log begins
   * elsewhere by now, another proposal was faster, and nothing changes. Answers where the log begins.
   */
  compact(
    id: PartitionId,
    { from, to, offsets, records }: Omit<CompactionStep, 'isSweepDue'>,
    deletedBeforeMs: number,
  ): number {
    const found = this.find(id)
    if (found === null) return 0
    if (from !== logStart(found) || to > found.end) return logStart(found)
    const kept = this.compactedOf(found)
    kept.sweep(found.start, deletedBeforeMs, found.end, limits.sweepRowsMax)
    for (const [i, offset] of offsets.entries()) kept.add(offset, records[i]!)
    if (to > from) this.keys.rows.records.trim(partitionLog(id, found.birth), to)
    this.store(id, { ...found, compacted: kept.partTo(to) })
    return to
  }

  private compactedOf({ compacted }: Partition): CompactedRows {
    return new CompactedRows(
      this.keys.rows,
      compacted ?? { generation: this.keys.birth(), records: 0, bytes: 0 },
    )
  }

  /**
   * As `copy`, of a partition that was compacted: `records` are all that there is from `at` to the last of them. They go where
   * gaps may be, so the log must be empty. Throws OFFSET_OUT_OF_RANGE, NO_SUCH_STREAM, NOT_COMPACTED.
   */
  place(id: PartitionId, key: Bytes, at: number, records: readonly PlacedRecord[]): number {
    const { term, logNowMs, revision, rows } = this.keys
    let found = this.find(id) ?? this.born(id, key)
    checkCopiedOffset(records.at(-1)!.offset)
    if (at !== found.end) {
      if (at < found.end || found.start !== found.end) throw outOfRange(id, at, found.start, found.end)
      found = { ...found, start: at, end: at }
    }
    if (logStart(found) !== found.end)
      throw new RoundhouseError('NOT_COMPACTED', { what: `partition ${id.partition}`, to: logStart(found) })
    const kept = this.compactedOf(found)
    let { timestampMs } = found
    for (const { offset, timestampMs: givenMs, record } of records) {
      timestampMs = Math.max(timestampMs, Math.min(givenMs, logNowMs))
      kept.add(offset, keepRecord(record, recordStamp(timestampMs, term)))
    }
    const end = records.at(-1)!.offset + 1
    // A log has no gap: another one begins at the new end.
    rows.records.drop(partitionLog(id, found.birth))
    const chain = chained(
      found.chain,
      records.map(({ record }) => pack([record])),
    )
    this.store(id, { ...found, end, timestampMs, chain, birth: revision, compacted: kept.partTo(end) })
    return end
  }

  // --- All of them ----------------------------------------------------------------------------------------------------

  /**
   * All streams below `next` are gone but for `alive`, as somebody has read in the catalogue, who may have looked before
   * others did: what is gone by either is gone. Their partitions here go with all records; answers how many went.
   */
  drop(next: number, alive: readonly number[]): number {
    const known = this.gone()
    const told = { next, alive }
    const [longer, shorter] = known.next > next ? [known, told] : [told, known]
    const both = longer.alive.filter(id => id < longer.next && !isGone(shorter, id)).sort((a, b) => a - b)
    const merged = { next: longer.next, alive: [...new Set(both)] }
    if (merged.next === known.next && merged.alive.length === known.alive.length) return 0
    this.keys.rows.put(systemRows.streams, encodeGone(merged))
    const dropped = [...this.all()].filter(({ stream }) => isGone(merged, stream))
    for (const each of dropped) {
      this.keys.rows.records.drop(partitionLog(each, each.birth))
      this.dropCompacted(each)
      this.keys.rows.delete(rowOf(each))
    }
    return dropped.length
  }

  isGone(stream: number): boolean {
    return isGone(this.gone(), stream)
  }

  /** Which streams this shard knows to be gone. */
  gone(): GoneStreams {
    const bytes = this.keys.rows.get(systemRows.streams)
    return bytes === undefined ? { next: 1, alive: [] } : decodeGone(bytes)
  }

  /** About what it takes on this node's disk. */
  bytesOf(id: PartitionId): number {
    const found = this.find(id)
    if (found === null) return 0
    return this.keys.rows.records.bytesOf(partitionLog(id, found.birth)) + (found.compacted?.bytes ?? 0)
  }

  /**
   * Where retention would cut on this node: whole files beyond `bytesMax`, and records before `expiredBeforeMs`. null:
   * not asked for.
   */
  cutFor(id: PartitionId, bytesMax: number | null, expiredBeforeMs: number | null): number {
    const found = this.find(id)
    if (found === null) return 0
    const byBytes = bytesMax === null ? found.start : this.cutForBytes(id, found, bytesMax)
    const byAge = expiredBeforeMs === null ? found.start : this.seek(id, expiredBeforeMs)
    return Math.max(found.start, byBytes, byAge)
  }

  private cutForBytes(id: PartitionId, found: Partition, bytesMax: number): number {
    const { rows } = this.keys
    const { start, birth, compacted } = found
    const inLog = rows.records.cutFor(partitionLog(id, birth), bytesMax)
    if (compacted === null || inLog > compacted.to) return inLog
    const excess = this.bytesOf(id) - bytesMax
    if (excess <= 0) return start
    return new CompactedRows(rows, compacted).startWithout(excess, start, compacted.to, limits.rowsVisitedMax)
  }

  /** All partitions of this shard, in the order of their ids. */
  *all(): Generator<PartitionId & Partition> {
    for (const [row, bytes] of this.keys.rows.range(prefixes.partition, endOf(prefixes.partition)))
      yield { ...partitionIdOf(row), ...decodePartition(bytes) }
  }

  private store(id: PartitionId, partition: Partition): void {
    const { start, end, timestampMs, chain, birth, compacted, key } = partition
    const keyAt = fixedBytes + (compacted === null ? 0 : compactedBytes)
    const bytes = new Uint8Array(keyAt + key.length)
    writeNumber(bytes, 0, start)
    writeNumber(bytes, 8, end)
    writeNumber(bytes, 16, timestampMs)
    writeUint32(bytes, 24, chain)
    writeNumber(bytes, 28, birth)
    if (compacted !== null) {
      // A safe integer leaves it 0.
      bytes[0] = 1
      bytes.set(fromLatin1(compacted.generation), fixedBytes)
      writeNumber(bytes, fixedBytes + 12, compacted.to)
      writeNumber(bytes, fixedBytes + 20, compacted.records)
      writeNumber(bytes, fixedBytes + 28, compacted.bytes)
    }
    bytes.set(key, keyAt)
    this.keys.rows.put(rowOf(id), bytes)
  }
}

function checkCopiedOffset(offset: number): void {
  if (offset > copyOffsetMax)
    throw new RoundhouseError('INVALID_ARGUMENT', {
      what: `offset ${offset} of a copy`,
      accepted: `at most ${copyOffsetMax}`,
    })
}

const empty: Partition = {
  ...{ start: 0, end: 0, timestampMs: 0, chain: 0, birth: 0 },
  compacted: null,
  key: new Uint8Array(0),
}

function rowOf({ stream, partition }: PartitionId): string {
  return prefixes.partition + numberKey(stream) + numberKey(partition)
}

/** The partition that a row of this namespace is of. */
export function partitionIdOf(row: string): PartitionId {
  return { stream: readNumberKey(row, 1), partition: readNumberKey(row, 9) }
}

/** The name of its log: two directories of the replica's. */
export function partitionLog({ stream, partition }: PartitionId, birth: number): string {
  return `${stream}/${partition}-${birth}`
}

export function decodePartition(bytes: Bytes): Partition {
  const isCompacted = bytes[0] === 1
  return {
    start: (readUint32(bytes, 0) % 2 ** 24) * 2 ** 32 + readUint32(bytes, 4),
    end: readNumber(bytes, 8),
    timestampMs: readNumber(bytes, 16),
    chain: readUint32(bytes, 24),
    birth: readNumber(bytes, 28),
    compacted: isCompacted
      ? {
          generation: toLatin1(bytes.subarray(fixedBytes, fixedBytes + 12)),
          to: readNumber(bytes, fixedBytes + 12),
          records: readNumber(bytes, fixedBytes + 20),
          bytes: readNumber(bytes, fixedBytes + 28),
        }
      : null,
    key: bytes.subarray(fixedBytes + (isCompacted ? compactedBytes : 0)),
  }
}

function isGone({ next, alive }: GoneStreams, stream: number): boolean {
  return stream < next && !alive.includes(stream)
}

function encodeGone({ next, alive }: GoneStreams): Bytes {
  const bytes = new Uint8Array(8 + 8 * alive.length)
  for (const [i, id] of [next, ...alive].entries()) writeNumber(bytes, 8 * i, id)
  return bytes
}

function decodeGone(bytes: Bytes): GoneStreams {
  const alive = Array.from({ length: bytes.length / 8 - 1 }, (_, i) => readNumber(bytes, 8 * (i + 1)))
  return { next: readNumber(bytes, 0), alive }
}

/** Records begin with their checksums: the chain goes over those, not over all bytes again. */
function chained(chain: number, records: readonly Packed[]): number {
  let next = chain
  for (const { bytes, count } of records) {
    const checksums = new Uint8Array(count * 4)
    let at = 0
    for (const walk = new PackedWalk(bytes); walk.next(); )
      for (let byte = 0; byte < 4; byte++) checksums[at++] = bytes[walk.from + byte]!
    next = crc32(checksums, next)
  }
  return next
}

function outOfRange(id: PartitionId, offset: number, start: number, end: number): RoundhouseError {
  return new RoundhouseError('OFFSET_OUT_OF_RANGE', { what: `partition ${id.partition}`, offset, start, end })
}
