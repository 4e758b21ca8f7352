import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { Resolver, type ResolverOptions } from '../../../../src/cluster/node/transactions/resolver.ts'
import { newTransactionId } from '../../../../src/cluster/node/transactions/transaction-ids.ts'
import type { Command } from '../../../../src/core/commands/command.ts'
import { encodeIds } from '../../../../src/core/commands/transactions/messages.ts'
import { MemoryRows } from '../../../../src/core/keyspace/rows/memory-rows.ts'
import { prefixes } from '../../../../src/core/keyspace/rows/rows.ts'
import { transactionLimits } from '../../../../src/core/keyspace/transactions/limits.ts'
import { KeyClaims } from '../../../../src/core/keyspace/transactions/locks.ts'
import { encodeOutcome } from '../../../../src/core/keyspace/transactions/rows.ts'
import { ManualClock } from '../../../support/manual-clock.ts'

const gate = { delayedPrepares: () => [] }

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
      const resolver = new Resolver({ ...options, gate } as unknown as ResolverOptions)
      resolver.review()
      clock.stall(200)
      replica.logClockMs = logMs
      resolver.review()
      assert.equal(resolver.isLockedFor(wanted, 100), isStuck)
    })
})

describe('the removal of old outcomes', () => {
  it('queries a participant once for all shards of the node, and keeps an outcome whose piece remains', async () => {
    const clock = new ManualClock()
    const ids = [1, 2].map(deadlineMs => newTransactionId(deadlineMs, 'n1', new Prng(1)))
    const replicas = ids.map((id, group) => {
      const state = new MemoryRows()
      state.put(prefixes.outcome + id, encodeOutcome({ isCommitted: true, participants: new Map([[7, 1]]) }))
      return { group, halted: null, isLeader: true, logClockMs: 0, locks: { holders: new Map() }, state }
    })
    const sent: string[] = []
    const send = async (shard: number, { name }: Command) => {
      sent.push(`${name} ${shard}`)
      return { reply: { kind: 'value', value: encodeIds([ids[0]!])[0] } }
    }
    const options = { clock, host: { all: () => replicas }, metadata: () => null }
    clock.stall(transactionLimits.forgetMs)
    new Resolver({ ...options, gate, steps: { send, timeMs: 10 } } as unknown as ResolverOptions).review()
    await setImmediate()
    assert.deepEqual(sent, ['TXN.LIST 7', 'TXN.FORGET 1'])
  })
})
