import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { accidents } from './accidents.ts'

describe('the cluster detects and reports it when', () => {
  for (const [name, run] of Object.entries(accidents))
    it(name, async () => assert.deepEqual([await run(1), await run(2)], [null, null]))
})
