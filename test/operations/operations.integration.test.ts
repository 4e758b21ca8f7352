import assert from 'node:assert/strict'
import { it } from 'node:test'
import { missingS3 } from '../support/s3-server.ts'
import { planOf, withSteps } from './plan.ts'
import { failureText, runPlan, shortestRun } from './run.ts'

/** Their nodes run in this process. The first has users, rules and a second operator, and the second has a bucket. */
const seeds = [10, 34]
const shrinkMs = 60_000

it('keeps every key, record, setting and offset through random operations', {
  skip: missingS3('minio'),
}, async () => {
  const runs = await Promise.all(seeds.map(seed => runPlan(planOf(seed))))
  const failed = runs.find(run => run.fault !== null)
  if (failed !== undefined) assert.fail(failureText(await shortestRun(failed, shrinkMs)))
  for (const { counts } of runs) assert.ok(counts['acknowledged writes']! > 0)
  assert.ok(runs.some(({ counts }) => counts['roll-forwards']! > 0))
})

it('keeps its quiet clients while every node is replaced', async () => {
  const run = await runPlan(withSteps(planOf(7), '0,2,9')!)
  if (run.fault !== null) assert.fail(failureText(run))
  assert.equal(run.counts['replace-nodes'], 1)
})
