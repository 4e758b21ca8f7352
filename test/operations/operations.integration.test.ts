import assert from 'node:assert/strict'
import { it } from 'node:test'
import { missingS3 } from '../support/s3-server.ts'
import { isFull } from '../support/scale.ts'
import { planOf, withSteps } from './plan.ts'
import { failureText, runPlan, shortestRun } from './run.ts'

/** A small run takes only these steps: writes, a backup and a disaster in the first plan, and a roll-forward in the second. */
const planWith = (seed: number, steps: string) => (isFull ? planOf(seed) : withSteps(planOf(seed), steps)!)
/** Their nodes run in this process. The first has users, rules and a second operator, and the second has a bucket. */
const plans = [planWith(10, '0,1,2,3,5,15'), planWith(34, '0,1,2,3,4')]
const shrinkMs = 60_000

it('keeps every key, record, setting and offset through random operations', {
  skip: missingS3('minio'),
}, async () => {
  const runs = await Promise.all(plans.map(plan => runPlan(plan)))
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
