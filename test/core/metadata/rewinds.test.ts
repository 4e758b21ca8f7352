import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { featureLevels } from '../../../src/base/feature-levels.ts'
import { MetaShard } from '../../cluster/node/meta-shard.ts'

describe('a rewind that is being canceled', () => {
  it('can be neither confirmed nor renewed', () => {
    const meta = new MetaShard()
    meta.found().level = featureLevels.rewinds
    const restoreId = 'canceled'
    const renew = () =>
      meta.run('META.RESTORE', {
        note: '{}',
        holdsClients: true,
        replacedStreams: [],
        id: restoreId,
        continues: true,
      })
    meta.run('META.REWIND.START', { restoreId, note: '{}', selection: 'all', resumeCommand: [] })
    renew()
    meta.run('META.REWIND.RELEASE', { restoreId, ifUnchanged: true })
    assert.throws(() => meta.run('META.REWIND.CHANGE', { restoreId, undoMs: 1 }), { code: 'RESTORE_ENDED' })
    assert.throws(renew, { code: 'RESTORE_ENDED' })
  })
})
