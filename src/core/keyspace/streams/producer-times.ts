import type { Bytes } from '../../../base/lib/bytes.ts'
import { type Packed, PackedWalk } from '../../../base/lib/packed.ts'
import { limits } from '../limits.ts'
import type { RowStore } from '../rows/row-store.ts'
import { emptyRow, endOf, numberKey, prefixes, readNumber, readNumberKey, writeNumber } from '../rows/rows.ts'
import { batchAt, type CompressedBatch, isBatchAt } from './compressed-batch.ts'
import { hasExtensionsAt, producerTimestampAt, RecordPositions } from './record-positions.ts'
import type { Isolation, Page } from './visible-records.ts'

/**
 * An index of the timestamps that producers gave their records. Unlike the times of the appends, they can come in any
 * order. A partition is divided into blocks of offsets, and each block that has a record with an extension (record.ts) has
 * a row, so a search reads only the blocks that can match. Entries below feature level 5 never create a row.
 *
 * ```
 *  'n' generation(12) block(8)  →  highest producer timestamp(8) records that have one(8)
 * ```
 *
 * A row overestimates the highest timestamp after truncation and compaction, and if a compressed batch spans blocks. That
 * costs a read and never a match.
 */
const blockOffsets = 4_096
export const timesBytes = 16
/** The rows of all partitions are in this range. */
export const allTimesRows = [`${prefixes.node}\x01`, `${prefixes.node}\x02`] as const

/** One step of a search. `more`: no record before `offset` matches, and the search continues there. */
export type TimeSearch =
  | { readonly kind: 'found'; readonly offset: number; readonly timestampMs: number }
  | { readonly kind: 'more'; readonly offset: number }
  | { readonly kind: 'none' }

interface PartitionId {
  readonly stream: number
  readonly partition: number
}

/** What a search needs of partitions.ts. */
interface Partitions {
  find(id: PartitionId): { readonly start: number; readonly end: number } | null
  seek(id: PartitionId, timestampMs: number): number
  read(
    id: PartitionId,
    from: number,
    countMax: number,
    bytesMax: number,
    keepsBatches: boolean,
    isolation: Isolation,
  ): Page
}

const positions = new RecordPositions()

export class ProducerTimes {
  private readonly rows: RowStore

  constructor(rows: RowStore) {
    this.rows = rows
  }

  /** Indexes records that were appended at consecutive offsets from `first`. */
  add(id: PartitionId, first: number, { bytes }: Packed): void {
    let block = -1
    let highestMs = 0
    let count = 0
    let offset = first
    for (const walk = new PackedWalk(bytes); walk.next(); offset++) {
      if (!hasExtensionsAt(bytes, walk.from)) continue
      if (isBatchAt(bytes, walk.from)) {
        const batch = batchAt(bytes, walk.from, walk.to)
        this.addBatch(id, offset, batch)
        offset += batch.count - 1
        continue
      }
      if (blockOf(offset) !== block) {
        if (block >= 0) this.merge(id, block, highestMs, count)
        block = blockOf(offset)
        highestMs = count = 0
      }
      const timestampMs = producerTimestampAt(bytes, walk.from)
      if (timestampMs >= 0) count++
      if (timestampMs > highestMs) highestMs = timestampMs
    }
    if (block >= 0) this.merge(id, block, highestMs, count)
  }

  /** Every block that the batch reaches gets its highest timestamp. */
  private addBatch(id: PartitionId, first: number, { count, times }: CompressedBatch): void {
    for (let from = first, to = first; to < first + count; from = to) {
      to = Math.min(first + count, (blockOf(from) + 1) * blockOffsets)
      this.merge(id, blockOf(from), times?.highestMs ?? 0, times === null ? 0 : to - from)
    }
  }

