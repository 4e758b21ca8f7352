import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { RebalancePlan } from '../../src/base/api/placement.ts'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import { Prng } from '../../src/base/lib/prng.ts'
import { execute, plainCall } from '../../src/cluster/node/ports.ts'
import { metaGroup } from '../../src/core/metadata/metadata.ts'
import { zipfianBytes } from '../core/ring/cluster.ts'
import { loggedEvents, wrongEventLog } from './event-log.ts'
import { keyIn } from './fork.ts'
import { SimCluster, type SimMachine } from './sim-cluster.ts'

const shardCount = 32
const sum = (values: readonly number[]) => values.reduce((all, value) => all + value, 0)

/** Five nodes with unequal disks, which Zipfian shards fill to about a third. Rebalancing is paused. */
async function skewed(seed: number) {
  const cluster = new SimCluster(seed, { shardCount, sizedBytesMin: 10_000 })
  const { world, machines } = cluster
  const disks = [500_000, 600_000, 700_000, 800_000, 900_000]
  const isBooted = await cluster.boot(5, (machine, i) => {
    machine.capacityBytes = disks[i]!
  })
  assert.ok(isBooted, 'the cluster boots')
  const node = () => machines.find(({ node }) => node?.isServing())!.node!
  const finish = async <Result>(promise: Promise<Result>) => {
    let isDone = false
    const done = promise.finally(() => {
      isDone = true
    })
    assert.ok(await world.run(world.nowMs + 30_000, () => isDone), 'the call ends')
    return done
  }
  const pass = (ms: number) => world.run(world.nowMs + ms)
  const pause = (isPaused: boolean) => finish(node().controller.execute('META.PAUSE', { isPaused }))
  const shardBytes = zipfianBytes(new Prng(seed), shardCount, 0.8, 64_000)
  const call = (command: string, shard: number, ...args: Uint8Array[]) =>
    finish(execute(node(), plainCall(command, [fromUtf8(keyIn(shard, shardCount)), ...args], 5_000)))
  const write = async (fill: number) => {
    for (const [shard, bytes] of shardBytes.entries())
      await call('SET', shard, new Uint8Array(bytes).fill(fill))
  }
  await pause(true)
  await write(1)
  await pass(70_000)
  const bytesOn = ({ node }: SimMachine) => sum(shardBytes.filter((_, shard) => node!.host.group(shard)))
  const meanUse = () => sum(machines.map(bytesOn)) / sum(machines.map(each => each.capacityBytes!))
  const metaLeader = () => machines.find(({ node }) => node?.host.group(metaGroup)?.isLeader)!
  return {
    cluster,
    node,
    pass,
    pause,
    write,
    bytesOn,
    meanUse,
    metaLeader,
    fullest: () => Math.max(...machines.map(each => bytesOn(each) / each.capacityBytes!)) / meanUse(),
    preview: (...add: string[]) =>
      finish(
        node().placement.preview({
          add: add.map(nodeId => ({ nodeId, zone: '' })),
          remove: [],
          replicationFactor: null,
        }),
      ),
    settle: async () => {
      await pass(1_000)
      const isSettled = await world.run(world.nowMs + 120_000, () => cluster.isSettled(machines.length))
      assert.ok(isSettled, JSON.stringify(cluster.describe()))
      await pass(2_000)
    },
    /** The replicas that have been created since the event `after`, as `shard node`, and the causes. */
    moves: async (after: number) => {
      const events = await loggedEvents(metaLeader(), { after, kinds: ['move'] })
      const copies = events.flatMap(({ shard, message }) => {
        const nodes = / to (.*) in /.exec(message)?.[1]?.split(', ') ?? []
        return shard === metaGroup ? [] : nodes.map(each => `${shard} ${each}`)
      })
      return { copies: copies.sort(), causes: events.map(({ cause }) => cause) }
    },
    lastEvent: async () => Math.max(...(await loggedEvents(metaLeader())).map(({ id }) => id!)),
    check: async (fill: number) => {
      for (const [shard, bytes] of shardBytes.entries()) {
        const { reply } = await call('GET', shard)
        const value = reply.kind === 'value' ? reply.value : []
        assert.ok(value.length === bytes && value.every(each => each === fill), `shard ${shard}`)
      }
      assert.equal(await wrongEventLog(cluster), null)
      assert.deepEqual(cluster.violations, [])
    },
  }
}

const named = ({ moves }: RebalancePlan) => moves.map(({ shard, to }) => `${shard} ${to}`).sort()

describe('a simulated cluster with Zipfian shards and unequal disks', () => {
  it('evens out as previewed, then writes no metadata, and copies little more than its share to a new node', async () => {
    const sim = await skewed(3)
    const { cluster } = sim
    assert.ok(sim.fullest() > 1.3, `before: ${sim.fullest()}`)
    const [planned, start] = [await sim.preview(), await sim.lastEvent()]
    await sim.pause(false)
    await sim.settle()
    assert.ok(sim.fullest() <= 1.2, `after: ${sim.fullest()}`)
    const { copies, causes } = await sim.moves(start)
    assert.deepEqual(copies, named(planned))
    assert.match(causes.join('\n'), /^balancing by size: node\d held 1\d\d % of its share of the bytes$/m)

    const metaIndex = () => sim.metaLeader().node!.host.group(metaGroup)!.raft.lastIndex
    const index = metaIndex()
    for (const fill of [2, 3]) {
      await sim.write(fill)
      await sim.pass(25_000)
    }
    assert.equal(metaIndex(), index)

    const [joining, rest] = [await sim.preview('node6'), await sim.lastEvent()]
    const added = cluster.add()
    added.capacityBytes = 700_000
    void added.start({ seeds: [cluster.machines[0]!.address] })
    await sim.settle()
    assert.deepEqual((await sim.moves(rest)).copies, named(joining))
    await sim.pass(40_000)
    assert.ok(sim.fullest() <= 1.2, `joined: ${sim.fullest()}`)
    const { moves } = await sim.preview()
    assert.deepEqual(moves, [])
    const copied = joining.bytes / (sim.meanUse() * added.capacityBytes)
    assert.ok(copied > 0.8 && copied < 1.15, `copied: ${copied}`)
    const { bytes } = sim
      .node()
      .status()
      .nodes.find(({ nodeId }) => nodeId === 'node6')!
    const reported = bytes!.data! / sim.bytesOn(added)
    assert.ok(reported >= 1 && reported < 1.25, `reported: ${reported}`)
    await sim.check(3)
  })

  it('completes the same moves after the meta leader crashes among them', async () => {
    const sim = await skewed(2)
    const { world, machines } = sim.cluster
    const [planned, start] = [await sim.preview(), await sim.lastEvent()]
    await sim.pause(false)
    const leader = sim.metaLeader()
    assert.ok(await world.run(world.nowMs + 5_000, () => leader.node!.controller.hasOpenWork), 'moves start')
    leader.crash()
    await sim.pass(10_000)
    void leader.start({ seeds: machines.map(({ address }) => address) })
    await sim.settle()
    assert.deepEqual((await sim.moves(start)).copies, named(planned))
    assert.ok(sim.fullest() <= 1.2, `after: ${sim.fullest()}`)
    await sim.check(1)
  })
})
