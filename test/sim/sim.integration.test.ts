import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { runSeed } from './campaign.ts'

describe('a simulated cluster', () => {
  it('runs the same way twice from one seed', async () => {
    const [first, second] = [
      await runSeed({ seed: 3, chaosMs: 3_000 }),
      await runSeed({ seed: 3, chaosMs: 3_000 }),
    ]
    assert.deepEqual(first, second)
    assert.ok(first.workload.acknowledged > 0, 'no call succeeded')
  })
})
