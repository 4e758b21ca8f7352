import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import { execute } from '../../src/cluster/node/ports.ts'
import { metaGroup } from '../../src/core/metadata/metadata.ts'
import { duplicate, finish, force, wait } from './by-hand.ts'
import { callOf } from './scripted-calls.ts'
import { SimCluster, type SimMachine } from './sim-cluster.ts'

/** The calls of a client that is connected to the machine. */
function clientOf(cluster: SimCluster, machine: SimMachine) {
  const node = () => machine.node!
  const run = (line: string) =>
    finish(cluster, execute(node(), callOf(...(line.split(' ') as [string, ...string[]]))))
  return {
    run,
    change: (name: string, retentionMs: number | null) =>
      finish(cluster, node().streams.change(name, { retentionMs })),
    wait: (ms: number) => wait(cluster, ms),
    delete: (name: string) => finish(cluster, node().streams.delete(name)),
    create: (name: string) =>
      finish(
        cluster,
        node().streams.create({
          name,
          partitions: 1,
          retentionMs: null,
          retentionBytes: null,
          ifMissing: false,
        }),
      ),
    produce: (stream: string) => {
      const records = [{ value: fromUtf8('precious'), key: null, headers: [], type: 0 }]
      return finish(
        cluster,
        node().streams.produce({ stream, partition: 0, records, session: null, timeoutMs: 5_000 }),
      )
    },
    count: async (stream: string) => {
      const { partitions } = await finish(cluster, node().streams.describe(stream))
      return partitions.reduce((sum, { records }) => sum + records, 0)
    },
  }
}

async function boot(count: number, shardCount = 1): Promise<SimCluster> {
  // Forcing breaks the invariants of Raft on purpose.
  const cluster = new SimCluster(1, { shardCount, replicationFactor: 3, isWatched: false })
  assert.ok(await cluster.boot(count))
  await wait(cluster, 3_000)
  return cluster
}

describe('a late duplicate of a change', () => {
  it('does not bring back a retention that was removed', async () => {
    const cluster = await boot(3)
    const machine = cluster.machines[1]!
    const client = clientOf(cluster, machine)
    await client.create('orders')
    const deliver = duplicate(machine, 'META.STREAM.CHANGE')
    for (const retentionMs of [1_000, null])
      await finish(cluster, machine.node!.streams.change('orders', { retentionMs }))
    await client.produce('orders')
    await finish(cluster, deliver())
    await wait(cluster, 25_000)
    assert.equal(await client.count('orders'), 1)
  })

  it('is told apart from concurrent changes', async () => {
    const cluster = await boot(3)
    const { streams } = cluster.machines[1]!.node!
    await clientOf(cluster, cluster.machines[1]!).create('orders')
    const changes = [{ retentionMs: 5_000 }, { retentionBytes: 2 ** 30 }, { compactAfterMs: 7_000 }]
    await finish(cluster, Promise.all(changes.map(each => streams.change('orders', each))))
    const changed = await finish(cluster, streams.current('orders'))
    assert.deepEqual(changed, Object.assign({ ...changed }, ...changes))
  })
})

describe('a late duplicate of the deletion of a fence', () => {
  it('spares a newer fence of that name', async () => {
    const cluster = await boot(3)
    const machine = cluster.machines[1]!
    const client = clientOf(cluster, machine)
    const deliver = duplicate(machine, 'META.FENCE.DELETE')
    await client.run('GEO.FENCE.CREATE fleet depot events CIRCLE 1 1 300')
    await client.run('GEO.FENCE.DELETE fleet depot')
    await client.run('GEO.FENCE.CREATE fleet depot events CIRCLE 2 2 300')
    await finish(cluster, deliver())
    await wait(cluster, 10_000)
    await client.run('GEO.SAVE fleet truck 2 2')
    assert.equal(await client.count('events'), 1)
  })
})

describe('compaction and added partitions that are requested at once', () => {
  const [compaction, growth] = [{ compactAfterMs: 1_000 }, { partitions: 2 }]
  for (const [command, late, early, expected] of [
    ['META.STREAM.CHANGE', compaction, growth, [2, undefined]],
    ['META.STREAM.EXTEND', growth, compaction, [1, 1_000]],
  ] as const)
    it(`do not both succeed if ${command} is the later entry`, async () => {
      const cluster = await boot(3, 4)
      const [other, machine] = cluster.machines as [SimMachine, SimMachine]
      await clientOf(cluster, machine).create('table')
      const { controller, streams } = machine.node!
      const execute = controller.execute.bind(controller)
      let first: Promise<unknown> | undefined
      controller.execute = async (name, request, hops = 0, once = undefined) => {
        if (name === command && hops === 0) {
          first ??= other.node!.streams.change('table', early)
          await first
        }
        return execute(name, request, hops, once)
      }
      await assert.rejects(finish(cluster, streams.change('table', late)), /tombstones/)
      const { partitions, compactAfterMs } = await finish(cluster, streams.change('table', {}))
      assert.deepEqual([partitions, compactAfterMs], expected)
      const forced = await finish(cluster, streams.change('table', { ...late, force: true }))
      assert.deepEqual([forced.partitions, forced.compactAfterMs], [2, 1_000])
    })
})

