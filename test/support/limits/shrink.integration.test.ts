import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { loadRoundsMax } from '../../../src/cluster/shard/loop/prefetcher.ts'
import { entryLimits } from '../../../src/cluster/shard/writes/entry-writer.ts'
import { limits } from '../../../src/core/keyspace/limits.ts'
import { exposeLimits } from './expose.mjs'
import { currentLimits, drawLimits, setLimits, smallestLimits } from './shrink.ts'

describe('shrinking limits', () => {
  it('changes tables and single constants, but no format, and restores them', () => {
    const before = currentLimits()
    const restore = setLimits(smallestLimits())
    const shrunk = [entryLimits.batchWritesMax, loadRoundsMax, limits.keyBytesMax]
    restore()
    assert.deepEqual(shrunk, [1, 1, 1024])
    assert.deepEqual(currentLimits(), before)
  })

  it('includes a new limit that is neither exported nor listed', t => {
    const { exposedLimits } = globalThis as unknown as { exposedLimits: Map<string, unknown> }
    t.after(() => exposedLimits.delete('storage/new'))
    const source = 'const rowsMax = 4 * 1_024\nconst newLimits = { bytes: 100, idleMs: 50 }\n'
    const read = new Function(
      `${exposeLimits('storage/new.ts', source)}return () => ({ rowsMax, ...newLimits })`,
    )()
    const restore = setLimits(smallestLimits())
    const shrunk = read()
    restore()
    assert.deepEqual(shrunk, { rowsMax: 1, bytes: 1, idleMs: 50 })
  })

  it('takes every limit to its minimum within a hundred seeds, and none below it', () => {
    const draws = Array.from({ length: 100 }, (_, seed) => drawLimits(seed))
    for (const [name, min] of smallestLimits())
      assert.equal(Math.min(...draws.map(drawn => drawn.get(name) ?? Number.POSITIVE_INFINITY)), min, name)
  })
})
