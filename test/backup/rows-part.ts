import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { FrameEncoder } from '../../src/backup/format/frames.ts'
import type { PartEntry, ShardEntry } from '../../src/backup/format/manifest.ts'
import type { Bytes } from '../../src/base/lib/bytes.ts'
import { crc32 } from '../../src/base/lib/crc.ts'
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

/** Writes the file of one shard of a physical backup. */
export async function writeShard(directory: string, rowsParts: readonly Buffer[]): Promise<ShardEntry> {
  const chunks: Bytes[] = []
  const parts: PartEntry[] = []
  for (const [i, part] of rowsParts.entries()) {
    parts.push({ name: `rows.${i}`, bytes: part.length, crc: crc32(part), at: Buffer.concat(chunks).length })
    chunks.push(...(await new FrameEncoder().encode(part, crc32(part))))
  }
  await writeFile(join(directory, 'shard'), chunks)
  return { file: 'shard', snapshot: { term: 1, parts } } as unknown as ShardEntry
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