describe('a fence that spreads its stream', () => {
  it('also spreads a compacted one, as a restore must', async () => {
    const cluster = await boot(3, 4)
    const machine = cluster.machines[0]!
    const client = clientOf(cluster, machine)
    await client.create('events')
    await finish(cluster, machine.node!.streams.change('events', { compactAfterMs: 1_000 }))
    await client.run('GEO.FENCE.CREATE fleet depot events CIRCLE 2 2 300 SPREAD')
    assert.ok(machine.node!.streams.known('events')!.partitions > 1)
  })

  it('has a partition in every shard although the stream grew meanwhile', async () => {
    const cluster = await boot(3, 4)
    const [other, machine] = cluster.machines as [SimMachine, SimMachine]
    const client = clientOf(cluster, machine)
    await client.create('events')
    const { controller } = machine.node!
    const execute = controller.execute.bind(controller)
    let growth: Promise<unknown> | undefined
    controller.execute = async (command, request, hops = 0, once = undefined) => {
      if (command === 'META.STREAM.EXTEND' && hops === 0) {
        growth ??= other.node!.streams.change('events', { partitions: 2 })
        await growth
      }
      return execute(command, request, hops, once)
    }
    await client.run('GEO.FENCE.CREATE fleet depot events CIRCLE 2 2 300 SPREAD')
    for (let truck = 0; truck < 20; truck++) await client.run(`GEO.SAVE fleet truck${truck} 2 2`)
    assert.equal(await client.count('events'), 20)
  })
})

type Work = (client: ReturnType<typeof clientOf>) => Promise<unknown>

/**
 * Runs `work` while a voter of the meta shard is down, and then recovers the meta shard from that voter. The data shard
 * keeps its majority. The survivor remembers what `prepare` does. Returns a client of the survivor.
 */
async function loseMetadata(work: Work, prepare: Work | null = null) {
  const cluster = await boot(7)
  const { shards } = cluster.machines[0]!.node!.controller.metadata!
  const votersOf = (group: number) =>
    cluster.machines.filter(({ nodeId }) => shards.get(group)!.voters.some(({ node }) => node === nodeId))
  const outside = cluster.machines.filter(each => !votersOf(metaGroup).includes(each))
  const [survivor, ...lost] = votersOf(metaGroup) as [SimMachine, ...SimMachine[]]
  for (const to of outside.filter(each => !votersOf(0).includes(each))) {
    const from = lost.find(each => each.node!.host.group(0) !== undefined)!
    await finish(
      cluster,
      survivor.node!.placement.move({ shard: 0, role: 'replica', from: from.nodeId, to: to.nodeId }),
    )
    assert.ok(
      await wait(cluster, 60_000, () => from.node!.host.group(0) === undefined && cluster.isSettled(7)),
    )
  }
  await prepare?.(clientOf(cluster, survivor))
  await wait(cluster, 3_000)
  survivor.crash()
  await wait(cluster, 5_000)
  await work(clientOf(cluster, lost[0]!))
  for (const machine of lost) machine.wipe()
  for (const machine of outside) machine.crash()
  void survivor.start()
  await wait(cluster, 3_000)
  assert.deepEqual(await force(cluster, survivor, lost), [metaGroup])
  for (const machine of [survivor, ...outside]) void machine.start()
  await wait(cluster, 30_000)
  return clientOf(cluster, survivor)
}

describe('a meta shard that lost entries in a recovery', () => {
  it('does not give a new stream the records of a lost one', async () => {
    const client = await loseMetadata(async before => {
      await before.create('salaries')
      await before.produce('salaries')
    })
    await client.create('news')
    assert.equal(await client.count('news'), 0)
  })

  it('does not give a new stream an ID that the shards know as deleted', async () => {
    const client = await loseMetadata(async before => {
      await before.create('scratch')
      await before.delete('scratch')
    })
    await client.create('orders')
    await client.produce('orders')
  })

  it('does not give new fences a version that the shards already have', async () => {
    const client = await loseMetadata(before => before.run('GEO.FENCE.CREATE fleet old lost CIRCLE 1 1 300'))
    await client.run('GEO.FENCE.CREATE fleet depot events CIRCLE 2 2 300')
    await client.run('GEO.SAVE fleet truck 2 2')
    assert.equal(await client.count('events'), 1)
  })

  for (const retentionMs of [1_000, 2_000])
    it(`deletes old records again once the retention is set to ${retentionMs} ms`, async () => {
      const client = await loseMetadata(
        async before => {
          for (const lost of [60_000, 120_000, null]) await before.change('orders', lost)
          await before.produce('orders')
        },
        first => first.create('orders').then(() => first.change('orders', 1_000)),
      )
      assert.equal(await client.count('orders'), 1)
      await client.change('orders', retentionMs)
      await client.wait(90_000)
      assert.equal(await client.count('orders'), 0)
    })
})
