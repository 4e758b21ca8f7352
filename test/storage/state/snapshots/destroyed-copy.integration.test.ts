import assert from 'node:assert/strict'
import { mkdtempSync, readdirSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { emptyBytes, fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { pack } from '../../../../src/base/lib/packed.ts'
import { Keyspace } from '../../../../src/core/keyspace/keyspace.ts'
import { encodeRecord } from '../../../../src/core/keyspace/streams/record.ts'
import { LmdbStateStore } from '../../../../src/storage/state/lmdb/lmdb-state.ts'

describe('the copy of a replica that is destroyed meanwhile', () => {
  it('fails instead of omitting the record files', async t => {
    const directory = mkdtempSync(join(tmpdir(), 'destroyed-copy-'))
    t.after(() => rmSync(directory, { recursive: true }))
    const store = new LmdbStateStore({ directory, replicasMax: 2 })
    const state = store.open(1)
    const keyspace = new Keyspace(state)
    keyspace.startEntry(3, 1_000)
    const record = encodeRecord({ value: fromUtf8('a'), key: null, headers: [], type: 0 })
    keyspace.partitions.append({ stream: 9, partition: 0 }, fromUtf8('s/0'), [pack([record])])
    await state.checkpoint({ index: 3, term: 1, configuration: emptyBytes })

    const [copy] = await Promise.allSettled([state.takeSnapshot(), store.destroy(1)])
    await store.close()
    const outcome =
      copy.status === 'rejected' ? copy.reason.code : copy.value.manifest.parts.map(({ name }) => name)
    assert.equal(outcome, 'NO_SUCH_TRANSFER')
    assert.deepEqual(readdirSync(join(directory, 'snapshots')), [])
  })
})
