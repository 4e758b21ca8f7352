import assert from 'node:assert/strict'
import { existsSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, describe, it } from 'node:test'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import { Prng, systemRandom } from '../../src/base/lib/prng.ts'
import type { ReplicaState } from '../../src/cluster/shard/ports.ts'
import { openDataDirectory } from '../../src/storage/data-directory.ts'
import { LmdbStateStore } from '../../src/storage/state/lmdb/lmdb-state.ts'
import type { LayeredStateStore } from '../../src/storage/state/state.ts'
import { scrubState } from '../../src/storage/state/upkeep/state-scrub.ts'
import { SmallDisk } from '../support/small-disk.ts'
import { MemoryDisk, MemoryStateStore } from './state/memory-state.ts'

const disk = SmallDisk.create(24 * 2 ** 20)
after(() => disk?.remove())
const skip = disk === null ? 'this process may not mount a small file system' : false

const meta = (index: number) => ({ index, term: 1, configuration: fromUtf8('voters') })
const value = (seed: number) => new Uint8Array(4_000).fill(seed)
const rowCount = 500
const key = (row: number) => `row-${String(row).padStart(4, '0')}`

function assertRows(state: ReplicaState, seeds: readonly (number | null)[]): void {
  const expected = seeds.flatMap((seed, row) => (seed === null ? [] : [[key(row), seed]]))
  const seen = [...state.range('', '\xff')].map(([name, bytes]) => [name, bytes[1]])
  assert.deepEqual(seen, expected)
  for (const [row, seed] of seeds.entries()) assert.equal(state.get(key(row))?.[1] ?? null, seed)
}

/** Runs a checkpoint of `store` on a full disk, and then checks the recovery. */
async function fullAndBack(store: LayeredStateStore, fill: () => void, empty: () => void): Promise<void> {
  const state = store.open(1)
  const seeds: (number | null)[] = Array.from({ length: rowCount }, () => 1)
  for (let row = 0; row < rowCount; row++) state.put(key(row), value(1))
  await state.checkpoint(meta(1))
  fill()
  for (let row = 0; row < rowCount; row += 2) {
    state.put(key(row), value(2))
    seeds[row] = 2
  }
  state.delete(key(10))
  const rejected = state.checkpoint(meta(2))
  // This put happens during the checkpoint, so it is newer than the rows that the failed checkpoint returns.
  state.put(key(0), value(3))
  state.put(key(10), value(3))
  state.delete(key(2))
  Object.assign(seeds, { 0: 3, 2: null, 10: 3 })
  await assert.rejects(rejected, { code: 'NO_SPACE' })
  assertRows(state, seeds)
  assert.equal(state.checkpointed?.index, 1)
  await assert.rejects(state.checkpoint(meta(2)), { code: 'NO_SPACE' })
  assertRows(state, seeds)
  assert.equal(store.failure, null)
  empty()
  await state.checkpoint(meta(3))
  assert.equal(state.memtableBytes, 0)
  assertRows(state, seeds)
  assert.equal(state.rowCount, rowCount - 1)
}

describe('a checkpoint on a full disk', () => {
  it('fails, keeps its rows in memory, and succeeds once there is space', { skip }, async () => {
    const store = new LmdbStateStore({ directory: disk!.path })
    await fullAndBack(
      store,
      () => disk!.fill(64 * 1024),
      () => disk!.empty(),
    )
    await store.close()
    assert.deepEqual(await scrubState({ directory: disk!.path, replicas: [1] }), [
      { replica: 1, failure: null },
    ])
    const again = new LmdbStateStore({ directory: disk!.path })
    assert.equal(again.open(1).checkpointed?.index, 3)
    assert.equal(again.open(1).get(key(4))?.[1], 2)
    await again.close()
  })

  it('keeps its data through many writes that fail at their first byte', { skip }, async () => {
    const directory = join(disk!.path, 'repeated')
    const store = new LmdbStateStore({ directory })
    const state = store.open(1)
    for (let round = 1; round <= 20; round++) {
      // Every round needs more pages than the file has free.
      for (let row = 0; row < 20 * round; row++) state.put(key(row), value(round))
      disk!.fill()
      await assert.rejects(state.checkpoint(meta(round)), { code: 'NO_SPACE' })
      disk!.empty()
      await state.checkpoint(meta(round))
    }
    await store.close()
    assert.deepEqual(await scrubState({ directory, replicas: [1] }), [{ replica: 1, failure: null }])
    const again = new LmdbStateStore({ directory })
    assertRows(again.open(1), new Array(400).fill(20))
    await again.close()
    rmSync(directory, { recursive: true })
  })

  it('fails in the same way in the in-memory store', async () => {
    let hasCapacity = true
    const store = new MemoryStateStore({
      stateDisk: new MemoryDisk(),
      schedule: setImmediate,
      random: new Prng(1),
      hasCapacity: () => hasCapacity,
    })
    await fullAndBack(
      store,
      () => {
        hasCapacity = false
      },
      () => {
        hasCapacity = true
      },
    )
  })

  it('lets a replica be destroyed once there is space', { skip }, async () => {
    const store = new LmdbStateStore({ directory: disk!.path })
    disk!.fill()
    let isGone = false
    const destroying = store.destroy(1).then(() => {
      isGone = true
    })
    const other = store.open(2)
    await assert.rejects(
      async () => {
        for (let row = 0; row < 10 * rowCount; row++) {
          other.put(key(row), value(1))
          if (row % 50 === 49) await other.checkpoint(meta(row))
        }
      },
      { code: 'NO_SPACE' },
    )
    disk!.empty()
    await destroying
    assert.ok(isGone)
    assert.equal(store.replicas().includes(1), false)
    await store.close()
  })
})

describe("a node's directory on a disk that filled up while the node was down", () => {
  it('opens by using the reserve', { skip }, async () => {
    const path = join(disk!.path, 'node')
    const options = { path, nodeId: 'node1', random: systemRandom }
    const first = await openDataDirectory(options)
    writeFileSync(join(path, 'reserve'), new Uint8Array(2 ** 20))
    first.close(true)
    disk!.fill()
    const second = await openDataDirectory(options)
    assert.equal(second.identity.startCount, 2)
    assert.equal(existsSync(join(path, 'reserve')), false)
    second.close()
    disk!.fill()
    await assert.rejects(openDataDirectory(options), { code: 'DATA_DIR' })
    disk!.empty()
    const third = await openDataDirectory(options)
    assert.equal(third.identity.startCount, 3)
    third.close()
  })

  it('also starts by using the reserve if no inode is free', { skip }, async () => {
    // The root, the directory, node.json, the reserve, and one more file.
    const names = SmallDisk.create(2 ** 20, 5)!
    after(() => names.remove())
    const path = join(names.path, 'node')
    const options = { path, nodeId: 'node1', random: systemRandom }
    const first = await openDataDirectory(options)
    first.close()
    for (const name of ['reserve', 'other']) writeFileSync(join(path, name), '')
    assert.throws(() => writeFileSync(join(path, 'one more'), ''), { code: 'ENOSPC' })
    const second = await openDataDirectory(options)
    assert.equal(second.identity.startCount, 2)
    assert.equal(existsSync(join(path, 'reserve')), false)
    second.close()
  })
})
