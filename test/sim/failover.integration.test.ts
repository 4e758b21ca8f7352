import assert from 'node:assert/strict'
import { it } from 'node:test'
import { runFailover } from './failover.ts'

const seeds = Array.from({ length: Number(process.env.SIM_SEEDS ?? 16) }, (_, i) => i)

for (const seed of seeds)
  it(`a single fault makes no healthy shard wait for an election timeout (seed ${seed})`, async () => {
    assert.equal(await runFailover(seed), null)
  })

it('a node without a replica sends no write to a frozen voter while gossip names no leader', async () => {
  assert.equal(await runFailover(68_036), null)
})
