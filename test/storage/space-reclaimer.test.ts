import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { silentLogger } from '../../src/base/lib/logger.ts'
import { SpaceReclaimer } from '../../src/storage/space-reclaimer.ts'
import { ProcessClock, World } from '../sim/world.ts'

const mebibyte = 2 ** 20

/** A state file of 1,000 MiB. All sizes of the fake are in MiB. */
function started() {
  const world = new World(1)
  const fake = {
    used: 1_000,
    reusable: 0,
    stuck: 0,
    passes: 0,
    sparse: 0,
    checkpoints: 0,
    isShort: false,
    canPunch: true,
    journalBudgets: [] as number[],
  }
  const reclaimer = new SpaceReclaimer({
    clock: new ProcessClock(world),
    log: silentLogger,
    state: {
      measure: async () => ({ usedBytes: fake.used * mebibyte, reusableBytes: fake.reusable * mebibyte }),
      repack: async () => {
        if (fake.sparse === 0) return false
        fake.sparse--
        fake.used--
        fake.reusable++
        return true
      },
      punch: async fromPage => {
        if (fromPage === 0) fake.passes++
        if (!fake.canPunch) return { kind: 'unsupported' }
        fake.reusable = Math.max(fake.stuck, fake.reusable - 100)
        return fake.reusable > fake.stuck ? { kind: 'more', nextPage: fromPage + 1 } : { kind: 'done' }
      },
    },
    journal: { shrink: bytes => fake.journalBudgets.push(bytes / mebibyte) >= 2 },
    isShort: () => fake.isShort,
    checkpointSoon: () => void fake.checkpoints++,
  })
  reclaimer.start()
  const run = async (changes: Partial<typeof fake>, ms = 10_000) => {
    // The check in progress sets its timer first.
    await setImmediate()
    Object.assign(fake, changes)
    await world.run(world.nowMs + ms)
  }
  return { fake, reclaimer, run }
}

describe('the space reclaimer', () => {
  it('leaves some free pages to checkpoints, unless the disk is short of space', async () => {
    const { fake, run } = started()
    await run({ reusable: 50 })
    assert.deepEqual([fake.reusable, fake.checkpoints], [50, 0])
    await run({ isShort: true })
    assert.equal(fake.reusable, 0)
    assert.ok(fake.checkpoints > 0)
    assert.deepEqual(new Set(fake.journalBudgets), new Set([0]), 'the journal gives way')
  })

  it('returns the pages of deleted data and shrinks the journal to the size of the rest', async () => {
    const { fake, run } = started()
    await run({})
    await run({ used: 100, reusable: 900 })
    assert.deepEqual([fake.reusable, fake.passes, fake.journalBudgets], [0, 1, [100, 100]])
  })

  it('returns the pages that repacking frees', async () => {
    const { fake, run } = started()
    await run({ sparse: 400 }, 30_000)
    assert.deepEqual([fake.used, fake.reusable], [600, 0])
  })

  it('backs off while a reader holds the pages, and returns them afterwards', async () => {
    const { fake, run } = started()
    await run({ reusable: 500, stuck: 500 }, 600_000)
    assert.ok(fake.passes < 12, `${fake.passes} passes`)
    await run({ stuck: 0 }, 125_000)
    assert.equal(fake.reusable, 0)
  })

  it('keeps counting reusable pages where holes are not supported', async () => {
    const { fake, reclaimer, run } = started()
    await run({ reusable: 500, canPunch: false }, 600_000)
    assert.deepEqual([fake.passes, reclaimer.reusableBytes], [1, 500 * mebibyte])
    await reclaimer.close()
  })
})
