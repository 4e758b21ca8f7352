import assert from 'node:assert/strict'
import { it } from 'node:test'
import { runOutage } from './outage.ts'

for (const seed of [1, 2])
  it(`calls on healthy shards succeed while others have no quorum (seed ${seed})`, async () => {
    assert.equal(await runOutage(seed), null)
  })
