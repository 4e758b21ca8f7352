import assert from 'node:assert/strict'
import { it } from 'node:test'
import { runPipelineRules } from './pipeline-rules.ts'

for (let seed = 10; seed < 15; seed++)
  it(`pipelines keep their changes apart, share commits and wait only for what they need (seed ${seed})`, async () => {
    assert.equal(await runPipelineRules(seed), null)
  })
