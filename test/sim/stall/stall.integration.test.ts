import assert from 'node:assert/strict'
import { it } from 'node:test'
import { runStall } from './stall.ts'

const seeds = Array.from({ length: Number(process.env.SIM_SEEDS ?? 3) }, (_, i) => i + 1)

for (const seed of seeds)
  it(`other shards serve and healthy members stay while a shard is stalled (seed ${seed})`, async () => {
    assert.equal(await runStall(seed), null)
  })
