import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { runStagedDoubling, stagedDoublingNames } from './staged.ts'

describe('a doubling is safe if', () => {
  for (const name of stagedDoublingNames)
    it(name, async () => assert.equal(await runStagedDoubling(name, 1), null))
})