  private merge(id: PartitionId, block: number, highestMs: number, count: number): void {
    const row = timesPrefixOf(id) + numberKey(block)
    const old = this.rows.get(row)
    const bytes = new Uint8Array(timesBytes)
    writeNumber(bytes, 0, Math.max(highestMs, old === undefined ? 0 : readNumber(old, 0)))
    writeNumber(bytes, 8, count + (old === undefined ? 0 : readNumber(old, 8)))
    this.rows.put(row, bytes)
  }

  /** Whether the partition may have a record with an extension. */
  has(id: PartitionId): boolean {
    return this.next(id, 0) !== null
  }

  /** Removes the blocks before `start`. The next call removes those that exceed this one's limit. */
  trim(id: PartitionId, start: number): void {
    const prefix = timesPrefixOf(id)
    const gone: string[] = []
    for (const [row] of this.rows.range(prefix, prefix + numberKey(blockOf(start)), true))
      if (gone.push(row) >= limits.sweepRowsMax) break
    for (const row of gone) this.rows.delete(row)
  }

  drop(id: PartitionId): void {
    if (this.has(id)) this.rows.put(prefixes.garbage + generationOf(id), emptyRow)
  }

  /**
   * Searches for the first record at or after `from` whose time is at least `timestampMs`. A record's time is its
   * producer's timestamp, or else that of its append. It may be in an open transaction. Throws CORRUPT.
   */
  search(partitions: Partitions, id: PartitionId, timestampMs: number, from: number): TimeSearch {
    const { start, end } = partitions.find(id) ?? { start: 0, end: 0 }
    // From this offset on, every record without a producer's timestamp matches.
    const appended = partitions.seek(id, timestampMs)
    let offset = Math.max(from, start)
    for (let visited = 0; offset < end && visited < limits.rowsVisitedMax; visited++) {
      const found = this.next(id, blockOf(offset))
      const blockStart = found === null ? end : found.block * blockOffsets
      let candidate = Math.max(offset, appended)
      if (found !== null && blockStart <= offset) {
        const blockEnd = Math.min(end, blockStart + blockOffsets)
        const count = readNumber(found.bytes, 8)
        if (count > 0 && readNumber(found.bytes, 0) >= timestampMs) candidate = offset
        else if (candidate >= blockEnd || count === blockEnd - blockStart) {
          offset = blockEnd
          continue
        }
      } else if (candidate >= blockStart) {
        offset = blockStart
        continue
      }
      return scan(partitions, id, timestampMs, candidate)
    }
    return offset < end ? { kind: 'more', offset } : { kind: 'none' }
  }

  private next(id: PartitionId, block: number): { readonly block: number; readonly bytes: Bytes } | null {
    const prefix = timesPrefixOf(id)
    for (const [row, bytes] of this.rows.range(prefix + numberKey(block), endOf(prefix)))
      return { block: readNumberKey(row, prefix.length), bytes }
    return null
  }
}

function scan(partitions: Partitions, id: PartitionId, leastMs: number, from: number): TimeSearch {
  const { records, offsets, next } = partitions.read(
    id,
    from,
    blockOffsets,
    limits.recordReadBytesMax,
    false,
    'uncommitted',
  )
  for (let i = 0; i < records.length; i++) {
    const at = positions.ofSlice(records, i)
    const timestampMs = at.producerTimestampMs < 0 ? at.timestampMs : at.producerTimestampMs
    const offset = offsets === null ? from + i : offsets[i]!
    if (timestampMs >= leastMs) return { kind: 'found', offset, timestampMs }
  }
  return { kind: 'more', offset: next }
}

const blockOf = (offset: number) => Math.floor(offset / blockOffsets)
export const timesPrefixOf = (id: PartitionId) => prefixes.node + generationOf(id)

/** The generation of a collection starts with a revision, whose first byte is 0, so this one is no collection's. */
function generationOf({ stream, partition }: PartitionId): string {
  return `\x01${numberKey(stream).slice(1)}${numberKey(partition).slice(4)}`
}
