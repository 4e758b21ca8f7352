import assert from 'node:assert/strict'
import { it } from 'node:test'
import { inBandFailure } from '../../../src/client/core/failure.ts'

it('does not take CROSS_SHARD as the outcome of an earlier attempt, which may have committed', () => {
  const settles = (code: string) =>
    inBandFailure({ code, error: '', leader: '' } as Parameters<typeof inBandFailure>[0]).isFromStateMachine
  assert.deepEqual(['CROSS_SHARD', 'CONDITION_NOT_MET'].map(settles), [false, true])
})
