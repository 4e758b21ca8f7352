import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { shardOfSlot } from '../../../src/base/api/slot.ts'
import { toUtf8 } from '../../../src/base/lib/bytes.ts'
import { Keyspace } from '../../../src/core/keyspace/keyspace.ts'
import { scaleOf } from '../../../src/core/keyspace/scale.ts'
import { decodeStored } from '../../../src/core/keyspace/streams/record.ts'
import { metaGroup } from '../../../src/core/metadata/metadata.ts'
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
  /** Objects enter a fence under 2 shards, and leave it under 8. */
  async function crossFence(partitions: number | null, isForced?: true) {
    const { cluster, node, shards, run } = await boot()
    const objects = 40
    const moveAll = async (latitude: number) => {
      for (let i = 0; i < objects; i++) await run(`GEO.SAVE fleet truck${i} ${latitude} 1`)
    }
    const settings = { name: 'events', retentionMs: null, retentionBytes: null, ifMissing: false }
    if (partitions !== null) await finish(cluster, node.streams.create({ ...settings, partitions }))
    await run('GEO.FENCE.CREATE fleet depot events CIRCLE 1 1 300 SPREAD')
    await moveAll(1)
    await doubleShards(cluster, 8, isForced)
    await moveAll(2)
    await wait(cluster, 1_000)
    const stream = node.controller.metadata!.streams.get('events')!
    const byPartition: string[] = []
    for (const { group, state } of shards()) {
      const { partitions } = new Keyspace(state)
      for (const each of partitions.all()) {
        assert.equal(shardOfSlot(stream.slots![each.partition]!, 8), group)
        for (let offset = 0; offset < each.end; offset++) {
          const [record] = partitions.read(each, offset, 1, 1e6).records.views()
          byPartition.push(`${each.partition} ${toUtf8(decodeStored(record!).key!)}`)
        }
      }
    }
    assert.equal(byPartition.length, 2 * objects)
    return { cluster, stream, separated: new Set(byPartition).size - objects }
  }

  for (const partitions of [null, 1])
    it(`keep an object's events in one partition of ${partitions ? 'a spread' : 'a new'} stream`, async () => {
      const { cluster, separated } = await crossFence(partitions)
      assert.equal(separated, 0)
      await assert.rejects(requestShards(cluster, 128), /fence depot would send/)
      await assert.rejects(requestShards(cluster, 2_048, true), /a partition of stream events in every shard/)
    })

  it('write every event to a partition of their own if they are forced to outnumber the ranges', async () => {
    await assert.rejects(crossFence(2), /fence depot would send/)
    assert.equal((await crossFence(2, true)).stream.partitions, 8)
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
