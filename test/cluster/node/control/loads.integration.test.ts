import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { previewChange } from '../../../../src/cluster/node/control/preview.ts'
import { loadPercent } from '../../../../src/core/ring/loads.ts'
import { hash64, MetaShard } from '../meta-shard.ts'
import { type Demand, LoadedCluster, on } from './loaded-cluster.ts'

const still = { plans: 0, transfers: 0, copies: 0 }

/** The first node leads six busy shards. */
function lopsided(nodes: number, options: ConstructorParameters<typeof LoadedCluster>[1] = {}) {
  const cluster = new LoadedCluster(nodes, options)
  const hot = [...cluster.shards.keys()]
    .filter(shard => cluster.shards[shard]!.leader === cluster.nodes[0])
    .slice(0, 6)
  cluster.demand = on(hot)
  return { cluster, hot }
}

describe('balancing by load', () => {
  it('uses the load at once when nodes join or leave, and copies about their share', () => {
    for (const count of [6, 12, 32]) {
      const cluster = new LoadedCluster(3, { seed: count })
      cluster.demand = on(cluster.draw(count))
      cluster.add(3)
      assert.ok(
        cluster.ratio <= 1.15 && cluster.moved.copies <= 100,
        `${cluster.ratio}, ${cluster.moved.copies}`,
      )
      cluster.remove(cluster.nodes[1]!)
      assert.ok(cluster.ratio <= 1.15, `${cluster.ratio}`)
    }
  })

  it('takes only its share of replicas from a node that its own clients overload', () => {
    for (const fixed of [400_000, 800_000, 3_000_000]) {
      const cluster = new LoadedCluster(3)
      const [called] = cluster.nodes as [string]
      cluster.demand = shard => (shard % 2 === 0 ? 8_000 : 24_000)
      cluster.fixed.set(called, fixed)
      cluster.add(1)
      const held = cluster.run(30).shards.filter(({ replicas }) => replicas.includes(called)).length
      assert.ok(held >= 40 && cluster.moved.copies <= 56, `${fixed}: ${held}, ${cluster.moved.copies}`)
    }
  })

  it('moves only leaders if that is enough, after a minute, and then stands still', () => {
    const { cluster } = lopsided(3)
    assert.deepEqual(cluster.run(0.75).moved, still)
    assert.equal(cluster.run(0.25).ratio, 1)
    const moved = { ...cluster.moved }
    assert.ok(moved.transfers <= 10 && moved.copies === 0, JSON.stringify(moved))
    cluster.run(10).restart(cluster.nodes[1]!)
    assert.equal(cluster.run(10).ratio, 1)
    cluster.demand = () => 0
    assert.deepEqual(cluster.run(10).moved, moved)
  })

  it('moves a replica only after twenty times as long as its copy takes', () => {
    const { cluster } = lopsided(6)
    cluster.shardBytes = 2 ** 28
    assert.equal(cluster.run(10).moved.copies, 0)
    assert.ok(cluster.moved.transfers > 0 && cluster.ratio > 1.3, `${cluster.ratio}`)
    assert.ok(cluster.run(60).ratio <= 1.15, `${cluster.ratio}`)
  })

  const harmless: Record<string, (hot: Demand) => Demand> = {
    'an even load': () => () => 50_000,
    'a light load': hot => (shard, minute) => hot(shard, minute) / 100,
    'a burst of 45 seconds': hot => (shard, minute) =>
      minute >= 5 && minute < 5.75 ? hot(shard, minute) : 0,
    'one hot key': () => shard => (shard === 20 ? 900_000 : 500),
  }
  for (const [name, demand] of Object.entries(harmless))
    it(`moves nothing for ${name}`, () => {
      const { cluster } = lopsided(6)
      cluster.demand = demand(cluster.demand)
      assert.deepEqual(cluster.run(10).moved, still)
    })

  it('moves other shards away from a hot key, and leaves the key where it is', () => {
    const cluster = new LoadedCluster(6)
    const { leader } = cluster.shards[20]!
    cluster.demand = shard => (shard === 20 ? 250_000 : 10_000)
    assert.ok(cluster.run(1).ratio <= 1.1, `${cluster.ratio}`)
    assert.equal(cluster.shards[20]!.leader, leader)
  })

  it('does not take a few shards with three times the load for an even load', () => {
    const { cluster, hot } = lopsided(6)
    cluster.demand = shard => (hot.slice(0, 4).includes(shard) ? 60_000 : 20_000)
    assert.ok(cluster.ratio > 1.2 && cluster.run(1).ratio <= 1.1, `${cluster.ratio}`)
  })

  it('gives fewer leaders to a node that forwards for its clients, unless the shards are equally busy', () => {
    const { cluster, hot } = lopsided(3)
    cluster.fixed.set(cluster.nodes[1]!, 180_000)
    cluster.demand = () => 5_000
    assert.deepEqual(cluster.run(2).moved, still)
    cluster.demand = on(hot)
    assert.equal(cluster.run(4).ratio, 1)
  })

  it('leaves leaders with clients that would stay behind, unless forwarding costs less than leading', () => {
    const movedAt = (share: number) => {
      const { cluster, hot } = lopsided(3)
      for (const shard of hot) cluster.callers.set(shard, { node: cluster.nodes[0]!, share })
      return cluster.run(10).moved
    }
    assert.deepEqual(movedAt(0.6), still)
    assert.ok(movedAt(0.1).transfers > 0)
  })

  it('moves a leader to the node that its clients call', () => {
    const { cluster, hot } = lopsided(3)
    const homes = hot.map((_, i) => cluster.nodes[(i + 2) % 3]!)
    for (const [i, shard] of hot.entries()) cluster.callers.set(shard, { node: homes[i]!, share: 0.3 })
    cluster.run(2)
    assert.deepEqual(
      hot.map(shard => cluster.shards[shard]!.leader),
      homes,
    )
  })

  it('keeps zones and pins', () => {
    const { cluster, hot } = lopsided(6, { zones: 3 })
    const pins = hot.slice(0, 2).map(shard => ({ shard, nodeId: cluster.nodes[0]!, role: 'leader' as const }))
    cluster.metadata = { ...cluster.metadata, pins }
    assert.ok(cluster.run(1).moved.copies > 0, 'replicas move')
    for (const { shard, nodeId } of pins) assert.equal(cluster.shards[shard]!.leader, nodeId)
    for (const { replicas } of cluster.shards)
      assert.equal(new Set(replicas.map(node => cluster.nodes.indexOf(node) % 3)).size, 3)
  })

  it('yields to bytes only on disks that are filling up', () => {
    const ratioAt = (bytes: number) => {
      const cluster = new LoadedCluster(6)
      cluster.demand = on([1, 2, 3, 4, 5, 6])
      const shardBytes = cluster.shards.map((_, shard) => (shard === 0 ? 1e9 : shard <= 6 ? 1e8 : 0))
      const capacities = cluster.nodes.map(nodeId => ({ nodeId, bytes }))
      cluster.metadata = { ...cluster.metadata, sizes: { shardBytes, capacities } }
      cluster.settle()
      return cluster.run(4).ratio
    }
    assert.ok(ratioAt(5e9) <= 1.15, `${ratioAt(5e9)}`)
    assert.equal(ratioAt(1.5e9), 2)
  })

  it('waits twice as long after each plan', () => {
    const cluster = new LoadedCluster(3)
    for (const minutes of [1, 2, 4]) {
      cluster.demand = on(
        [...cluster.shards.keys()].filter(shard => cluster.shards[shard]!.leader === cluster.nodes[0]),
      )
      const { plans } = cluster.moved
      assert.equal(cluster.run(minutes - 0.25).moved.plans, plans)
      assert.equal(cluster.run(0.25).moved.plans, plans + 1)
    }
  })

  it('forgets the loads when it is turned off', () => {
    const { cluster } = lopsided(3)
    cluster.run(1).loadMin = Number.POSITIVE_INFINITY
    assert.equal(cluster.run(0.25).metadata.loads, undefined)
  })

  it('previews the load of each node', () => {
    const { cluster } = lopsided(3)
    const never = () => false
    const input = {
      metadata: cluster.metadata,
      survey: cluster.survey(),
      isDown: never,
      isLost: never,
      isFull: never,
      hash64,
      movesMax: 6,
      bytesPerSecondMax: 1e9,
    }
    const { nodes } = previewChange(input, {
      add: [{ nodeId: 'z', zone: 'z0' }],
      remove: [],
      replicationFactor: null,
    })
    assert.deepEqual(
      nodes.map(node => node.loadPercentBefore),
      [600_000, 240_000, 240_000, 0].map(loadPercent),
    )
    assert.equal(Math.max(...nodes.map(node => node.loadPercentAfter!)), loadPercent(280_000))
  })

  it('gives every shard its replicas and a leader among them in any cluster', () => {
    for (let seed = 1; seed <= 20; seed++) {
      const replicationFactor = 1 + (seed % 5)
      const cluster = new LoadedCluster(1 + (seed % 7), {
        seed,
        replicationFactor,
        zones: 1 + (seed % 4),
        shardCount: 4 ** (seed % 3),
      })
      cluster.demand = () => 1e6 * cluster.random.next() ** 4
      cluster.add(2)
      cluster.run(1).remove(cluster.nodes[0]!)
      for (const { replicas, leader } of cluster.shards) {
        assert.equal(new Set(replicas).size, Math.min(replicationFactor, cluster.nodes.length))
        assert.ok(replicas.includes(leader!), `seed ${seed}`)
      }
    }
  })

  it('records only loads of existing shards', () => {
    const meta = new MetaShard().found()
    meta.level = 11
    const loadsOf = (shard: number) => ({
      shards: [{ shard, leader: '', leaderLoad: 2, followerLoad: 1 }],
      fixed: [],
      mayCopy: true,
    })
    assert.throws(() => meta.run('META.LOADS', { loads: loadsOf(8) }), { code: 'INVALID_ARGUMENT' })
    meta.run('META.LOADS', { loads: loadsOf(7) })
    assert.deepEqual(meta.metadata.loads, loadsOf(7))
  })
})
