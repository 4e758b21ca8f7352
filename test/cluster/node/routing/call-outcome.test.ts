import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { type ErrorCode, outcomeUnknown, RemoteError, RoundhouseError } from '../../../../src/base/errors.ts'
import {
  afterUnknown,
  failureOf,
  mayResend,
  partlyFailed,
  withDoubtShown,
} from '../../../../src/cluster/node/routing/call-outcome.ts'

const remote = (code: ErrorCode) => failureOf(new RemoteError(code, code))

describe('the outcome of a call', () => {
  const table = [
    ['NOT_LEADER', 'notSent', 'always'],
    ['UNREACHABLE', 'notSent', 'always'],
    ['QUARANTINED', 'notSent', 'always'],
    ['OVERLOADED', 'notSent', 'never'],
    ['DISK_FULL', 'notSent', 'never'],
    ['LEVEL_TOO_LOW', 'notSent', 'never'],
    ['WRONG_TYPE', 'rejected', 'never'],
    ['REPLY_TOO_LARGE', 'rejected', 'never'],
    ['CONFLICT', 'rejected', 'never'],
    ['DEADLINE', 'unknown', 'if repeatable'],
    ['OUTCOME_UNKNOWN', 'unknown', 'if repeatable'],
    ['STORAGE_FAILED', 'unknown', 'if repeatable'],
  ] as const
  for (const [code, status, resent] of table)
    it(`is ${status} after ${code} from another node, and the call is sent again ${resent}`, () => {
      const failure = remote(code)
      assert.equal(failure.status, status)
      assert.deepEqual(
        [mayResend(failure, false), mayResend(failure, true)],
        [resent === 'always', resent !== 'never'],
      )
    })

  it('begins with "outcome unknown" for the client of a write that may have been applied', () => {
    const shown = (error: Error, isDefinite?: boolean) =>
      withDoubtShown(failureOf(error, isDefinite)).error.message
    const failed = new RoundhouseError('STORAGE_FAILED', { what: 'journal', why: 'EIO' })
    const late = new RoundhouseError('DEADLINE', { afterMs: 1, what: 'a call' })
    assert.match(shown(late), /^outcome unknown: deadline exceeded/)
    assert.match(shown(failed), /^outcome unknown: storage failed/)
    assert.match(shown(failed, true), /^storage failed/)
  })

  it('is definite or not as the local replica says, whatever the code', () => {
    assert.equal(failureOf(remote('STORAGE_FAILED').error, true).status, 'notSent')
    assert.equal(failureOf(remote('SHUTTING_DOWN').error, false).status, 'unknown')
  })

  it('stays unknown after a failed retry, unless a session has stored the rejection', () => {
    const after = (code: ErrorCode, hasSession: boolean) =>
      afterUnknown(remote('DEADLINE'), remote(code), hasSession).status
    assert.deepEqual(
      [
        after('NO_LEADER', true),
        after('CONFLICT', true),
        after('WRONG_TYPE', false),
        after('WRONG_TYPE', true),
      ],
      ['unknown', 'unknown', 'unknown', 'rejected'],
    )
  })
})

it('an unknown outcome that quotes another one says so only once', () => {
  const advice = 'the write may or may not have been applied'
  const start = 'outcome unknown: DEL is not atomic across its 2 shards, and one part failed'
  const late = new RoundhouseError('DEADLINE', { afterMs: 5, what: 'a call' })
  assert.deepEqual(
    [outcomeUnknown('lost'), late].map(error => partlyFailed('DEL', 2, error).message),
    [`${start}: lost; ${advice}`, `${start}: deadline exceeded after 5 ms: a call; ${advice}`],
  )
})
