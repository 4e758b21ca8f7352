import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import type { Clock } from '../../../../src/base/lib/clock.ts'
import { InheritedPieces } from '../../../../src/cluster/node/transactions/inherited-pieces.ts'
import type { Replica } from '../../../../src/cluster/shard/replica/replica.ts'
import { encodeEnvelope } from '../../../../src/core/commands/machine/envelope.ts'
import { type Holder, Locks } from '../../../../src/core/keyspace/transactions/locks.ts'
import { ManualClock } from '../../../support/manual-clock.ts'

const clock: Clock = { now: () => 0, wall: () => 0, after: () => () => {} }

/** Whether a new leader that has never held a lock defers changes. Its log returns `readable` of its unapplied commands at once. */
function isDeferring(unapplied: readonly string[], readable = unapplied.length): boolean {
  const entries = unapplied.map((command, i) => ({
    index: 2 + i,
    data: encodeEnvelope({ timestampMs: 1, session: null, operations: [{ command, args: [] }], level: 14 }),
  }))
  const log = { lastIndex: () => 1 + entries.length, slice: () => entries.slice(0, readable) }
  const replica = {
    isLeader: true,
    raft: { term: 2, raft: { log } },
    appliedTerm: 1,
    appliedIndex: 1,
    locks: new Locks(),
  }
  return new InheritedPieces({ clock }).isDeferring(replica as unknown as Replica)
}

describe('a new leader', () => {
  it('defers changes behind a piece that it has not applied yet', () => {
    assert.equal(isDeferring(['SET', 'TXN.PREPARE', 'SET']), true)
  })

  it('defers changes if its unapplied log is too long to search', () => {
    assert.equal(isDeferring(['SET', 'SET'], 1), true)
  })

  it('defers nothing in a shard without pieces', () => {
    assert.equal(isDeferring(['SET', 'SET']), false)
  })
})

describe('the changes that a new leader defers', () => {
  /** The leader has not applied its log yet. `catchUp` gives it pieces, with ascending revisions. */
  function startSuccession() {
    const clock = new ManualClock()
    const locks = new Locks()
    const log = { lastIndex: () => 2, slice: () => [] }
    const state = { isLeader: true, raft: { term: 2, raft: { log } }, appliedTerm: 1, appliedIndex: 1, locks }
    const replica = state as unknown as Replica
    const inherited = new InheritedPieces({ clock })
    const resumed: string[] = []
    assert.ok(inherited.isDeferring(replica))
    return {
      clock,
      resumed,
      defer: (id: string) => inherited.defer(replica, { id, resume: () => resumed.push(id || 'SET') }),
      async catchUp(...ids: string[]) {
        for (const [revision, id] of [...ids.entries()].reverse())
          locks.holders.set(id, { revision, writeBytes: id === 'only locks' ? 0 : 1 } as Holder)
        state.appliedTerm = 2
        inherited.progressed(replica)
        await setImmediate()
      },
    }
  }

  it('follow a FINISH that has arrived before its piece was applied, without a timeout', async () => {
    const { resumed, defer, catchUp } = startSuccession()
    defer('')
    defer('first')
    await catchUp('only locks', 'first')
    assert.deepEqual(resumed, ['first', 'SET'])
  })

  it('follow the inherited pieces, which are finished in the order of their PREPAREs', async () => {
    const { resumed, defer, catchUp } = startSuccession()
    await catchUp('first', 'second')
    for (const id of ['new', 'second', '']) defer(id)
    assert.deepEqual(resumed, [])
    defer('first')
    assert.deepEqual(resumed, ['first', 'second', 'new', 'SET'])
  })

  it('keep that order if a piece is not finished in time', async () => {
    const { clock, resumed, defer, catchUp } = startSuccession()
    await catchUp('stuck', 'second', 'third')
    for (const id of ['', 'third', 'second']) defer(id)
    await clock.pass(250)
    assert.deepEqual(resumed, ['second', 'third', 'SET'])
  })
})
