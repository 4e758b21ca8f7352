import { setImmediate as nextTurn } from 'node:timers/promises'
import type { Listing } from '../memtable.ts'
import { packedBytes, packRow } from '../row-codec.ts'

/** Rows are packed for the worker in slices of this size, one per turn of the event loop. */
const sliceBytes = 1024 * 1024
/** Tiny rows, such as tombstones, would otherwise fill a turn. */
const sliceRowsMax = 4_096

export async function packInTurns(memtables: readonly Listing[]): Promise<Uint8Array<ArrayBuffer>[]> {
  const packed: Uint8Array<ArrayBuffer>[] = []
  for (const rows of memtables)
    for (const slice of packSlices(rows)) {
      if (slice !== null) packed.push(slice)
      await nextTurn()
    }
  return packed
}

/** Packs the rows into buffers that can be transferred to another thread. Null only asks for a pause. */
function* packSlices(rows: Listing): Generator<Uint8Array<ArrayBuffer> | null> {
  let slice = Buffer.allocUnsafeSlow(Math.min(sliceBytes, rows.bytes + 64))
  let length = 0
  let count = 0
  for (const [key, value] of rows.all()) {
    const needed = packedBytes(key, value)
    if (++count % sliceRowsMax === 0) yield null
    if (length + needed > slice.length) {
      if (length > 0) yield new Uint8Array(slice.buffer as ArrayBuffer, 0, length)
      slice = Buffer.allocUnsafeSlow(Math.max(sliceBytes, needed))
      length = 0
    }
    // The worker computes the checksum.
    length = packRow(slice, length, key, value, 0)
  }
  if (length > 0) yield new Uint8Array(slice.buffer as ArrayBuffer, 0, length)
}
