import assert from 'node:assert/strict'
import { it } from 'node:test'
import { runPipelineRules } from './pipeline-rules.ts'

// In seed 27, a FINISH reaches a new leader before that has applied its piece. In seed 34058, a shard freezes after a shared
// commit of scripts, of which one does not use it.
for (const seed of [10, 11, 12, 13, 14, 27, 34_058])
  it(`pipelines keep their changes apart, share commits and wait only for what they need (seed ${seed})`, async () => {
    assert.equal(await runPipelineRules(seed), null)
  })
