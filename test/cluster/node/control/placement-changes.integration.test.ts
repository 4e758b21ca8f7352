import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { missingVoters } from '../../../../src/base/api/cluster-readiness.ts'
import { silentLogger } from '../../../../src/base/lib/logger.ts'
import type { ClusterChange } from '../../../../src/cluster/node/control/ports.ts'
import { statusMessage } from '../../../../src/wire/admin/status-messages.ts'
import { SimCluster, type SimMachine, type SimSettings } from '../../../sim/sim-cluster.ts'

class Scene {
  readonly cluster: SimCluster
  readonly warnings: string[] = []

  constructor(settings: Partial<SimSettings>) {
    this.cluster = new SimCluster(1, { shardCount: 2, ...settings }, node => ({
      ...silentLogger,
      warn: message => void this.warnings.push(`${node}: ${message}`),
    }))
  }

  static async of(nodes: number, settings: Partial<SimSettings> = {}): Promise<Scene> {
    const scene = new Scene(settings)
    assert.ok(await scene.cluster.boot(nodes))
    return scene
  }

  machine(nodeId: string): SimMachine {
    return this.cluster.machines.find(each => each.nodeId === nodeId)!
  }

  /** Any running node. */
  get node() {
    return this.cluster.machines.find(({ node }) => node?.isServing())!.node!
  }

  async until(isDone: () => boolean): Promise<void> {
    const { world } = this.cluster
    assert.ok(await world.run(world.nowMs + 60_000, isDone), JSON.stringify(this.cluster.describe()))
  }

  /** Advances the simulated time until the promise settles. */
  async finish<Result>(promise: Promise<Result>): Promise<Result> {
    let isSettled = false
    const settle = () => {
      isSettled = true
    }
    promise.then(settle, settle)
    await this.until(() => isSettled)
    return promise
  }

  setFactor(factor: number): Promise<void> {
    return this.finish(
      this.node.placement.setFactor({ factor, allowLowering: true, allowUnderReplicated: true }),
    )
  }

  settled(members: number): Promise<void> {
    return this.until(() => this.cluster.isSettled(members))
  }

  /** As `shard node`. */
  replicas(): string[] {
    const { shards } = this.node.status()
    return shards.flatMap(({ shardId, voters }) => voters.map(node => `${shardId} ${node}`)).sort()
  }
}

describe('after a change of the replication factor', () => {
  it('a node with the old one in its settings restarts or joins, with a warning', async () => {
    const scene = await Scene.of(3)
    const expected = { replicationFactor: 3 }
    await scene.setFactor(5)
    scene.machine('node3').crash()
    await scene.finish(scene.machine('node3').start({ expected }))
    await scene.finish(scene.cluster.add().start({ expected, seeds: [scene.machine('node1').address] }))
    const warned = scene.warnings.filter(each => each.includes('replication_factor differs'))
    assert.deepEqual(
      warned.map(each => each.split(':')[0]),
      ['node3', 'node4'],
    )
  })

  it('a node that was down during it starts with the new one in its settings', async () => {
    const scene = await Scene.of(3)
    scene.machine('node3').crash()
    await scene.setFactor(5)
    await scene.finish(scene.machine('node3').start({ expected: { replicationFactor: 5 } }))
    assert.ok(!scene.warnings.some(each => each.includes('replication_factor')))
  })

  it('lowering is rejected while a node is down', async () => {
    const scene = await Scene.of(3)
    scene.machine('node3').crash()
    await scene.until(() => scene.node.status().nodes.some(({ state }) => state === 'dead'))
    await assert.rejects(scene.setFactor(1), /node3 is down/)
  })
})

describe('a node that is cut off', () => {
  it('decides nothing about others, not even just after the partition has healed', async () => {
    const scene = await Scene.of(3)
    const { address, node } = scene.machine('node3')
    const { administration, placement } = node!
    scene.cluster.network.isolate(address)
    await scene.until(() => node!.status().nodes.filter(({ state }) => state === 'dead').length === 2)
    const decisions: (() => Promise<unknown>)[] = [
      () => node!.checkStop('node2'),
      () => administration.leave('node2', true, true),
      () => administration.cancelLeave('node2'),
      () => administration.replace('node2', 'node2'),
      () => placement.preview({ add: [], remove: ['node2'], replicationFactor: null }),
      () => placement.move({ shard: 0, role: 'leader', to: 'node3', from: null }),
      () => placement.unpin(null),
      () => placement.setFactor({ factor: 1, allowLowering: true, allowUnderReplicated: true }),
    ]
    for (const decide of decisions) await assert.rejects(scene.finish(decide()), { code: 'NO_MAJORITY' })
    assert.deepEqual(await scene.finish(node!.checkStop('node3')), [], 'it may still be restarted')
    assert.equal(
      await scene.finish(scene.machine('node1').node!.checkStop('node2')).then(each => each.length),
      3,
    )
    scene.cluster.network.heal()
    await assert.rejects(scene.finish(administration.replace('node2', 'node2')))
    await scene.settled(3)
  })
})

