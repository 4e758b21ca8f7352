import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Archiver } from '../../src/backup/archive/archiver.ts'
import { readBlocks } from '../../src/backup/archive/format.ts'
import { survey } from '../../src/backup/archive/survey.ts'
import { Storage } from '../../src/backup/objects/storage.ts'
import { silentLogger } from '../../src/base/lib/logger.ts'
import { Prng } from '../../src/base/lib/prng.ts'
import { metaGroup } from '../../src/core/metadata/metadata.ts'
import { archiveSourceOf } from '../../src/server/schedule-backups.ts'
import { MemoryStore } from '../backup/objects/memory-store.ts'
import { boot, call, deadMs, finish, force, move, rebuild, replicaOf, settleMs, wait } from './by-hand.ts'
import type { SimCluster, SimMachine } from './sim-cluster.ts'

describe('a shard with a forced configuration', () => {
  it('is rebuilt although the surviving metadata lacks its last moves', async () => {
    const cluster = await boot(4, 3, false)
    const { machines } = cluster
    const metaOf = ({ node }: SimMachine) => node!.host.group(metaGroup)!
    const { voters } = machines[0]!.node!.controller.metadata!.shards.get(metaGroup)!
    const followers = machines.slice(1).filter(each => replicaOf(each) !== undefined)
    const survivor = followers.find(each => voters.some(({ node }) => node === each.nodeId))!
    let [from, to] = [followers.find(each => each !== survivor)!, machines.find(each => !replicaOf(each))!]
    metaOf(survivor).raft.step = () => 'ok'
    for (let i = 0; i < 20; i++) {
      move(cluster, from, to)
      await wait(cluster, 3_000)
      ;[from, to] = [to, from]
    }
    await rebuild(
      cluster,
      survivor,
      machines.filter(each => each !== survivor),
    )
    assert.equal(await call(cluster, survivor, 'GET', 'key'), 'precious')
  })

  it('outlives its survivor once it has new voters, even if its log is short', async () => {
    const cluster = await boot(3, 3, false)
    const [survivor, ...lost] = cluster.machines as [SimMachine, SimMachine, SimMachine]
    await rebuild(cluster, survivor, lost)
    await wait(cluster, 3_000)
    survivor.crash()
    assert.ok(await wait(cluster, settleMs, () => lost.some(each => replicaOf(each)?.isLeader)), 'no leader')
    assert.equal(await call(cluster, lost[0], 'GET', 'key'), 'precious')
  })
})

describe('a node that stops while it creates a replica', () => {
  it('does not replace the shard with that empty replica in a forced recovery', async () => {
    const cluster = await boot(5, 3, false)
    const first = cluster.machines[0]!
    const spare = cluster.machines.find(each => replicaOf(each) === undefined)!
    const other = cluster.machines.find(each => each !== first && replicaOf(each) !== undefined)!
    move(cluster, first, spare)
    assert.ok(await wait(cluster, settleMs, () => replicaOf(spare) !== undefined))
    const lost = cluster.machines.filter(
      each => each !== spare && each !== other && replicaOf(each) !== undefined,
    )
    for (const machine of lost) machine.wipe()
    await wait(cluster, 3_000)
    assert.equal(replicaOf(spare)!.raft.lastIndex, 1)
    // The operator turns to `other` only if the shard cannot be recovered on `spare`.
    for (const survivor of [spare, other]) {
      const forced = await force(cluster, survivor, lost)
      void survivor.start({ seeds: [spare.address, other.address] })
      await wait(cluster, 20_000)
      if (forced.includes(0)) break
    }
    for (const machine of [spare, other]) assert.equal(await call(cluster, machine, 'GET', 'key'), 'precious')
  })
})

