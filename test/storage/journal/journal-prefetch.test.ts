import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Prng } from '../../../src/base/lib/prng.ts'
import type { Extent } from '../../../src/base/system/page-cache.ts'
import { Journal } from '../../../src/storage/journal/journal.ts'
import { ProcessClock, World } from '../../sim/world.ts'
import { SimDisk } from '../../support/sim-disk.ts'

const entryBytes = 100_000

/** Replicas 1 and 2 have 20 entries each, in turn. Only the file's first `cachedBytes` are in the page cache. */
async function journalWith(cachedBytes: number) {
  const world = new World(1)
  const clock = new ProcessClock(world)
  const loads: { readonly extent: Extent; readonly done: () => void }[] = []
  const { journal } = Journal.open({
    disk: new SimDisk({ schedule: run => clock.soon(0.1, run) }),
    directory: 'journal',
    clock,
    random: new Prng(1),
    segmentBytes: 5 * 1024 * 1024,
    load: (_, extent, done) =>
      extent.position + extent.length > cachedBytes && loads.push({ extent, done }) > 0,
  })
  for (let index = 1; index <= 20; index++) {
    const entries = [{ index, term: 1, kind: 'normal', data: new Uint8Array(entryBytes) } as const]
    let isDone = false
    journal.write(
      [1, 2].map(replica => ({ replica, hardState: null, entries })),
      () => {
        isDone = true
      },
    )
    await world.run(world.nowMs + 1_000, () => isDone)
  }
  return { journal, loads }
}

describe('old entries of the journal', () => {
  it('are not checked while they are in its own cache', async () => {
    const { journal, loads } = await journalWith(0)
    assert.equal(journal.loadedEnd(1, 1, 21, 1e9, assert.fail), 21)
    assert.equal(loads.length, 0)
  })

  it('end at the first region that is not cached, which is loaded once and then counts as cached', async () => {
    const { journal, loads } = await journalWith(1_500_000)
    journal.release(1, 20)
    let notified = 0
    const loadedEnd = (from: number, bytesMax = 1e9) =>
      journal.loadedEnd(1, from, 21, bytesMax, () => notified++)
    assert.equal(loadedEnd(1, 2 * entryBytes), 21)
    assert.deepEqual([loadedEnd(1), loadedEnd(7), loads.length], [7, 7, 1])
    assert.ok(loads[0]!.extent.length > 11 * entryBytes)
    loads[0]!.done()
    assert.deepEqual([notified, loadedEnd(7), loads.length], [1, 13, 2])
  })
})
