import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../../../src/base/errors.ts'
import { applied, type CallOutcome, type Failure } from '../../../../src/cluster/node/routing/call-outcome.ts'
import {
  type Facts,
  mayAbort,
  type NextSteps,
  nextSteps,
  type Pending,
  type Verdict,
} from '../../../../src/cluster/node/transactions/next-steps.ts'
import { conflict } from '../../../../src/core/commands/transactions/participant.ts'

const failures = {
  conflict: { status: 'rejected', error: conflict('a key is locked') },
  rejected: { status: 'rejected', error: new RoundhouseError('NO_SUCH_KEY', { key: 'k' }) },
  notSent: { status: 'notSent', error: new RoundhouseError('NO_LEADER', { shard: 3 }) },
  unknown: { status: 'unknown', error: new RoundhouseError('OUTCOME_UNKNOWN', { why: 'lost' }) },
} satisfies Record<string, Failure>
type FailureName = keyof typeof failures

const outcomeOf = (name: string): CallOutcome<Verdict> =>
  failures[name as FailureName] ?? applied(name as Verdict)
const preparing = (shards: number[], mayWait = true, later: number[] = [], width = 3): Pending => ({
  name: 'preparing',
  shards,
  later,
  mayWait,
  width,
})
const releasing: Pending = { name: 'releasing', shards: [2], next: preparing([1], true, [2]) }
const committing: Pending = { name: 'committing' }
const completing: Pending = { name: 'completing' }
const resolving = (cause: FailureName): Pending => ({ name: 'resolving', cause: failures[cause] })
const fetching: Pending = { name: 'fetching' }

function textOf({ state, finish }: NextSteps): string {
  const words: string[] = [state.name]
  if ('shards' in state) words.push(state.shards.join(','))
  if (state.name === 'preparing' && state.later.length > 0) words.push(`then ${state.later}`)
  if (state.name === 'releasing') words.push(`for ${textOf({ state: state.next })}`)
  if (state.name === 'resolving') words.push(state.cause.status)
  if (state.name === 'failed') words.push(state.failure.status)
  return words.join(' ') + (finish === undefined ? '' : `; ${finish}`)
}

const usual: Facts = { hasSession: false, needsReplies: true, hasTime: true }
const hasSession = true

const table: readonly (readonly [state: Pending, outcomes: string, next: string, facts?: Partial<Facts>])[] =
  [
    [preparing([0, 1, 2]), 'ok ok ok', 'open'],
    [preparing([0, 1, 2]), 'ok conflict ok', 'releasing 2 for preparing 1 then 2'],
    [preparing([0, 1, 2]), 'conflict ok conflict', 'releasing 1,2 for preparing 0 then 1,2'],
    [preparing([0, 1, 2], false), 'ok conflict ok', 'aborted; abort'],
    [preparing([0, 1, 2]), 'conflict rejected ok', 'failed rejected; abort'],
    [preparing([0, 1, 2]), 'ok ok notSent', 'failed notSent; abort'],
    [preparing([0, 1, 2]), 'ok unknown ok', 'aborted; abort'],
    [preparing([1], true, [2, 4]), 'ok', 'preparing 2,4'],
    [preparing([1], true, [2, 4]), 'conflict', 'aborted; abort'],
    [preparing([0, 1], true, [2, 3, 4], 2), 'ok ok', 'preparing 2,3 then 4'],
    [preparing([0, 1], true, [2, 3, 4], 2), 'conflict ok', 'releasing 1 for preparing 0 then 1,2,3,4'],

    [releasing, 'ok', 'preparing 1 then 2'],
    [releasing, 'notSent', 'failed notSent; abort'],
    [releasing, 'unknown', 'aborted; abort'],

    [committing, 'committed', 'done; commit'],
    [committing, 'superseded', 'done; resolve', { hasSession }],
    [committing, 'notSent', 'failed notSent; abort'],
    [committing, 'notSent', 'failed notSent; abort', { hasSession, hasTime: false }],
    [committing, 'conflict', 'resolving rejected', { hasSession }],
    [committing, 'rejected', 'resolving rejected'],
    [committing, 'rejected', 'failed rejected; resolve', { hasSession }],
    [committing, 'unknown', 'resolving unknown'],
    [committing, 'unknown', 'failed unknown; resolve', { hasTime: false }],

    [completing, 'ok ok', 'done; commit'],
    [completing, 'conflict ok', 'resolving rejected'],
    [completing, 'unknown rejected', 'resolving rejected'],
    [completing, 'unknown ok', 'resolving unknown', { hasTime: false }],
    [completing, 'ok unknown', 'resolving unknown'],
    [completing, 'ok unknown', 'failed unknown; resolve', { hasTime: false }],
    [completing, 'notSent unknown', 'failed notSent; abort'],
    [completing, 'ok notSent', 'failed notSent; abort'],

    [resolving('unknown'), 'committed', 'done; commit'],
    [resolving('unknown'), 'committed', 'fetching; commit', { hasSession }],
    [resolving('unknown'), 'committed', 'done; commit', { hasSession, needsReplies: false }],
    [resolving('unknown'), 'aborted', 'aborted; abort'],
    [resolving('unknown'), 'forgotten', 'failed unknown; abort'],
    [resolving('unknown'), 'notSent', 'failed unknown'],
    [resolving('unknown'), 'unknown', 'failed unknown'],
    [resolving('conflict'), 'aborted', 'aborted; abort'],
    [resolving('conflict'), 'forgotten', 'aborted; abort'],
    [resolving('rejected'), 'aborted', 'failed rejected; abort'],
    [resolving('rejected'), 'committed', 'done; commit'],

    [fetching, 'committed', 'done'],
    [fetching, 'notSent', 'failed unknown'],
    [fetching, 'rejected', 'failed unknown'],
  ]

describe('the next steps of a coordinator', () => {
  for (const [state, outcomes, next, facts] of table)
    it(`${textOf({ state })} + ${outcomes} ${JSON.stringify(facts ?? {})} → ${next}`, () => {
      assert.equal(textOf(nextSteps(state, outcomes.split(' ').map(outcomeOf), { ...usual, ...facts })), next)
    })

  it('never drop a piece while a COMMIT may still take effect', () => {
    for (let bits = 0; bits < 8; bits++) {
      const facts = { hasSession: (bits & 1) > 0, needsReplies: (bits & 2) > 0, hasTime: (bits & 4) > 0 }
      const inDoubt: NextSteps[] = [
        nextSteps(committing, [failures.unknown], facts),
        nextSteps(completing, [failures.conflict, failures.unknown], facts),
        ...Object.values(failures).map(failure => nextSteps(resolving('unknown'), [failure], facts)),
      ]
      for (const { state, finish } of inDoubt) {
        assert.ok(finish === undefined || finish === 'resolve')
        assert.equal(mayAbort(state), false)
      }
    }
    assert.equal(mayAbort(committing), false)
  })
})
