import assert from 'node:assert/strict'
import { it } from 'node:test'
import { boot, finish, wait } from '../by-hand.ts'
import { hasShards, requestShards } from './double-shards.ts'

it('a rewind that arrives while the shards split starts afterward, under the same session', async () => {
  const cluster = await boot(1, 1)
  const node = cluster.machines[0]!.node!
  const id = Buffer.alloc(16, 1)
  id.writeUIntBE(Math.floor(cluster.world.wallMs), 0, 6)
  const request = { restoreId: 'first', note: '{}', selection: 'all', resumeCommand: ['restore'] }
  const start = () => finish(cluster, node.rewinds.hold(request, { id, sequence: 1, ackedBelow: 1 }))
  const phase = () => node.controller.metadata!.doubling?.phase
  await requestShards(cluster, 2)
  assert.ok(await wait(cluster, 5_000, () => phase() === 'splitting'))
  // The meta shard rejects the first attempts with DOUBLING, and the node repeats them.
  assert.equal((await start()).rewind.phase, 'holding')
  assert.ok(hasShards(cluster, 2))
  assert.equal((await start()).rewind.phase, 'holding')
})
