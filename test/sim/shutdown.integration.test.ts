import assert from 'node:assert/strict'
import { it } from 'node:test'
import { boot, call, finish, replicaOf, wait } from './by-hand.ts'
import { callOf, send } from './scripted-calls.ts'

it('the only node applies the sweeps that a write has paid for before it ends its watches', async () => {
  const cluster = await boot(1, 1)
  const machine = cluster.machines[0]!
  const node = machine.node!
  const replica = replicaOf(machine)!
  const script = "for i = 1, 1000 do redis.call('set', KEYS[1] .. i, '', 'px', 100) end"
  node.host.sweeps.stop()
  await call(cluster, machine, 'EVAL', script, '1', '{tag}')
  await wait(cluster, 1_500)
  send(machine, callOf('SET', 'paying', '1'))
  assert.ok(await wait(cluster, 1_000, () => replica.raft.lastIndex > replica.appliedIndex + 1))
  const { lastIndex } = replica.raft
  let appliedIndex = 0
  // The watches end right after this callback.
  const redirectClients = async () => {
    appliedIndex = replica.appliedIndex
  }
  await finish(cluster, node.stop(undefined, redirectClients))
  assert.equal(appliedIndex, lastIndex)
})
