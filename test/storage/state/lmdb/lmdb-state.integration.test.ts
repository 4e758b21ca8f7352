import assert from 'node:assert/strict'
import { mkdtempSync, readdirSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { fromUtf8, toUtf8 } from '../../../../src/base/lib/bytes.ts'
import { doublingBytes } from '../../../../src/cluster/node/doubling/needs.ts'
import { FileDisk } from '../../../../src/storage/log/file-disk.ts'
import type { LmdbReader } from '../../../../src/storage/state/lmdb/lmdb-reader.ts'
import { LmdbStateStore } from '../../../../src/storage/state/lmdb/lmdb-state.ts'
import { imageContract } from '../../images/image-contract.ts'
import { contractSegmentBytes, type RecordHarness, recordContract } from '../../records/record-contract.ts'
import { contractPartBytes, stateContract, transfer } from '../state-contract.ts'
import { followModel, steps } from '../state-model.ts'

stateContract('LmdbStateStore', () => {
  const directory = mkdtempSync(join(tmpdir(), 'state-'))
  return {
    open: () => new LmdbStateStore({ directory, replicasMax: 64, snapshotPartBytes: contractPartBytes }),
    dispose: async () => rmSync(directory, { recursive: true }),
  }
})

function withRecords(): RecordHarness {
  const directory = mkdtempSync(join(tmpdir(), 'state-'))
  return {
    disk: new FileDisk(directory),
    open: () => new LmdbStateStore({ directory, replicasMax: 8, streamSegmentBytes: contractSegmentBytes }),
    dispose: async () => rmSync(directory, { recursive: true }),
  }
}

recordContract('LmdbStateStore', withRecords)
imageContract('LmdbStateStore', withRecords)

describe('the size of a replica', () => {
  it('bounds the pages of a copy in key order, as a doubling expects', async () => {
    const directory = mkdtempSync(join(tmpdir(), 'state-size-'))
    const sizes = [10, 100, 500, 820, 1_000, 1_380, 1_900, 5_000]
    const store = new LmdbStateStore({ directory, replicasMax: 2 * sizes.length })
    for (const [i, size] of [...sizes, ...sizes].entries()) {
      const state = store.open(i + 1)
      // LMDB splits the last page differently than the others.
      if (i >= sizes.length) state.put('z', new Uint8Array(1))
      for (let row = 0; row < 200_000 / (size + 20); row++)
        state.put(`k${String(row).padStart(6, '0')}`, new Uint8Array(size))
      await state.checkpoint({ index: 1, term: 1, configuration: fromUtf8('') })
      const [pages, rows] = [
        (store.upkeep as unknown as LmdbReader).allocatedBytesOf(i + 1),
        state.storedBytes,
      ]
      const copy = doublingBytes(rows) - doublingBytes(rows, 1)
      assert.ok(pages <= copy, `${pages} bytes of pages for ${rows} bytes in rows of ${size}`)
    }
    await store.close()
    rmSync(directory, { recursive: true })
  })

  it('is that of its data, whether the rows are in memory, overwritten, scattered or freshly copied', async () => {
    const directory = mkdtempSync(join(tmpdir(), 'state-size-'))
    const store = new LmdbStateStore({ directory, replicasMax: 2 })
    const [source, target] = [store.open(1), store.open(2)]
    let index = 0
    const checkpoint = () => source.checkpoint({ index: ++index, term: 1, configuration: fromUtf8('') })
    const put = (from: number, to: number) => {
      for (let i = from; i < to; i++) source.put(`k${(i * 7_919) % 10_007}`.padEnd(8), new Uint8Array(100))
    }
    const check = (what: string, bytes: number, rows: number) =>
      assert.ok(Math.abs(bytes / (122 * rows) - 1) < 0.12, `${what}: ${bytes} bytes for ${rows} rows`)
    for (let rows = 2_000; rows <= 8_000; rows += 2_000) {
      put(rows - 2_000, rows)
      check('inserted', source.storedBytes, rows)
      await checkpoint()
    }
    put(0, 8_000)
    check('overwritten', source.storedBytes, 8_000)
    await checkpoint()
    const snapshot = await source.takeSnapshot()
    const staged = target.stage(snapshot.manifest)
    transfer(snapshot, staged)
    await staged.verify()
    await staged.install()
    snapshot.release()
    check('copied', target.storedBytes, 8_000)
    await store.close()
    rmSync(directory, { recursive: true })
  })
})

describe('a long-lived LmdbStateStore', () => {
  it('reuses the databases of destroyed replicas and replaced editions', async () => {
    const directory = mkdtempSync(join(tmpdir(), 'state-long-'))
    const store = new LmdbStateStore({ directory, replicasMax: 2 })
    const meta = (index: number) => ({ index, term: 1, configuration: fromUtf8('') })
    const source = store.open(1)
    // This exceeds the environment's capacity of 2 replicas and 72 spare databases.
    for (let id = 2; id < 80; id++) {
      source.put('id', fromUtf8(`source ${id}`))
      await source.checkpoint(meta(id))
      const snapshot = await source.takeSnapshot()
      const state = store.open(id)
      state.put('id', fromUtf8(String(id)))
      await state.checkpoint(meta(1))
      assert.equal(toUtf8(state.get('id')!), String(id))
      const staged = state.stage(snapshot.manifest)
      transfer(snapshot, staged)
      await staged.verify()
      await staged.install()
      snapshot.release()
      assert.equal(toUtf8(state.get('id')!), `source ${id}`)
      assert.equal(toUtf8(source.get('id')!), `source ${id}`)
      await store.destroy(id)
    }
    const bytes = statSync(join(directory, 'state', 'data.mdb')).size
    assert.ok(bytes < 1_000_000, `${bytes} bytes for one row`)
    await store.close()
    for (const left of ['snapshots', 'staging']) assert.deepEqual(readdirSync(join(directory, left)), [])
    rmSync(directory, { recursive: true })
  })
})

describe('an LmdbStateStore that is closed and reopened', () => {
  it('always matches a model', async () => {
    await fc.assert(
      fc.asyncProperty(steps, async run => {
        const directory = mkdtempSync(join(tmpdir(), 'state-model-'))
        try {
          await followModel(
            {
              open: () => new LmdbStateStore({ directory, replicasMax: 64, snapshotPartBytes: 200 }),
              settle: work => work,
              crash: null,
            },
            run,
          )
        } finally {
          rmSync(directory, { recursive: true })
        }
      }),
      { numRuns: 4, endOnFailure: true },
    )
  })
})
