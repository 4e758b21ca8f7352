import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, symlinkSync, unlinkSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { emptyBytes, fromUtf8, toUtf8 } from '../../../../src/base/lib/bytes.ts'
import { LmdbStateStore } from '../../../../src/storage/state/lmdb/lmdb-state.ts'
import { transfer } from '../state-contract.ts'

describe('a snapshot whose staging has failed', () => {
  it('is received when it is offered again after the disk has recovered', async t => {
    const directory = mkdtempSync(join(tmpdir(), 'staging-failure-'))
    const store = new LmdbStateStore({ directory, replicasMax: 2 })
    t.after(async () => {
      await store.close()
      rmSync(directory, { recursive: true })
    })
    const [source, target] = [store.open(1), store.open(2)]
    source.put('key', fromUtf8('value'))
    await source.checkpoint({ index: 5, term: 1, configuration: emptyBytes })
    const snapshot = await source.takeSnapshot()

    const first = target.stage(snapshot.manifest)
    // As on a full disk, the list of synced lengths cannot be created.
    const progress = join(directory, 'staging', '2', snapshot.manifest.id, 'progress')
    symlinkSync(join(directory, 'missing', 'progress'), progress)
    transfer(snapshot, first)
    await assert.rejects(first.verify(), { code: 'STORAGE_FAILED' })
    unlinkSync(progress)

    const second = target.stage(snapshot.manifest)
    transfer(snapshot, second)
    await second.verify()
    await second.install()
    snapshot.release()
    assert.equal(toUtf8(target.get('key')!), 'value')
  })
})
