import assert from 'node:assert/strict'
import { it } from 'node:test'
import { SilentLeaders } from '../../../../src/cluster/node/event-log/silent-leaders.ts'
import type { Leadership } from '../../../../src/core/gossip/member.ts'
import { defaultRaftSettings } from '../../shard/raft-settings.ts'

/** node1 has led shards 0 and 1 in term 4, and a split vote has taken both to term 6. Returns the keys that a winner reports. */
function keysOf(group: number, gossip: readonly Leadership[]): unknown[] {
  const keys: unknown[] = []
  const clock = { now: () => 10_000, wall: () => 0, after: () => () => {} }
  const leaders = new SilentLeaders({
    node: { nodeId: 'node2', clock, raft: defaultRaftSettings, tickMs: 50, heartbeatIntervalMs: 1_000 },
    events: { note: ({ key }) => void keys.push(key) },
    leadsOf: () => gossip,
    leaderOf: () => ({ nodeId: 'node2', term: 6 }),
    downCause: () => undefined,
  })
  leaders.elected({ kind: 'election', group, silent: 'node1', silentMs: 1_500, silentTerm: 4 })
  leaders.check()
  return keys
}

it('the winners of elections report one key, even if gossip lacks the shard of one or has an earlier term', () => {
  const informed = keysOf(
    1,
    [0, 1].map(shard => ({ shard, term: 4 })),
  )
  assert.deepEqual(informed, ['election node1 0 4'])
  assert.deepEqual(keysOf(0, [{ shard: 1, term: 4 }]), informed)
  assert.deepEqual(keysOf(0, [{ shard: 0, term: 2 }]), informed)
})
