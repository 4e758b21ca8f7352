/** A probe of the real store finds exactly what a read needs: afterward, that read takes nothing from the disk. */
import assert from 'node:assert/strict'
import { mkdirSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, describe, it, type TestContext } from 'node:test'
import { emptyBytes } from '../../../../src/base/lib/bytes.ts'
import { silentLogger } from '../../../../src/base/lib/logger.ts'
import { FileLoader } from '../../../../src/base/system/file-loader.ts'
import { threadReads } from '../../../../src/base/system/page-cache.ts'
import type { RowStore } from '../../../../src/core/keyspace/rows/row-store.ts'
import { encodeRecords, recordStamp } from '../../../../src/core/keyspace/streams/record.ts'
import { LmdbStateStore } from '../../../../src/storage/state/lmdb/lmdb-state.ts'
import { LmdbCache } from '../../../../src/storage/state/pages/lmdb-cache.ts'
import { probeEnded } from '../../../../src/storage/state/pages/probed-rows.ts'
import { temporaryDirectory } from '../../../support/cluster-node.ts'
import { evict } from '../../../support/page-cache.ts'

const directory = temporaryDirectory()
const store = new LmdbStateStore({ directory, replicasMax: 16, streamSegmentBytes: 256 * 1024 })
after(async () => {
  await store.close()
  rmSync(directory, { recursive: true, force: true })
})

const state = store.open(1)
const rowCount = 20_000
const keyOf = (i: number) => `e${String(i).padStart(6, '0')}`
const bytesOf = (i: number) => (i % 500 === 0 ? 300_000 : 100)
for (let i = 0; i < rowCount; i++) state.put(keyOf(i), new Uint8Array(bytesOf(i)))
for (let i = 0; i < 1_000; i++)
  state.records.append(
    'log',
    i,
    [encodeRecords([{ key: null, value: new Uint8Array(1_000), headers: [], type: 0 }])],
    recordStamp(1, 1),
  )

async function evictAll(context: TestContext): Promise<boolean> {
  // A checkpoint also makes the store forget what it knows about the pages.
  await state.checkpoint({ index: 1, term: 1, configuration: emptyBytes })
  for (const name of readdirSync(directory, { recursive: true, encoding: 'utf8' }))
    if (!name.startsWith('state') && statSync(join(directory, name)).isFile()) evict(join(directory, name))
  const isEvicted = evict(join(directory, 'state', 'data.mdb'))
  if (!isEvicted) context.skip('the temporary directory is not on a disk')
  return isEvicted
}

/** Probes until nothing is missing and then reads. Returns the number of loads. This thread must read nothing from the disk. */
async function loadsFor(read: (rows: RowStore) => void): Promise<number> {
  for (let loads = 0; ; loads++) {
    const before = threadReads().sectors
    const probe = state.probe()!
    try {
      read(probe)
    } catch (error) {
      if (error !== probeEnded) throw error
    }
    let isLoading = false
    const loaded = new Promise<void>(resolve => {
      isLoading = probe.load(resolve)
    })
    if (!isLoading) read(state)
    assert.equal(threadReads().sectors, before, `the disk was read after ${loads} loads`)
    if (!isLoading) return loads
    await loaded
  }
}

describe('a probe of evicted files', () => {
  it('loads small, large and missing rows, in one round per level of the tree', async context => {
    if (!(await evictAll(context))) return
    const keys = [keyOf(7), keyOf(500), keyOf(9_999), `${keyOf(12_345)}x`, 'e', 'f']
    const read = (rows: RowStore) => keys.map(key => rows.get(key))
    const loads = await loadsFor(read)
    assert.ok(loads > 0 && loads <= 8, `${loads} loads`)
    assert.equal(await loadsFor(read), 0)
    assert.ok(state.isCold('write'))
  })

  it('loads ranges of any length, with the row that ends them', async context => {
    if (!(await evictAll(context))) return
    for (let length = 1; length < 60; length++)
      await loadsFor(rows => [...rows.range(keyOf(300 * length), keyOf(301 * length))])
    const loads = await loadsFor(rows => [...rows.range(keyOf(18_000), 'f')])
    assert.ok(loads > 0 && loads <= 16, `${loads} loads`)
  })

  it('loads records, with the indexes of their segments', async context => {
    if (!(await evictAll(context))) return
    assert.ok((await loadsFor(rows => rows.records.read('log', 10, 900, 600_000))) > 0)
  })
})

describe('a snapshot whose files are evicted', () => {
  it('loads a chunk before it is read', async context => {
    await state.checkpoint({ index: 1, term: 1, configuration: emptyBytes })
    const snapshot = await state.takeSnapshot()
    const { name } = snapshot.manifest.parts[0]!
    if (!(await evictAll(context))) return
    assert.equal(snapshot.load!('../../state/data.mdb', 0, 1), null)
    await snapshot.load!(name, 1_000, 1_000_000)
    assert.equal(snapshot.load!(name, 1_000, 1_000_000), null)
    const before = threadReads().sectors
    snapshot.read(name, 1_000, 1_000_000)
    assert.equal(threadReads().sectors, before)
    snapshot.release()
  })
})

describe('a state file with an unknown layout', () => {
  it('has no cache, and is reported once', () => {
    const other = join(directory, 'other')
    mkdirSync(join(other, 'state'), { recursive: true })
    writeFileSync(join(other, 'state', 'data.mdb'), Buffer.alloc(8_192, 1))
    const warnings: string[] = []
    const log = { ...silentLogger, warn: (message: string) => void warnings.push(message) }
    assert.equal(
      LmdbCache.open(other, new FileLoader(), () => null, log),
      null,
    )
    assert.equal(warnings.length, 1)
    assert.match(warnings[0]!, /unknown layout/)
  })
})
