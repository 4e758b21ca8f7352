import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import { execute, plainCall } from '../../src/cluster/node/ports.ts'
import { finish, wait } from './by-hand.ts'
import { keyIn } from './fork.ts'
import { leadersOf, unsettledLeaders } from './leaders.ts'
import { SimCluster, type SimMachine } from './sim-cluster.ts'

const shardCount = 8
const shards = [...Array(shardCount).keys()]

async function boot(seed = 1, before?: (cluster: SimCluster) => void): Promise<SimCluster> {
  const cluster = new SimCluster(seed, { shardCount, surveySpeedup: 1 })
  before?.(cluster)
  assert.ok(await cluster.boot(3))
  assert.equal(await unsettledLeaders(cluster), null)
  return cluster
}

const leadingNodes = (cluster: SimCluster): (string | null)[] => [...new Set(leadersOf(cluster))].sort()
const leadingMachine = (cluster: SimCluster): SimMachine =>
  cluster.machines.find(({ nodeId }) => nodeId === leadersOf(cluster)[0])!

function set({ node }: SimMachine, shard: number): Promise<unknown> {
  return execute(node!, plainCall('SET', [fromUtf8(keyIn(shard, shardCount)), fromUtf8('v')], 5_000))
}

/** Writes to these shards at their leaders, twice per second. */
async function write(cluster: SimCluster, ms: number, written = shards): Promise<void> {
  for (const untilMs = cluster.world.nowMs + ms; cluster.world.nowMs < untilMs; await wait(cluster, 500))
    for (const shard of written) {
      const leader = cluster.machines.find(({ node }) => node?.host.group(shard)?.isLeader)
      if (leader !== undefined) set(leader, shard).catch(() => {})
    }
}

/** Whether the survivors lead every shard. */
const haveLeaders = (survivors: readonly SimMachine[]): boolean =>
  shards.every(shard => survivors.some(({ node }) => node!.host.group(shard)!.isLeader))
const ledBy = ({ node }: SimMachine): number =>
  shards.filter(shard => node!.host.group(shard)!.isLeader).length

