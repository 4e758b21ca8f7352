import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { Clock } from '../../../../src/base/lib/clock.ts'
import { InheritedPieces } from '../../../../src/cluster/node/transactions/inherited-pieces.ts'
import type { Replica } from '../../../../src/cluster/shard/replica/replica.ts'
import { encodeEnvelope } from '../../../../src/core/commands/machine/envelope.ts'
import { Locks } from '../../../../src/core/keyspace/transactions/locks.ts'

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
  return new InheritedPieces(clock).isDeferring(replica as unknown as Replica)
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
