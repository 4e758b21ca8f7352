/** Reads ranges of checkpointed rows in chunks, so that no cursor is open while the caller runs. */
import type { Bytes } from '../../lib/bytes.ts'
import { checkedValue, type Rows } from './lmdb/lmdb-env.ts'
import { keyBytesMax } from './row-codec.ts'

/** The size of a range's first chunk. Most ranges are short, so chunks start small and grow to the limits below. */
const rangeRowsFirst = 16
const rangeRowsMax = 512
export const rangeBytesMax = 256 * 1024

/** One edition of a replica's rows. */
export interface Handle {
  readonly rows: Rows
  readonly edition: number
  readonly salt: number
}

export interface Chunk {
  readonly rows: readonly (readonly [string, Bytes])[]
  /** Where the next chunk starts, or null after the last. */
  readonly next: string | null
}

export function* inChunks(
  from: string,
  to: string,
  read: (start: string, end: string, limit: number) => Chunk,
): Generator<readonly [string, Bytes]> {
  let start = from.length > keyBytesMax ? `${from.slice(0, keyBytesMax)}\x00` : from || '\x00'
  const end = to.length > keyBytesMax ? `${to.slice(0, keyBytesMax)}\x00` : to
  for (let limit = rangeRowsFirst; start < end; limit = Math.min(limit * 4, rangeRowsMax)) {
    const { rows, next } = read(start, end, limit)
    yield* rows
    if (next === null) return
    start = next
  }
}

/** Throws CORRUPT, and the errors of LMDB. */
export function readChunk(replica: number, handle: Handle, start: string, end: string, limit: number): Chunk {
  const rows: (readonly [string, Bytes])[] = []
  let bytes = 0
  for (const { key, value } of handle.rows.getRange({ start, end })) {
    rows.push([key, checkedValue(value, key, replica, handle.salt)])
    bytes += value.length
    // Leaving the loop closes the cursor.
    if (rows.length >= limit || bytes >= rangeBytesMax) return { rows, next: `${key}\x00` }
  }
  return { rows, next: null }
}
