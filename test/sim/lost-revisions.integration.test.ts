import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8 } from '../../src/lib/bytes.ts'
import { metaGroup } from '../../src/metadata/metadata.ts'
import type { JournalWriter } from '../../src/shard/loop/journal-writer.ts'
import { encodeConfiguration } from '../../src/shard/replica/configuration.ts'
import { forceConfiguration } from '../../src/shard/replica/forced.ts'
import { SimCluster, type SimMachine } from './sim-cluster.ts'

const wait = ({ world }: SimCluster, ms: number, isDone?: () => boolean) =>
  world.run(world.nowMs + ms, isDone)

/** Advances the simulated time until the promise has settled. */
async function finish<Result>(cluster: SimCluster, work: Promise<Result>): Promise<Result> {
  let isSettled = false
  const note = () => {
    isSettled = true
  }
  work.then(note, note)
  assert.ok(await wait(cluster, 30_000, () => isSettled))
  return work
}

/** The calls of a client that is connected to the machine. */
function clientOf(cluster: SimCluster, machine: SimMachine) {
  const node = () => machine.node!
  return {
    change: (name: string, retentionMs: number | null) =>
      finish(cluster, node().streams.change(name, { retentionMs })),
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

/**
 * Runs `work` while a voter of the meta shard is down, and then recovers the meta shard from that voter. The data shard
 * keeps its majority. The survivor knows the stream `orders` with a retention of one second.
 */
async function loseMetadata(work: (client: ReturnType<typeof clientOf>) => Promise<unknown>) {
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
  await clientOf(cluster, survivor).create('orders')
  await clientOf(cluster, survivor).change('orders', 1_000)
  await wait(cluster, 3_000)
  survivor.crash()
  await wait(cluster, 5_000)
  await work(clientOf(cluster, lost[0]!))
  for (const machine of lost) machine.wipe()
  for (const machine of outside) machine.crash()
  void survivor.start()
  await wait(cluster, 3_000)
  const { host } = survivor.node!
  const { id, configuration, state, raft } = host.group(metaGroup)!
  const replica = {
    replica: id,
    configuration,
    applied: state.checkpointed ?? { index: 1, term: 1 },
    lastIndex: raft.lastIndex,
  }
  const verdict = forceConfiguration(
    replica,
    new Set(lost.map(each => each.nodeId)),
    false,
    1_800_000_000_000,
  )
  assert.ok(verdict.kind === 'forced')
  const { journal } = host as unknown as { journal: JournalWriter }
  void journal.persist({
    replica: id,
    hardState: null,
    entries: [],
    configuration: encodeConfiguration(verdict.configuration),
  })
  await wait(cluster, 100)
  survivor.crash()
  for (const machine of [survivor, ...outside]) void machine.start()
  await wait(cluster, 30_000)
  return { cluster, client: clientOf(cluster, survivor) }
}

describe('a stream whose changes were lost in a recovery', () => {
  for (const retentionMs of [1_000, 2_000])
    it(`deletes old records again once its retention is set to ${retentionMs} ms`, async () => {
      const { cluster, client } = await loseMetadata(async before => {
        for (const lost of [60_000, 120_000, null]) await before.change('orders', lost)
        await before.produce('orders')
      })
      assert.equal(await client.count('orders'), 1)
      await client.change('orders', retentionMs)
      await wait(cluster, 90_000)
      assert.equal(await client.count('orders'), 0)
    })
})
