import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { it } from 'node:test'
import { RowCursor } from '../../../src/backup/format/row-cursor.ts'
import { type RowRange, readRowBlocksIn } from '../../../src/backup/format/row-ranges.ts'
import { directoryStorage } from '../../../src/backup/objects/storage.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { rowsPartOf, writeShard } from '../rows-part.ts'

const rowOf = (number: number) => `k${String(number).padStart(3, '0')}`

it('finds every row of the ranges, and yields at most two blocks more for each', async t => {
  const directory = await mkdtemp(join(tmpdir(), 'roundhouse-ranges-'))
  t.after(() => rm(directory, { recursive: true }))
  const rows = Array.from({ length: 48 }, (_, i) => rowOf(2 * i + 2))
  const filled = rows.map(row => [row, Buffer.from(row)] as const)
  const parts = [0, 12, 24, 36].map(from => rowsPartOf(filled.slice(from, from + 12), 3))
  const shard = await writeShard(directory, parts)
  const random = new Prng(1)
  for (let round = 0; round < 40; round++) {
    const bounds = Array.from({ length: 2 * random.below(4) }, () => rowOf(random.below(100))).sort()
    const ranges = bounds.flatMap((from, i): RowRange[] => (i % 2 === 0 ? [[from, bounds[i + 1]!]] : []))
    const isWanted = (row: string) => ranges.some(([from, to]) => from <= row && row < to)
    const found: string[] = []
    for await (const block of readRowBlocksIn(directoryStorage(directory), shard, ranges))
      for (const cursor = new RowCursor(block, ''); cursor.next(); ) found.push(cursor.row)
    assert.deepEqual(found.filter(isWanted), rows.filter(isWanted))
    assert.ok(found.filter(row => !isWanted(row)).length <= 6 * ranges.length)
  }
})
