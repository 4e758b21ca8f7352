import assert from 'node:assert/strict'
import { mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { it } from 'node:test'
import { FrameEncoder } from '../../../src/backup/format/frames.ts'
import type { PartEntry, ShardEntry } from '../../../src/backup/format/manifest.ts'
import { RowCursor } from '../../../src/backup/format/row-cursor.ts'
import { type RowRange, readRowBlocksIn } from '../../../src/backup/format/row-ranges.ts'
import type { Bytes } from '../../../src/lib/bytes.ts'
import { crc32 } from '../../../src/lib/crc.ts'
import { Prng } from '../../../src/lib/prng.ts'
import { rowsPartOf } from '../rows-part.ts'

const rowOf = (number: number) => `k${String(number).padStart(3, '0')}`

it('finds every row of the ranges, and yields at most two blocks more for each', async t => {
  const directory = await mkdtemp(join(tmpdir(), 'roundhouse-ranges-'))
  t.after(() => rm(directory, { recursive: true }))
  const rows = Array.from({ length: 48 }, (_, i) => rowOf(2 * i + 2))
  const chunks: Bytes[] = []
  const parts: PartEntry[] = []
  for (let i = 0; i < 4; i++) {
    const part = rowsPartOf(
      rows.slice(12 * i, 12 * i + 12).map(row => [row, Buffer.from(row)]),
      3,
    )
    parts.push({ name: `rows.${i}`, bytes: part.length, crc: crc32(part), at: Buffer.concat(chunks).length })
    chunks.push(...(await new FrameEncoder().encode(part, crc32(part))))
  }
  await writeFile(join(directory, 'shard'), chunks)
  const shard = { file: 'shard', snapshot: { term: 1, parts } } as unknown as ShardEntry
  const random = new Prng(1)
  for (let round = 0; round < 40; round++) {
    const bounds = Array.from({ length: 2 * random.below(4) }, () => rowOf(random.below(100))).sort()
    const ranges = bounds.flatMap((from, i): RowRange[] => (i % 2 === 0 ? [[from, bounds[i + 1]!]] : []))
    const isWanted = (row: string) => ranges.some(([from, to]) => from <= row && row < to)
    const found: string[] = []
    for await (const block of readRowBlocksIn(directory, shard, ranges))
      for (const cursor = new RowCursor(block, ''); cursor.next(); ) found.push(cursor.row)
    assert.deepEqual(found.filter(isWanted), rows.filter(isWanted))
    assert.ok(found.filter(row => !isWanted(row)).length <= 6 * ranges.length)
  }
})
