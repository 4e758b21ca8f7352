import assert from 'node:assert/strict'
import { it } from 'node:test'
import { verdictOf } from '../../src/base/api/health/verdict.ts'
import { clockEnvelope } from '../../src/core/commands/machine/machine.ts'
import { statusMessage } from '../../src/wire/admin/status-messages.ts'
import { SimCluster } from './sim-cluster.ts'

it('every node names a replica that has committed entries and applies none, until it continues', async t => {
  const cluster = new SimCluster(5, { shardCount: 4 })
  assert.ok(await cluster.boot(3))
  const { world, machines } = cluster
  const assertAfter = async (ms: number, ...expected: string[]) => {
    await world.run(world.nowMs + ms)
    for (const { node } of machines) {
      const { state, findings } = verdictOf(statusMessage(node!.status()))
      const messages = findings.filter(({ code }) => code === 'replicas_stuck').map(({ message }) => message)
      assert.deepEqual([state, ...messages], expected, JSON.stringify(findings))
    }
  }
  const find = (isLeader: boolean) => machines.find(({ node }) => node!.host.group(2)!.isLeader === isLeader)!
  const write = () => find(true).node!.host.group(2)!.writes.proposeOwn(clockEnvelope(0))
  await assertAfter(20_000, 'healthy')
  for (const [isLeader, state] of [
    [false, 'degraded'],
    [true, 'unavailable'],
  ] as const) {
    const { node, nodeId } = find(isLeader)
    const { mock } = t.mock.method(node!.host.group(2)!, 'applyCommitted', () => true)
    write()
    // A leader that applies sees earlier that its follower is behind.
    await assertAfter(5_000, isLeader ? 'healthy' : 'degraded')
    await assertAfter(15_000, state, `${nodeId} is not applying the committed writes of shard 2`)
    mock.restore()
    write()
    await assertAfter(8_000, 'healthy')
  }
})