describe('a leave', () => {
  it('checks the rules, also against a concurrent one, and can be canceled until the node has left', async () => {
    const scene = await Scene.of(4)
    const { administration, placement } = scene.machine('node1').node!
    const leaving = () => scene.node.status().nodes.flatMap(({ nodeId, leaving }) => (leaving ? nodeId : []))
    await scene.finish(placement.move({ shard: 0, role: 'replica', to: 'node4', from: null }))
    await assert.rejects(scene.finish(administration.leave('node4', false)), /\(rule pins\).*--force/)
    await scene.finish(placement.unpin(null))
    await scene.settled(4)

    await scene.finish(administration.pauseRebalance(true))
    const holders = ['node2', 'node3', 'node4'].filter(node =>
      scene.replicas().some(each => each.endsWith(node)),
    )
    const both = holders.slice(0, 2).map(node => administration.leave(node, false))
    const outcomes = await scene.finish(Promise.allSettled(both))
    assert.match(
      outcomes.map(each => ('reason' in each ? each.reason : '')).join(''),
      /rule replication_factor/,
    )
    await scene.until(() => leaving().length === 1)
    const [leaver] = leaving() as [string]
    for (let i = 0; i < 2; i++) await scene.finish(administration.cancelLeave(leaver))
    await scene.finish(administration.pauseRebalance(false))
    await scene.settled(4)
    assert.ok(scene.node.status().nodes.every(({ state }) => state === 'alive'))

    await scene.finish(administration.leave(leaver, false))
    await scene.until(() => scene.machine(leaver).ended === 'left')
    await assert.rejects(scene.finish(administration.cancelLeave(leaver)), /already left/)
  })
})

describe('a growing cluster', () => {
  it('is not ready until it survives the loss of its first node', async () => {
    const scene = await Scene.of(1, { shardCount: 8 })
    const first = scene.machine('node1')
    await scene.finish(first.node!.administration.pauseRebalance(true))
    for (let i = 0; i < 2; i++) void scene.cluster.add().start({ seeds: [first.address] })
    const status = () => statusMessage(first.node!.status())
    await scene.until(() => status().nodes.filter(({ state }) => state === 'alive').length === 3)
    assert.match(missingVoters(status())!, /^8 of 8 shards/)
    void first.node!.administration.pauseRebalance(false).catch(() => {})
    await scene.until(() => missingVoters(status()) === null)
    first.crash()
    const isLed = ({ leader }: { leader: string | null }) => leader !== null && leader !== 'node1'
    await scene.until(() => {
      const { shards, meta } = scene.machine('node2').node!.status()
      return [...shards, meta].every(isLed)
    })
  })

  it('has a new node reach all members at once, even if its metadata arrives late', async () => {
    const scene = await Scene.of(3)
    const joiner = scene.cluster.add()
    scene.cluster.network.limitBandwidthTo(joiner.address, 1_000)
    void joiner.start({ seeds: [scene.machine('node1').address] })
    await scene.until(() => joiner.node?.status().meta.voters.length === 3)
    const unreachable = joiner.node!.status().nodes.filter(({ isUnreachable }) => isUnreachable)
    assert.deepEqual(unreachable, [])
    await scene.finish(joiner.node!.placement.catchUp())
  })
})

describe('pins', () => {
  it('survive a restart of all nodes, yield to repair, and hold again when their node returns', async () => {
    const scene = await Scene.of(5, { nodeDownAfterMs: 8_000 })
    const { machines } = scene.cluster
    const shard = () => scene.node.status().shards[1]!
    const states = () => scene.node.status().pins!.map(({ state }) => state)
    const isPlaced = () => states().join() === 'placed,placed,placed,placed'
    const [from, ...kept] = shard().voters
    const to = machines.find(({ nodeId }) => !shard().voters.includes(nodeId))!.nodeId
    await scene.finish(scene.node.placement.move({ shard: 1, role: 'replica', to, from: from! }))
    await scene.finish(scene.node.placement.move({ shard: 1, role: 'leader', to, from: null }))
    await scene.until(isPlaced)

    for (const machine of machines) machine.crash()
    await scene.finish(Promise.all(machines.map(machine => machine.start())))
    await scene.until(() => scene.cluster.isSettled(5) && isPlaced())

    scene.machine(to).crash()
    await scene.until(() => shard().voters.length === 3 && !shard().voters.includes(to))
    assert.equal(states().filter(state => state === 'ignored').length, 2)

    await scene.finish(scene.machine(to).start())
    await scene.until(() => scene.cluster.isSettled(5) && isPlaced())
    assert.deepEqual([shard().leader, shard().voters.toSorted()], [to, [to, ...kept].sort()])
  })
})

describe('a preview', () => {
  it('names the moves of a join and a leave that then happen', async () => {
    const scene = await Scene.of(3, { shardCount: 8 })
    const check = async (change: Partial<ClusterChange>, act: () => Promise<unknown>, members: number) => {
      const request = { add: [], remove: [], replicationFactor: null, ...change }
      const { moves, shardsUnmeasured } = await scene.finish(scene.node.placement.preview(request))
      const planned = new Set(scene.replicas())
      for (const { shard, from, to } of moves) planned.add(`${shard} ${to}`).delete(`${shard} ${from}`)
      const { movesDone } = scene.node.controller.metadata!
      await scene.finish(act())
      await scene.settled(members)
      assert.deepEqual([moves.length, shardsUnmeasured], [6, 0])
      assert.deepEqual(scene.replicas(), [...planned].sort())
      assert.equal(scene.node.controller.metadata!.movesDone - movesDone, moves.length)
    }
    const seeds = [scene.machine('node1').address]
    await check({ add: [{ nodeId: 'node4', zone: '' }] }, () => scene.cluster.add().start({ seeds }), 4)
    await check({ remove: ['node2'] }, () => scene.node.administration.leave('node2', false), 3)
  })
})
