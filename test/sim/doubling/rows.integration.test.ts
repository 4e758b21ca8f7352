import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Keyspace } from '../../../src/core/keyspace/keyspace.ts'
import { scaleOf } from '../../../src/core/keyspace/scale.ts'
import { metaGroup } from '../../../src/core/metadata/metadata.ts'
import { partitionIn } from '../../../src/core/metadata/partition-slots.ts'
import { call, finish, wait } from '../by-hand.ts'
import { SimCluster } from '../sim-cluster.ts'
import { doubleShards, requestShards } from './double-shards.ts'

async function boot() {
  const cluster = new SimCluster(1, { shardCount: 2, isWatched: false })
  assert.ok(await cluster.boot(3))
  await wait(cluster, 1_000)
  const machine = cluster.machines[0]!
  const node = machine.node!
  const shards = () => [...node.host.all()].filter(({ group }) => group !== metaGroup)
  return {
    cluster,
    node,
    shards,
    run: (line: string) => call(cluster, machine, ...(line.split(' ') as [string])),
  }
}

describe('the children of a doubling', () => {
  it('write every event of a fence to a partition of their own', async () => {
    const { cluster, node, shards, run } = await boot()
    const objects = 40
    const moveAll = async (latitude: number) => {
      for (let i = 0; i < objects; i++) await run(`GEO.SAVE fleet truck${i} ${latitude} 1`)
    }
    await run('GEO.FENCE.CREATE fleet depot events CIRCLE 1 1 300')
    await moveAll(1)
    await doubleShards(cluster, 8)
    await moveAll(2)
    await wait(cluster, 1_000)
    const stream = node.controller.metadata!.streams.get('events')!
    assert.equal(stream.partitions, 8)
    let events = 0
    for (const { group, state } of shards())
      for (const { partition, end } of new Keyspace(state).partitions.all()) {
        assert.equal(partition, partitionIn(stream, group, 8))
        events += end
      }
    assert.equal(events, 2 * objects)
    await assert.rejects(requestShards(cluster, 2_048), /a partition of stream events in every shard/)
  })

  it('start although the last partition of their parent has just been deleted', async () => {
    const { cluster, node, shards } = await boot()
    await finish(
      cluster,
      node.streams.create({
        name: 'orders',
        partitions: 2,
        retentionMs: null,
        retentionBytes: null,
        ifMissing: false,
      }),
    )
    const records = [{ key: null, value: Uint8Array.of(1), headers: [], type: 0 }]
    for (const partition of [0, 1])
      await finish(
        cluster,
        node.streams.produce({ stream: 'orders', partition, records, session: null, timeoutMs: 5_000 }),
      )
    const partitions = () => shards().flatMap(({ state }) => [...new Keyspace(state).partitions.all()]).length
    assert.ok(await wait(cluster, 1_000, () => partitions() === 2))
    await finish(
      cluster,
      Promise.all(shards().map(each => node.host.checkpointer.cover(each, each.appliedIndex))),
    )
    await finish(cluster, node.streams.delete('orders'))
    assert.ok(await wait(cluster, 5_000, () => partitions() === 0))
    await doubleShards(cluster)
    assert.deepEqual([partitions(), cluster.violations], [0, []])
  })

  it('keep the scaled limits, which a shard gets once it needs them', async () => {
    const { cluster, shards, run } = await boot()
    const scales = () => shards().map(({ state }) => scaleOf(state))
    await wait(cluster, 2_000)
    assert.deepEqual(scales(), [1, 1])
    for (let i = 0; i < 60; i++) await run(`SCRIPT LOAD return(${i})`)
    await wait(cluster, 2_000)
    assert.deepEqual(scales(), [32, 32])
    await doubleShards(cluster)
    assert.deepEqual(scales(), [32, 32, 32, 32])
  })
})
