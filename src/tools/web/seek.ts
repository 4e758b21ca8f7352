/** Reads a stream page by page from an offset or a time, merging its partitions by the time of the append. */
import type { JsonBytes } from '../../base/api/json/bytes.ts'
import { parseStartPosition } from '../../base/api/streams/start-position.ts'

/** As `consume -o json` prints it. */
export interface ShownRecord {
  readonly partition: number
  readonly offset: number
  readonly timestamp: string
  readonly key?: JsonBytes
  readonly value: JsonBytes
  readonly null_value?: boolean
  readonly headers?: Readonly<Record<string, JsonBytes | readonly JsonBytes[]>>
  /** Indexes among the values of all headers. */
  readonly null_headers?: readonly number[]
  readonly type?: number
  readonly producer_timestamp_ms?: number
}

/** The `from` of the next read in each partition. */
export type Cursor = Readonly<Record<number, string>>

export const pageRecords = 50
/** A page takes one request per partition. */
export const mergedPartitionsMax = 64

/** Throws an error for the user. A time without a zone is in the browser's. */
export function cursorOf(text: string, partitions: readonly number[], nowMs: number): Cursor {
  const position = parseStartPosition(text.trim(), nowMs, true)
  if (position === null || position.kind === 'latest')
    throw new Error('Enter an offset, a time such as 2026-11-20 10:00, an age such as 15m, or earliest.')
  if (position.kind === 'offset' && partitions.length > 1)
    throw new Error('Each partition has its own offsets. Select a partition.')
  const from = position.kind === 'time' ? new Date(position.timestampMs).toISOString() : text.trim()
  return Object.fromEntries(partitions.map(partition => [partition, from]))
}

/** Returns the oldest of the records that were read at `cursor`, and the cursor behind them. */
export function pageOf(
  cursor: Cursor,
  found: readonly ShownRecord[],
): { readonly records: readonly ShownRecord[]; readonly next: Cursor } {
  // Timestamps never decrease within a partition and the sort is stable, so the page has a prefix of each one's records.
  const records = found
    .toSorted((a, b) => Date.parse(a.timestamp) - Date.parse(b.timestamp))
    .slice(0, pageRecords)
  const next = { ...cursor }
  for (const { partition, offset } of records) next[partition] = String(offset + 1)
  return { records, next }
}
