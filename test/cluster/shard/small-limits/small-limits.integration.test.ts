/**
 * Caches, increments and batch sizes affect only speed, and applying needs bounded work and memory. Random calls run on real storage
 * with the default limits. With small ones, a leader must give the same results, and the first log must lead to the same rows.
 */
import assert from 'node:assert/strict'
import { cpSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { commands } from '../../../../src/core/commands/table.ts'
import type { Entry } from '../../../../src/core/raft/types.ts'
import { drawLimits, setLimits, smallestLimits } from '../../../support/limits/shrink.ts'
import { scale } from '../../../support/scale.ts'
import { copySnapshot, lead, replay, replayIntoBatch, rollForward } from './runs.ts'
import { replicaId, type Settings, StoredShard } from './stored-shard.ts'
import { largeValues, omitted, Workload } from './workload.ts'

const mebibyte = 1024 * 1024
const roundCount = 20

const usual: Settings = {
  memtablesBytesMax: Number.POSITIVE_INFINITY,
  cacheBytes: 64 * mebibyte,
  rowsBound: 1_000_000,
  bytesBound: Number.POSITIVE_INFINITY,
}
/** The bound has space for the effects of one batch of scripts, but not for all large values. */
const small: Settings = {
  ...usual,
  memtablesBytesMax: mebibyte,
  cacheBytes: 0,
  bytesBound: (5 / 8) * largeValues.count * largeValues.bytes,
}

function assertSameLines(actual: readonly string[], expected: readonly string[]): void {
  for (let i = 0; i < Math.max(actual.length, expected.length); i++) assert.equal(actual[i], expected[i])
}

for (let seed = 1; seed <= scale(1, 12); seed++)
  describe(`the calls of seed ${seed}`, () => {
    const rounds = () => new Workload(seed).rounds(roundCount)
    let root: string
    let expected: { results: string[]; contents: string[]; entries: Entry[] }
    let alive: NodeJS.Timeout

    before(async () => {
      // The workers of a store do not keep the process alive.
      alive = setInterval(() => {}, 60_000)
      root = mkdtempSync(join(tmpdir(), 'roundhouse-limits-'))
      expected = await new StoredShard(join(root, 'usual'), usual).use(async shard => {
        // A checkpoint would drop the first entry of a long log, which the other runs replay from its start.
        shard.journal.compact = () => {}
        const results = await lead(shard, rounds())
        const { firstIndex, lastIndex } = shard.replica.raft
        const entries = shard.journal.entries(replicaId, firstIndex, lastIndex + 1, 2 ** 30)
        return { results, entries, contents: await replay(shard) }
      })
    })

    after(() => {
      clearInterval(alive)
      rmSync(root, { recursive: true })
    })

    const newDirectory = () => mkdtempSync(join(root, 'shard-'))
    /** Returns a directory with the whole log and no rows, like that of a follower that has applied nothing. */
    const withJournal = () => {
      const directory = newDirectory()
      cpSync(join(root, 'usual', 'journal'), join(directory, 'journal'), { recursive: true })
      return directory
    }

    // Some faults need a small cache together with increments of the usual size.
    const variants = {
      'the smallest limits': smallestLimits,
      'no caches and some small limits': () => drawLimits(seed, ((seed - 1) % 4) / 4),
    }
    for (const [name, limitsOf] of Object.entries(variants))
      describe(`with ${name}`, () => {
        let restoreLimits: () => void
        before(() => {
          restoreLimits = setLimits(limitsOf())
        })
        after(() => restoreLimits())

        it('a leader returns the same results', async () => {
          const results = await new StoredShard(newDirectory(), small).use(shard => lead(shard, rounds()))
          assertSameLines(results, expected.results)
        })

        it('a restart and a snapshot within a batch lead to the same rows', async () => {
          const [restarted, installed] = [withJournal(), withJournal()]
          const { index } = expected.entries[expected.entries.length >> 4]!
          await new StoredShard(restarted, small).use(shard => replayIntoBatch(shard, index))
          await copySnapshot(restarted, installed, small)
          for (const directory of [restarted, installed])
            assertSameLines(await new StoredShard(directory, small).use(replay), expected.contents)
        })

        it('a roll-forward leads to the same rows', async () =>
          assertSameLines(await rollForward(newDirectory(), expected.entries, small), expected.contents))
      })
  })

it('the workload has every command, or a reason to omit it', () => {
  const operations = new Workload(0).rounds(500).flatMap(({ writes, calls }) => [...writes.flat(), ...calls])
  const sent = new Set([...operations.map(({ command }) => command), 'TXN.FINISH'])
  const isOmitted = (name: string) => omitted.some(([names]) => names.split(/\s+/).includes(name))
  assert.deepEqual(
    [...commands.keys()].filter(name => sent.has(name) === isOmitted(name)),
    [],
  )
})
