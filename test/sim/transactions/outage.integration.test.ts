import assert from 'node:assert/strict'
import { it } from 'node:test'
import { runOutage } from './outage.ts'

// In 343657, one node hears of the healed partition later than the others.
for (const seed of [1, 343657])
  it(`calls on healthy shards succeed while others have no quorum (seed ${seed})`, async () => {
    assert.equal(await runOutage(seed), null)
  })
