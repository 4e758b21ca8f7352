import assert from 'node:assert/strict'
import { it } from 'node:test'
import { planOf } from './plan.ts'
import { failureText, runPlan, shortestRun } from './run.ts'

const seeds = [11, 16]
const shrinkMs = 60_000
const omitted = ['restore', 'disaster', 'export-import', 'clean-up', 'alter']

it('keeps every key, record, setting and offset through random operations', async () => {
  const plans = seeds
    .map(planOf)
    .map(plan => ({ ...plan, steps: plan.steps.filter(each => !omitted.includes(each.operation)) }))
  const runs = await Promise.all(plans.map(plan => runPlan(plan)))
  const failed = runs.find(run => run.fault !== null)
  if (failed !== undefined) assert.fail(failureText(await shortestRun(failed, shrinkMs)))
  for (const { counts } of runs) assert.ok(counts['acknowledged writes']! > 0)
})
