import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Resolver } from '../../../../src/cluster/node/transactions/resolver.ts'
import type { Steps } from '../../../../src/cluster/node/transactions/steps.ts'
import { KeyClaims } from '../../../../src/core/keyspace/transactions/locks.ts'
import { ManualClock } from '../../../support/manual-clock.ts'

describe('a lock that a follower has held for 200 ms', () => {
  const cases = [
    { has: 'applied its whole log', lastIndex: 5, logMs: 0, isStuck: true },
    { has: 'entries to apply, which may release it', lastIndex: 6, logMs: 10, isStuck: false },
    { has: 'applied much later entries', lastIndex: 6, logMs: 150, isStuck: true },
  ]
  for (const { has, lastIndex, logMs, isStuck } of cases)
    it(`is ${isStuck ? '' : 'not '}stuck if the follower has ${has}`, () => {
      const clock = new ManualClock()
      const wanted = new Map([['key', true]])
      const keys = new KeyClaims<string>()
      keys.add('id', wanted)
      const locks = { size: 1, keys, holders: new Map([['id', { writeBytes: 1 }]]) }
      const replica = { group: 0, halted: null, appliedIndex: 5, raft: { lastIndex }, logClockMs: 0, locks }
      const options = { clock, host: { all: () => [replica] }, metadata: () => null }
      const resolver = new Resolver({ options } as unknown as Steps, { delayedPrepares: () => [] })
      resolver.review()
      clock.stall(200)
      replica.logClockMs = logMs
      resolver.review()
      assert.equal(resolver.isLockedFor(wanted, 100), isStuck)
    })
})
