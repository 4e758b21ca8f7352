import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import { execute, plainCall } from '../../src/cluster/node/ports.ts'
import { loggedEvents, wrongEventLog } from './event-log.ts'
import { keyIn } from './fork.ts'
import { SimCluster } from './sim-cluster.ts'

const shardCount = 16
const script = 'for n = 1, 20 do redis.call("hincrby", KEYS[1], n, 1) end'

describe('a simulated cluster whose first node leads all busy shards', () => {
  it('spreads them, explains why, stands still through a restart, and uses the load in a join and a leave', async () => {
    const cluster = new SimCluster(1, { shardCount, surveySpeedup: 15 })
    const { world, machines } = cluster
    assert.ok(await cluster.boot(3), 'the cluster boots')
    const node = machines[0]!.node!
    assert.ok(
      await world.run(world.nowMs + 20_000, () => node.status().rebalance.leadersToMove === 0),
      'leaders settle',
    )
    const led = node.status().shards.filter(({ leader }) => leader === node.nodeId)
    assert.equal(led.length, shardCount)
    const hot = led.slice(0, 3).map(({ shardId }) => shardId)
    const leaders = () => hot.map(shard => node.status().shards[shard]!.leader)
    const failures: unknown[] = []
    const load = async (ms: number) => {
      for (const untilMs = world.nowMs + ms; world.nowMs < untilMs; await world.run(world.nowMs + 200))
        for (const shard of hot) {
          const leader = machines.find(each => each.node?.host.group(shard)?.isLeader)?.node
          const args = [script, '1', keyIn(shard, shardCount)].map(text => fromUtf8(text))
          if (leader) execute(leader, plainCall('EVAL', args, 5_000)).catch(error => failures.push(error))
        }
    }

    await load(2_000)
    const [, leaderLoad, followerLoad] = node.loadMeter.report().shards[0]!
    assert.ok(leaderLoad > 4 * followerLoad, `a script costs ${leaderLoad} and ${followerLoad}`)
    const [first, second] = machines[1]!.node!.status().nodes.map(({ loadPercent }) => loadPercent!)
    assert.ok(first! > second! && second! > 0, `${first}, ${second}`)
    machines[0]!.busyShare = 1
    await load(6_000)
    const spread = leaders()
    assert.equal(new Set(spread).size, 3)
    const events = await loggedEvents(machines[0]!, { kinds: ['move'] })
    assert.equal(
      events.filter(({ cause }) => /^balancing by load: node1 had \d+ % of the mean load$/.test(cause))
        .length,
      2,
    )
    assert.deepEqual(failures, [])

    const { loads } = node.controller.metadata!
    machines[1]!.crash()
    await load(3_000)
    void machines[1]!.start({ seeds: [machines[0]!.address] })
    await load(12_000)
    assert.deepEqual([leaders(), node.controller.metadata!.loads], [spread, loads])

    void cluster.add().start({ seeds: [machines[0]!.address] })
    await load(4_000)
    assert.ok(hot.filter(shard => machines[3]!.node!.host.group(shard)).length >= 2, 'busy shards move')
    assert.notDeepEqual(node.controller.metadata!.loads, loads)
    const leaving = node.administration.leave('node2', false)
    await load(4_000)
    await leaving
    assert.deepEqual(leaders().sort(), ['node1', 'node3', 'node4'])
    assert.equal(await wrongEventLog(cluster), null)
    assert.deepEqual(cluster.violations, [])
  })
})
