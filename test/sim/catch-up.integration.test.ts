import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { outages, runCatchUp } from './catch-up.ts'

describe('a node that returns to large shards under steady writes', () => {
  for (const [seed, outage] of outages.entries())
    it(`catches up after the outage: ${outage}`, async () => assert.equal(await runCatchUp(seed), null))

  it('needs no second snapshot if the journal is still too full when it is in sync again', async () => {
    for (const seed of [87_655, 87_731, 88_783, 88_933, 91_303]) assert.equal(await runCatchUp(seed), null)
  })

  it('needs no second snapshot if its first acknowledgment to a new leader is late', async () => {
    assert.equal(await runCatchUp(387_507), null)
  })
})