describe('the leaders of three simulated nodes', () => {
  it('are on one node, except for a pin, until a fourth node joins', async () => {
    const cluster = await boot()
    const [first] = cluster.machines
    assert.deepEqual(leadingNodes(cluster), ['node1'])
    await finish(cluster, first!.node!.placement.move({ shard: 3, role: 'leader', to: 'node2', from: null }))
    assert.equal(await unsettledLeaders(cluster), null)
    assert.deepEqual(
      leadersOf(cluster),
      shards.map(shard => (shard === 3 ? 'node2' : 'node1')),
    )
    assert.equal(first!.node!.status().rebalance.gatheredOn, 'node1')
    void cluster.add().start({ seeds: [first!.address] })
    assert.ok(await wait(cluster, 60_000, () => cluster.isSettled(4)))
    assert.equal(await unsettledLeaders(cluster), null)
    assert.deepEqual(leadingNodes(cluster), ['node1', 'node2', 'node3', 'node4'])
    assert.equal(first!.node!.status().rebalance.gatheredOn, undefined)
  })

  for (const seed of [1, 2, 3]) {
    it(`elect one successor after a crash, and stay there when the node returns (seed ${seed})`, async () => {
      const cluster = await boot(seed)
      const [victim, ...survivors] = cluster.machines
      victim!.crash()
      cluster.network.resetConnections(victim!.endpoint)
      assert.ok(await wait(cluster, 100, () => haveLeaders(survivors)))
      assert.deepEqual(survivors.map(ledBy).sort(), [0, shardCount])
      const successors = await unsettledLeaders(cluster).then(() => leadersOf(cluster))
      void victim!.start()
      await write(cluster, 15_000)
      assert.deepEqual(leadersOf(cluster), successors)
    })

    it(`elect one successor after the shortest of their timeouts if the node is cut off (seed ${seed})`, async () => {
      const cluster = await boot(seed)
      const [victim, ...survivors] = cluster.machines
      cluster.network.isolate(victim!.address)
      assert.ok(await wait(cluster, 1_200, () => haveLeaders(survivors)))
      assert.deepEqual(survivors.map(ledBy).sort(), [0, shardCount])
    })
  }

  for (const order of [
    [0, 1, 2],
    [0, 2, 1],
    [2, 1, 0],
  ])
    it(`move at most twice in a rolling restart of the nodes ${order}`, async () => {
      const cluster = await boot()
      const terms = () => shards.map(shard => leadingMachine(cluster).node!.host.group(shard)!.raft.term)
      const before = terms()
      for (const machine of order.map(index => cluster.machines[index]!)) {
        await finish(cluster, machine.stop())
        void machine.start()
        assert.ok(await wait(cluster, 30_000, () => cluster.isSettled(3)))
        await wait(cluster, 2_000)
      }
      const moves = new Set(terms().map((term, shard) => term - before[shard]!))
      assert.ok(moves.size === 1 && [...moves][0]! <= (order[0] === 0 ? 2 : 1), `${[...moves]} moves`)
    })

  it('get successors before an election timeout if each survivor ranks itself first', async () => {
    const cluster = await boot()
    const [victim, ...survivors] = cluster.machines
    for (const { node, nodeId } of survivors) node!.gathering.order = () => [nodeId, 'node2', 'node3']
    victim!.crash()
    cluster.network.resetConnections(victim!.endpoint)
    assert.ok(await wait(cluster, 400, () => haveLeaders(survivors)))
  })

  for (const index of [0, 2])
    it(`spread while node${index + 1} does not balance by load, and every node calls that settled`, async () => {
      const cluster = await boot()
      const machine = cluster.machines[index]!
      for (const balancesByLoad of [false, true]) {
        await finish(cluster, machine.stop())
        machine.balancesByLoad = balancesByLoad
        void machine.start()
        assert.ok(await wait(cluster, 30_000, () => cluster.isSettled(3)))
        assert.equal(await unsettledLeaders(cluster), null)
        assert.equal(leadingNodes(cluster).length, balancesByLoad ? 1 : 3)
      }
    })

  it('stay if all disks become slow while another node is too busy to measure its own', async () => {
    const cluster = await boot()
    await write(cluster, 12_000)
    cluster.machines[1]!.busyShare = 0.8
    for (const { diskDelay } of cluster.machines) diskDelay.minMs = 20
    await write(cluster, 15_000)
    assert.deepEqual(leadingNodes(cluster), ['node1'])
  })

  it('leave a node with a slow disk, and do not elect it', async () => {
    const cluster = await boot()
    const [slow] = cluster.machines
    slow!.diskDelay.minMs = 20
    await write(cluster, 15_000)
    assert.equal(await unsettledLeaders(cluster), null)
    const second = leadingMachine(cluster)
    assert.notEqual(second, slow)
    second.crash()
    cluster.network.resetConnections(second.endpoint)
    await wait(cluster, 100)
    const third = cluster.machines.find(each => each !== slow && each !== second)!
    assert.equal(ledBy(third), shardCount)
  })

  it('stay if all disks are slow, even when a restarted node has not measured its own', async () => {
    const cluster = await boot()
    for (const { diskDelay } of cluster.machines) diskDelay.minMs = 20
    await write(cluster, 12_000)
    await finish(cluster, cluster.machines[2]!.stop())
    void cluster.machines[2]!.start()
    await write(cluster, 15_000)
    assert.deepEqual(leadingNodes(cluster), ['node1'])
  })

  it('leave a distant node', async () => {
    const cluster = await boot(1, ({ network, machines }) => {
      const delay = network.delay.bind(network)
      network.delay = (from, to) => delay(from, to) + ([from, to].includes(machines[0]!.address) ? 15 : 0)
    })
    await write(cluster, 15_000)
    assert.equal(await unsettledLeaders(cluster), null)
    assert.notEqual(leadingNodes(cluster)[0], 'node1')
  })

  it('spread within ten seconds when their node is saturated, and gather after minutes of calm', async () => {
    const cluster = await boot()
    const [first] = cluster.machines
    first!.busyShare = 1
    await write(cluster, 10_000)
    assert.deepEqual(leadingNodes(cluster), ['node1', 'node2', 'node3'])
    first!.busyShare = 0
    await wait(cluster, 200_000)
    assert.equal(leadingNodes(cluster).length, 3)
    await wait(cluster, 80_000)
    assert.equal(leadingNodes(cluster).length, 1)
  })

  it('stay together if only a node that leads nothing is saturated', async () => {
    const cluster = await boot()
    cluster.machines[2]!.busyShare = 1
    await write(cluster, 20_000)
    assert.deepEqual(leadingNodes(cluster), ['node1'])
  })

  it('stay together if all nodes are saturated, even when a restarted one has not measured that yet', async () => {
    const cluster = await boot()
    for (const machine of cluster.machines) machine.busyShare = 1
    await write(cluster, 12_000)
    await finish(cluster, cluster.machines[2]!.stop())
    void cluster.machines[2]!.start()
    await write(cluster, 12_000)
    assert.deepEqual(leadingNodes(cluster), ['node1'])
  })

  it('stay together if one shard saturates their node, or if no node has time to spare', async () => {
    const cluster = await boot()
    cluster.machines[0]!.busyShare = 1
    await write(cluster, 20_000, [5, 5, 5, 5])
    assert.deepEqual(leadingNodes(cluster), ['node1'])
    for (const machine of cluster.machines) machine.busyShare = 1
    await write(cluster, 6_000, [5, 5, 5, 5])
    await write(cluster, 20_000)
    assert.deepEqual(leadingNodes(cluster), ['node1'])
  })
})
