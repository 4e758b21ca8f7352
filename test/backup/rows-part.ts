import type { Bytes } from '../../src/lib/bytes.ts'
import { packedBytes, packRow, RowDigest } from '../../src/storage/state/row-codec.ts'
import { SnapshotWriter } from '../../src/storage/state/snapshots/snapshot-format.ts'

/** Encodes sorted rows as one rows part of a snapshot. Its totals are not set. */
export function rowsPartOf(rows: readonly (readonly [string, Bytes])[], rowsPerBlock: number): Buffer {
  const chunks: Bytes[] = []
  const writer = new SnapshotWriter(
    { start: () => {}, write: bytes => chunks.push(bytes) },
    new RowDigest(),
    2 ** 30,
  )
  for (let from = 0; from < rows.length; from += rowsPerBlock)
    writer.addBlock(packedRows(rows.slice(from, from + rowsPerBlock)))
  return Buffer.concat(chunks)
}

/** A null value is a tombstone. */
export function packedRows(rows: readonly (readonly [string, Bytes | null])[]): Buffer {
  const packed = rows.map(([row, value]) => {
    const bytes = Buffer.alloc(packedBytes(row, value))
    packRow(bytes, 0, row, value)
    return bytes
  })
  return Buffer.concat(packed)
}
