import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { boot, call, deadMs, move, replicaOf, settleMs, wait } from './by-hand.ts'
import { SimCluster } from './sim-cluster.ts'
import { SimVolume } from './volume.ts'

describe('a follower that has missed writes and used up most of its reserve', () => {
  const reserveBytes = 2 ** 20

  /** The other follower then stops, so the shard needs this one. */
  async function neededAfterMissing(bytes: number) {
    const cluster = new SimCluster(1, { shardCount: 1 })
    assert.ok(await cluster.boot(3, machine => SimVolume.mount(machine, 2 ** 25, reserveBytes)))
    await wait(cluster, 5_000)
    const leader = cluster.machines.find(each => replicaOf(each)!.isLeader)!
    const [full, other] = cluster.machines.filter(each => each !== leader)
    full!.volume!.leave(0.4 * reserveBytes)
    await wait(cluster, 5_000)
    for (let key = 0; key < bytes / 10_000; key++)
      await call(cluster, leader, 'SET', `${key}`, 'v'.repeat(10_000))
    assert.ok(replicaOf(full!)!.raft.lastIndex <= replicaOf(leader)!.raft.lastIndex - bytes / 10_000)
    other!.crash()
    await wait(cluster, deadMs)
    return { cluster, leader, volume: full!.volume! }
  }

  it('takes them if they fit, so that deletes commit', async () => {
    const { cluster, leader } = await neededAfterMissing(100_000)
    assert.equal(await call(cluster, leader, 'DEL', '0'), '1')
  })

  it('keeps its last space for other shards if they do not, until its volume grows', async () => {
    const { cluster, leader, volume } = await neededAfterMissing(600_000)
    assert.ok(volume.space.freeBytes > 0.3 * reserveBytes, `${volume.space.freeBytes} bytes are free`)
    volume.bytes *= 2
    await wait(cluster, 5_000)
    assert.equal(await call(cluster, leader, 'DEL', '0'), '1')
  })
})

describe('a leader whose followers have full disks too', () => {
  it('gives its replica away', async () => {
    const cluster = new SimCluster(1, { shardCount: 1 })
    const { machines } = cluster
    assert.ok(await cluster.boot(4, machine => SimVolume.mount(machine, 2 ** 24, 2 ** 20)))
    for (const { volume } of machines.filter(replicaOf)) volume!.leave(2 ** 20)
    await wait(cluster, 5_000)
    const leader = machines.find(each => replicaOf(each)?.isLeader)!
    move(cluster, leader, machines.find(each => !replicaOf(each))!)
    assert.ok(await wait(cluster, settleMs, () => !replicaOf(leader)))
  })
})

describe('a move to a node that could download a shard but not install it', () => {
  it('is reported as blocked, leaves the disk alone, and continues after deletions', async () => {
    const cluster = new SimCluster(1, { shardCount: 1, replicationFactor: 1 })
    const { machines } = cluster
    assert.ok(await cluster.boot(2, machine => SimVolume.mount(machine, 2 ** 25, 2 ** 16)))
    const from = machines.find(replicaOf)!
    const to = machines.find(each => each !== from)!
    for (let key = 0; key < 10; key++) await call(cluster, from, 'SET', `${key}`, 'v'.repeat(100_000))
    await wait(cluster, 35_000)
    to.volume!.leave(1_500_000)
    await wait(cluster, 2_000)
    move(cluster, from, to)
    await wait(cluster, 8_000)
    const { state, blockedBy } = from.node!.status().rebalance
    assert.equal(state, 'blocked')
    assert.match(blockedBy!, new RegExp(`^${to.nodeId} cannot receive shard 0: it needs 2.4 MiB`))
    assert.equal(to.volume!.space.state, 'ok')
    for (let key = 0; key < 8; key++) await call(cluster, from, 'DEL', `${key}`)
    assert.ok(await wait(cluster, settleMs, () => !replicaOf(from)))
  })
})

describe('a move whose snapshot cannot be made', () => {
  it('is reported as blocked by every node, until it continues', async context => {
    const cluster = await boot(3, 1)
    const { machines } = cluster
    const from = machines.find(replicaOf)!
    await call(cluster, from, 'SET', 'large', 'v'.repeat(300_000))
    await wait(cluster, 35_000)
    const { mock } = context.mock.method(replicaOf(from)!.state, 'takeSnapshot', () =>
      Promise.reject(new Error('EIO')),
    )
    move(cluster, from, machines.find(each => each !== from)!)
    await wait(cluster, 8_000)
    for (const { node } of machines) {
      const { state, blockedBy } = node!.status().rebalance
      assert.deepEqual([state, blockedBy], ['blocked', `${from.nodeId} cannot send shard 0: EIO`])
    }
    mock.restore()
    from.crash()
    const other = machines.find(each => each !== from)!
    const isLeaderless = () => other.node!.status().rebalance.blockedBy === 'shard 0 has no leader'
    for (let seconds = 0; seconds < 60 && !isLeaderless(); seconds++) await wait(cluster, 1_000)
    assert.ok(isLeaderless())
    void from.start()
    assert.ok(await wait(cluster, settleMs, () => cluster.isSettled(3)))
  })
})

describe('nodes whose checkpoints fail although their volumes have space', () => {
  for (const limited of [1, 3])
    it(`report it, keep their memory bounded, and recover: ${limited} of 3`, async () => {
      const cluster = new SimCluster(1, { shardCount: 2 })
      const { machines } = cluster
      assert.ok(await cluster.boot(3, machine => SimVolume.mount(machine, 2 ** 28, 2 ** 20)))
      const victims = machines.slice(0, limited)
      const last = machines[2]!
      const failing = () =>
        last.node!.status().nodes.filter(({ disk, failures }) => disk === 'full' && failures)
      const write = async (from: number) => {
        let count = 0
        for (let key = from; key < from + 200; key++)
          count += Number((await call(cluster, last, 'SET', `${key}`, 'v'.repeat(20_000))) === 'true')
        return count
      }
      const unwritten = () =>
        victims
          .flatMap(each => [...each.node!.host.all()])
          .reduce((sum, each) => sum + each.unwrittenBytes, 0)
      for (const each of victims) each.isOverQuota = true
      await write(0)
      assert.ok(await wait(cluster, 120_000, () => failing().length === limited))
      await wait(cluster, 10_000)
      const before = unwritten()
      assert.equal(await write(200), limited === 1 ? 200 : 0)
      assert.ok(unwritten() < before + 20_000, `${unwritten() - before} more bytes are in memory`)
      assert.equal(failing().length, limited)
      for (const each of victims) each.isOverQuota = false
      assert.ok(
        await wait(cluster, 10_000, () => last.node!.status().nodes.every(({ disk }) => disk === 'ok')),
      )
      assert.equal(await write(400), 200)
    })
})
