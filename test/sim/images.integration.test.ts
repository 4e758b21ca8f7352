import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { runImages } from './images.ts'

describe('a restore from images under faults', () => {
  // In 344134, the node of an upload restarts before the first chunk.
  for (const seed of [1, 2, 344134])
    it(`ends with equal replicas, seed ${seed}`, async () => assert.equal(await runImages(seed), null))
})
