import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { childLimits } from '../../../src/cluster/shard/doubling/children.ts'
import { metaGroup } from '../../../src/core/metadata/metadata.ts'
import { call, deadMs, replicaOf, settleMs, wait } from '../by-hand.ts'
import { SimCluster, type SimMachine } from '../sim-cluster.ts'
import { doubleShards, requestShards } from './double-shards.ts'

const keys = Array.from({ length: 1_000 }, (_, i) => `key:${i}`)

async function boot(shardCount = 1, coldStore: SimCluster['settings']['coldStore'] = null) {
  const cluster = new SimCluster(1, { shardCount, isWatched: false, coldStore })
  assert.ok(await cluster.boot(3))
  await wait(cluster, 1_000)
  const leader = cluster.machines.find(each => replicaOf(each)!.isLeader)!
  const followers = cluster.machines.filter(each => each !== leader) as [SimMachine, SimMachine]
  await call(cluster, leader, 'MSET', ...keys.flatMap(key => [key, 'value']))
  return { cluster, leader, followers, node: leader.node!, parent: replicaOf(leader)! }
}

const shardsAt = ({ node }: SimMachine) => [...node!.host.all()].filter(({ group }) => group !== metaGroup)

describe('the pause of a doubling', () => {
  it('divides no change that preceded it', async () => {
    const { cluster, leader, node, parent } = await boot()
    const phases: unknown[] = []
    const divide = parent.changes.divide.bind(parent.changes)
    parent.changes.divide = (halves, halfOf) =>
      divide(halves, (...change) => {
        phases.push(node.controller.metadata!.doubling?.phase)
        return halfOf(...change)
      })
    await doubleShards(cluster)
    assert.deepEqual([phases.length, new Set(phases)], [keys.length, new Set(['preparing'])])
    const [low, high] = shardsAt(leader).map(({ changes }) => changes.size)
    assert.equal(low! + high!, keys.length)
  })

  it('starts after a checkpoint in progress', async () => {
    const { cluster, leader, node, parent } = await boot()
    const checkpoint = parent.state.checkpoint.bind(parent.state)
    let holds: number | undefined = -1
    parent.state.checkpoint = async meta => {
      await checkpoint(meta)
      await new Promise<void>(resolve => leader.clock.after(2_000, resolve))
      if (holds === -1) holds = node.controller.metadata!.lastHold
    }
    void node.host.checkpointer.checkpoint(parent)
    await doubleShards(cluster)
    await wait(cluster, 2_000)
    assert.equal(holds, undefined)
  })

  it('takes one campaign per child, although the only other voter starts its children later', async () => {
    const { cluster, leader, followers, parent } = await boot()
    const [late, down] = followers
    down.crash()
    await wait(cluster, deadMs)
    const { replicas } = late.node!.host
    const start = replicas.start.bind(replicas)
    replicas.start = async (...args) => {
      await new Promise<void>(resolve => late.clock.after(50, resolve))
      return await start(...args)
    }
    await requestShards(cluster, 2)
    const haveStarted = () => shardsAt(late).length === 2
    assert.ok(await wait(cluster, settleMs, haveStarted))
    // No election timer can expire in these ticks.
    const { host, options } = leader.node!
    const lastTick = host.ticks + options.raft.electionTicks / 2
    const haveLeaders = () => shardsAt(late).every(each => each.leaderNode === leader.nodeId)
    await wait(cluster, settleMs, () => haveLeaders() || host.ticks >= lastTick)
    assert.ok(haveLeaders())
    for (const { raft } of shardsAt(leader)) assert.equal(raft.term, parent.raft.term + 1)
  })

  it('is over before the parents are destroyed, one at a time', async () => {
    const { cluster, node } = await boot(4)
    const destroy = node.host.destroy.bind(node.host)
    const seen: unknown[] = []
    let running = 0
    node.host.destroy = id => {
      seen.push([running++, node.splits.isSwitching])
      return destroy(id).finally(() => running--)
    }
    await doubleShards(cluster)
    assert.deepEqual(seen, new Array(4).fill([0, false]))
  })
})

describe('the preparation of a doubling', () => {
  it('has the rows of each increment loaded while the parent is cold', async () => {
    const { cluster, parent } = await boot(1, { loadMs: 1, pages: 100 })
    const { state } = parent
    const probe = state.probe.bind(state)
    const starts = new Set<string>()
    state.isCold = () => true
    state.probe = () => {
      const rows = probe()!
      const expect = rows.expect.bind(rows)
      rows.expect = (from, ...rest) => {
        starts.add(from)
        expect(from, ...rest)
      }
      return rows
    }
    await doubleShards(cluster)
    assert.ok(starts.size >= keys.length / childLimits.stepRows, `${starts.size} loads`)
  })
})
