import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { SmallDisk } from '../support/small-disk.ts'
import { diskOperations } from './operations/disks.ts'
import { firstDiskSeed, planOf } from './plan.ts'
import { failureText, runPlan } from './run.ts'

describe('a cluster whose clients have filled all disks', () => {
  const probe = SmallDisk.create(4096)
  probe?.remove()
  const skip = probe === null && 'this process may not mount a small file system'

  for (const [i, remedy] of Object.keys(diskOperations).entries())
    it(`recovers under load: ${remedy}`, { skip }, async () => {
      const run = await runPlan(planOf(firstDiskSeed + i))
      if (run.fault !== null) assert.fail(failureText(run))
      assert.equal(run.counts[remedy], 1)
    })
})
