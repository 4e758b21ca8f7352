import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { rareStateNames, runRareState } from './rare-states.ts'

describe('every guarantee holds when', () => {
  for (const name of rareStateNames) it(name, async () => assert.equal(await runRareState(name, 1), null))
})
