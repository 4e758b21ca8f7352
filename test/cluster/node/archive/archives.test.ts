import assert from 'node:assert/strict'
import { it } from 'node:test'
import { Archives } from '../../../../src/cluster/node/archive/archives.ts'
import type { NodeContext } from '../../../../src/cluster/node/routing/context.ts'
import type { Journal } from '../../../../src/cluster/shard/ports.ts'
import type { Replica } from '../../../../src/cluster/shard/replica/replica.ts'
import { ManualClock } from '../../../support/manual-clock.ts'

it('a move waits at most 30 s for an archive, however many members it removes', async () => {
  const clock = new ManualClock()
  const metadata = () => ({ archives: [{ id: 'a' }], settings: { shardCount: 1 } })
  const archives = new Archives({ clock, metadata } as unknown as NodeContext, {} as Journal)
  const leader = { group: 0, raft: { firstIndex: 50 }, configuration: { index: 60 } }
  const waits = (operation: number) => archives.delaysRemoval(leader as unknown as Replica, operation)
  assert.equal(waits(1), true)
  await clock.pass(29_999)
  assert.equal(waits(1), true)
  await clock.pass(1)
  leader.configuration.index++
  assert.deepEqual([waits(1), waits(2)], [false, true])
})
