import assert from 'node:assert/strict'
import { it } from 'node:test'
import { MemoryRows } from '../../../src/core/keyspace/rows/memory-rows.ts'
import { Overlay } from '../../../src/core/keyspace/rows/overlay.ts'
import { setLimits } from '../../support/limits/shrink.ts'

it('an overlay forgets the order of committed keys, however few they were', t => {
  t.after(setLimits(new Map([['core/keyspace/rows/key-order:searchedMax', 1]])))
  const rows = new Overlay(new MemoryRows())
  const keysAfterPutting = (...keys: string[]) => {
    for (const key of keys) rows.put(key, Uint8Array.of(1))
    return rows.range('r', 's').map(row => row.key)
  }
  assert.deepEqual(keysAfterPutting('ra', 'rb'), ['ra', 'rb'])
  rows.commit()
  assert.deepEqual(keysAfterPutting('rc', 'rd'), ['ra', 'rb', 'rc', 'rd'])
})
