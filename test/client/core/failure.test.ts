import assert from 'node:assert/strict'
import { it } from 'node:test'
import { inBandFailure } from '../../../src/client/core/failure.ts'

it('does not take a rejection that depends on the node as the outcome of an earlier attempt', () => {
  const settles = (code: string) =>
    inBandFailure({ code, error: '', leader: '' } as Parameters<typeof inBandFailure>[0]).isFromStateMachine
  const codes = ['CROSS_SHARD', 'LEVEL_TOO_LOW', 'UNKNOWN_COMMAND', 'CONDITION_NOT_MET']
  assert.deepEqual(codes.filter(settles), ['CONDITION_NOT_MET'])
})

it('retries every error of an unavailable node, and none of the state machine', () => {
  const isRetried = (code: string) =>
    inBandFailure({ code, error: '', leader: '' } as Parameters<typeof inBandFailure>[0]).retry !== 'never'
  const retried = ['DOUBLING', 'NO_MAJORITY', 'STALLED', 'NOT_EVERYWHERE', 'OVERLOADED', 'DEADLINE']
  assert.deepEqual([...retried, 'WRONG_TYPE', 'DISK_FULL', 'DENIED'].filter(isRetried), retried)
})

it('does not report a change that is or may be committed as refused', () => {
  for (const code of ['NOT_EVERYWHERE', 'INTERNAL', 'STORAGE_FAILED', 'DEADLINE', 'OUTCOME_UNKNOWN']) {
    const { outcome } = inBandFailure({ code, error: '', leader: '' } as Parameters<typeof inBandFailure>[0])
    assert.equal(outcome, 'unknown', code)
  }
})
