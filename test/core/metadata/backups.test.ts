import assert from 'node:assert/strict'
import { it } from 'node:test'
import { restoreHold } from '../../../src/core/metadata/backups.ts'

it('a node without metadata holds its clients off with an error that they retry', () => {
  const error = restoreHold(null)
  assert.deepEqual([error?.code, error?.kind, restoreHold({})], ['NOT_READY', 'unavailable', null])
})
