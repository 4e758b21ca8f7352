import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { hasCode, RoundhouseError } from '../../../../src/base/errors.ts'
import { type Bytes, emptyBytes, fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import type { Clock } from '../../../../src/base/lib/clock.ts'
import { type Call, plainCall } from '../../../../src/cluster/node/ports.ts'
import { applied, type CallOutcome } from '../../../../src/cluster/node/routing/call-outcome.ts'
import { locate } from '../../../../src/cluster/node/routing/located-call.ts'
import { LockGate } from '../../../../src/cluster/node/transactions/lock-gate.ts'
import type { Replica } from '../../../../src/cluster/shard/replica/replica.ts'
import type { ReadClaim } from '../../../../src/cluster/shard/writes/proposal.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { encodePrepare } from '../../../../src/core/commands/transactions/messages.ts'
import { Locks } from '../../../../src/core/keyspace/transactions/locks.ts'
import { encodePrepared, transactionIdBytes } from '../../../../src/core/keyspace/transactions/rows.ts'

const timeoutMs = 1_000

/** A call waits at the leader of a busy shard for a locked key, and its deadline has long passed. */
function overdue(words: readonly string[], changed: Partial<Call> = {}) {
  let nowMs = 0
  const clock: Clock = { now: () => nowMs, wall: () => nowMs, after: () => () => {} }
  const replica = {
    group: 0,
    isLeader: true,
    suspendsDeadlines: true,
    raft: { term: 1 },
    appliedTerm: 1,
    appliedIndex: 1,
    locks: new Locks(),
    notLeader: () => new RoundhouseError('NOT_LEADER', { shard: 0, leader: null, address: null }),
  }
  const held = new Map([['k', true]])
  replica.locks.keys.add('holder', held)
  const call = { ...plainCall(words[0]!, words.slice(1).map(fromUtf8), timeoutMs), ...changed }
  const part = { shard: 0, command: commands.get(call.command)!, args: call.args }
  const gate = new LockGate(clock, commands)
  const outcomes: CallOutcome[] = []
  gate.enter(replica as unknown as Replica, {
    located: locate(part, call, { clock, timeoutMsMax: timeoutMs, routedUnder: () => 0 }),
    orderKey: undefined,
    submit: settle => settle(applied({ reply: { kind: 'nil' }, revision: 2, lagMs: 0 })),
    done: outcome => outcomes.push(outcome),
  })
  /** Returns the outcomes so far. */
  const review = () => {
    gate.review()
    return outcomes.map(each =>
      'error' in each && hasCode(each.error) ? `${each.status} ${each.error.code}` : each.status,
    )
  }
  nowMs = 30 * timeoutMs
  assert.deepEqual(review(), [])
  return { replica, review, unlock: () => replica.locks.keys.remove('holder', held) }
}

describe('a call that waits for a lock in a busy shard', () => {
  const set = ['SET', 'k', 'v']

  it('outlasts its deadline, and runs when the key is released', () => {
    for (const words of [set, ['GET', 'k']]) {
      const { review, unlock } = overdue(words)
      unlock()
      assert.deepEqual(review(), ['applied'])
    }
  })

  it('times out once the shard is no longer busy', () => {
    const { replica, review } = overdue(set)
    replica.suspendsDeadlines = false
    assert.deepEqual(review(), ['notSent NOT_READY'])
  })

  it('ends if its caller has gone', () => {
    const caller = new AbortController()
    const { review } = overdue(set, { signal: caller.signal })
    caller.abort()
    assert.deepEqual(review(), ['notSent NOT_READY'])
  })

  it('ends if the term changes', () => {
    const { replica, review } = overdue(set)
    replica.raft.term++
    assert.deepEqual(review(), ['notSent NOT_LEADER'])
  })
})

describe('a read that has waited for a lock and moves to a thread', () => {
  it('holds up no transaction, and gets its snapshot between two of them', () => {
    const clock: Clock = { now: () => 0, wall: () => 0, after: () => () => {} }
    const replica = { isLeader: true, raft: { term: 1 }, appliedTerm: 1, appliedIndex: 1, locks: new Locks() }
    const gate = new LockGate(clock, commands)
    const events: string[] = []
    let latest: { readonly settle: (outcome: CallOutcome) => void; readonly claim: ReadClaim | undefined }
    const enter = (name: string, args: readonly Bytes[]) => {
      const part = { shard: 0, command: commands.get(name)!, args }
      gate.enter(replica as unknown as Replica, {
        located: locate(part, plainCall(name, args, timeoutMs), {
          clock,
          timeoutMsMax: timeoutMs,
          routedUnder: () => 0,
        }),
        orderKey: undefined,
        submit(settle, claim) {
          events.push(name)
          latest = { settle, claim }
        },
        done: () => {},
      })
    }
    const review = () => {
      gate.review()
      return events.splice(0)
    }
    const held = { primaryShard: 1, step: 0, locks: new Map([['k', true]]) }
    const lock = (id: string) =>
      replica.locks.note(id, encodePrepared({ ...held, revision: 1, writes: emptyBytes }))
    const piece = { timeMs: 0, seed: 1, level: 5, isIndependent: false, operations: [] }
    const prepare = (id: string) =>
      enter(
        'TXN.PREPARE',
        encodePrepare({
          ...held,
          id: id.repeat(transactionIdBytes),
          mayWait: true,
          isDry: false,
          frees: false,
          takes: false,
          piece,
        }),
      )

    lock('a')
    enter('HGETALL', [fromUtf8('k')])
    prepare('b')
    replica.locks.note('a', null)
    assert.deepEqual(review(), ['HGETALL'])
    const claim = latest!.claim!
    claim.release()
    assert.deepEqual(review(), ['TXN.PREPARE'])
    lock('b')
    latest!.settle(applied({ reply: { kind: 'nil' }, revision: 2, lagMs: 0 }))
    prepare('c')
    claim.whenUnlocked(() => events.push('snapshot'))
    assert.deepEqual(review(), [])
    replica.locks.note('b', null)
    assert.deepEqual(review(), ['snapshot', 'TXN.PREPARE'])
  })
})

describe('a packed write that has met a lock', () => {
  it('runs again when no key is locked, and no new transaction locks one before', () => {
    const clock: Clock = { now: () => 0, wall: () => 0, after: () => () => {} }
    const replica = { isLeader: true, raft: { term: 1 }, appliedTerm: 1, appliedIndex: 1, locks: new Locks() }
    const gate = new LockGate(clock, commands)
    const submitted: { readonly name: string; readonly settle: (outcome: CallOutcome) => void }[] = []
    const enter = (name: string, args: readonly Bytes[]) => {
      const part = { shard: 0, command: commands.get(name)!, args }
      gate.enter(replica as unknown as Replica, {
        located: locate(part, plainCall(name, args, timeoutMs), {
          clock,
          timeoutMsMax: timeoutMs,
          routedUnder: () => 0,
        }),
        orderKey: undefined,
        submit: settle => submitted.push({ name, settle }),
        done: () => {},
      })
    }
    const review = () => {
      gate.review()
      return submitted.splice(0).map(({ name }) => name)
    }
    // The replica leads before it prepares these pieces.
    gate.progressed(replica as unknown as Replica)
    const lockOf = (key: string) => ({ primaryShard: 1, step: 0, locks: new Map([[key, true]]) })
    for (const key of 'ab')
      replica.locks.note(key, encodePrepared({ ...lockOf(key), revision: 1, writes: emptyBytes }))

    enter('KEY.PACKED', ['first', 'MSET', 'arguments'].map(fromUtf8))
    const error = new RoundhouseError('LOCKED', { key: 'a', isExclusive: true })
    submitted.pop()!.settle({ status: 'rejected', error })
    const request = encodePrepare({
      ...lockOf('c'),
      id: 'c'.repeat(transactionIdBytes),
      mayWait: true,
      isDry: false,
      frees: false,
      takes: false,
      piece: { timeMs: 0, seed: 1, level: 5, isIndependent: false, operations: [] },
    })
    enter('TXN.PREPARE', request)
    enter('SET', ['other', 'v'].map(fromUtf8))
    replica.locks.note('a', null)
    assert.deepEqual(review(), ['SET'])
    replica.locks.note('b', null)
    assert.deepEqual(review(), ['KEY.PACKED', 'TXN.PREPARE'])
  })
})