/** Runs `backup --follow` against one node for a few seconds. */
async function follow(cluster: SimCluster, { node, clock }: SimMachine, storage: Storage, ms = 5_000) {
  const archiver = new Archiver({
    id: 'followed',
    location: storage.path,
    storage,
    compresses: false,
    onStored: () => {},
    source: archiveSourceOf(node!),
    clock,
    random: new Prng(Math.floor(cluster.world.nowMs)),
    log: silentLogger,
    isResponsible: () => true,
    mayTakeOver: true,
    onRun: () => {},
  })
  archiver.start()
  await wait(cluster, ms)
  void archiver.stop()
  await wait(cluster, 1_000)
}

describe('an archive that was stopped during a forced recovery', () => {
  it('does not continue the lost history with the entries of the survivor', async () => {
    const cluster = await boot(3, 3, false)
    const storage = new Storage(new MemoryStore())
    const survivor = cluster.machines.find(({ node }) => node!.host.group(0)!.isLeader)!
    const lost = cluster.machines.filter(each => each !== survivor)
    const { clusterId } = survivor.node!.controller.metadata!
    await follow(cluster, survivor, storage)
    // The others continue in the term that the survivor would use next.
    survivor.crash()
    await wait(cluster, 5_000)
    await call(cluster, lost[0]!, 'SET', 'key', 'discarded')
    await follow(cluster, lost[0]!, storage)
    await rebuild(cluster, survivor, lost)
    await call(cluster, survivor, 'SET', 'key', 'recovered')
    await follow(cluster, survivor, storage, 20_000)

    const { chains, problems } = await survey(storage, clusterId, { isThorough: true })
    const values: string[][] = []
    for (const { files } of chains) {
      let text = ''
      for (const file of files)
        for await (const { excerpts } of readBlocks(storage, file))
          for (const { entries } of excerpts) text += Buffer.from(entries).toString('latin1')
      values.push(text.match(/discarded|recovered/g) ?? [])
    }
    assert.deepEqual(problems, [])
    assert.deepEqual(values, [['discarded'], []], 'a new run starts after the recovery')
  })
})

describe('a replica that the recovered metadata has never heard of', () => {
  for (const isJoining of [false, true])
    it(`keeps its ID and its data${isJoining ? ' if the meta shard has an open operation' : ''}`, async () => {
      const cluster = await boot(5, 3, false)
      const holders = cluster.machines.filter(each => replicaOf(each) !== undefined)
      const [stale, receiver] = cluster.machines.filter(each => !holders.includes(each)) as [
        SimMachine,
        SimMachine,
      ]
      const seeds = [stale.address]
      const metadata = () => stale.node!.controller.metadata!
      if (isJoining) {
        const joiner = cluster.add()
        void joiner.start({ seeds })
        await wait(cluster, settleMs, () => metadata().nodes.length === 6)
        joiner.crash()
        await wait(cluster, 500)
        assert.notEqual(metadata().shards.get(metaGroup)!.operation, null)
      }
      stale.crash()
      move(cluster, holders[1]!, receiver)
      await wait(cluster, 5_000)
      const { id } = replicaOf(receiver)!
      for (const machine of holders) machine.wipe()
      // The operator recovers the shard on one survivor, and the meta shard on the other.
      assert.deepEqual(await force(cluster, receiver, holders), [0])
      void stale.start()
      await wait(cluster, 3_000)
      assert.deepEqual(await force(cluster, stale, [...holders, receiver]), [metaGroup])
      void stale.start()
      await wait(cluster, deadMs)
      for (const { nodeId } of holders)
        await finish(cluster, stale.node!.administration.replace(nodeId, nodeId))
      await wait(cluster, 1_000)
      assert.ok(
        metadata().nodes.every(({ metaReplica }) => metaReplica !== id),
        'the ID was assigned again',
      )
      for (const machine of [receiver, ...holders]) void machine.start({ seeds })
      assert.ok(await wait(cluster, settleMs, () => holders.some(each => replicaOf(each)?.isLeader)))
      assert.equal(await call(cluster, stale, 'GET', 'key'), 'precious')
    })
})
