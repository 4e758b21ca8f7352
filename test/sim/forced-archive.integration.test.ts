import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Archiver } from '../../src/archive/archiver.ts'
import { readBlocks } from '../../src/archive/format.ts'
import { survey } from '../../src/archive/ranges.ts'
import { silentLogger } from '../../src/lib/logger.ts'
import { Prng } from '../../src/lib/prng.ts'
import { archiveSourceOf } from '../../src/server/schedule-backups.ts'
import type { JournalWriter } from '../../src/shard/loop/journal-writer.ts'
import { encodeConfiguration } from '../../src/shard/replica/configuration.ts'
import { forceConfiguration, forcedHardState } from '../../src/shard/replica/forced.ts'
import { MemoryStorage } from '../archive/memory-storage.ts'
import { callOf, send, settle } from './scripted-calls.ts'
import { SimCluster, type SimMachine } from './sim-cluster.ts'

const wait = ({ world }: SimCluster, ms: number, isDone?: () => boolean) =>
  world.run(world.nowMs + ms, isDone)

const set = (cluster: SimCluster, machine: SimMachine, value: string) =>
  settle(cluster, [send(machine, callOf('SET', 'key', value))])

/** Runs `backup --follow` against one node for a few seconds. */
async function follow(cluster: SimCluster, { node, clock }: SimMachine, storage: MemoryStorage) {
  const archiver = new Archiver({
    id: 'followed',
    location: storage.path,
    storage,
    source: archiveSourceOf(node!),
    clock,
    random: new Prng(Math.floor(cluster.world.nowMs)),
    log: silentLogger,
    isResponsible: () => true,
    onRun: () => {},
  })
  archiver.start()
  await wait(cluster, 5_000)
  void archiver.stop()
  await wait(cluster, 1_000)
}

/** Writes what `recover` writes, and stops the node. */
async function force(cluster: SimCluster, survivor: SimMachine, lost: readonly SimMachine[]): Promise<void> {
  const { host } = survivor.node!
  const { journal } = host as unknown as { journal: JournalWriter }
  for (const { id, configuration, state, raft } of host.all()) {
    const applied = state.checkpointed ?? { index: 1, term: 1 }
    const replica = { replica: id, configuration, applied, lastIndex: raft.lastIndex }
    const verdict = forceConfiguration(replica, new Set(lost.map(each => each.nodeId)), false, 1)
    assert.ok(verdict.kind === 'forced')
    const bytes = encodeConfiguration(verdict.configuration)
    const hardState = forcedHardState({ term: raft.term, vote: 0, commit: raft.raft.log.committed }, 1)
    void journal.persist({ replica: id, hardState, entries: [], configuration: bytes })
  }
  await wait(cluster, 100)
  survivor.crash()
}

describe('an archive that was stopped during a forced recovery', () => {
  it('does not continue the lost history with the entries of the survivor', async () => {
    // Forcing breaks the invariants of Raft on purpose.
    const cluster = new SimCluster(1, { shardCount: 1, replicationFactor: 3, isWatched: false })
    assert.ok(await cluster.boot(3))
    await wait(cluster, 1_000)
    const storage = new MemoryStorage()
    const survivor = cluster.machines.find(({ node }) => node!.host.group(0)!.isLeader)!
    const lost = cluster.machines.filter(each => each !== survivor)
    const { clusterId } = survivor.node!.controller.metadata!
    await follow(cluster, survivor, storage)
    // The others continue in the term that the survivor would use next.
    survivor.crash()
    await wait(cluster, 5_000)
    await set(cluster, lost[0]!, 'discarded')
    await follow(cluster, lost[0]!, storage)
    for (const machine of lost) machine.wipe()
    void survivor.start()
    await wait(cluster, 3_000)
    await force(cluster, survivor, lost)
    void survivor.start()
    await wait(cluster, 24_000)
    for (const machine of lost) {
      void survivor.node!.administration.replace(machine.nodeId, machine.nodeId)
      await wait(cluster, 3_000)
      void machine.start({ seeds: [survivor.address] })
    }
    assert.ok(await wait(cluster, 120_000, () => cluster.isSettled(3)))
    await set(cluster, survivor, 'recovered')
    await follow(cluster, survivor, storage)

    const { spans, problems } = await survey(storage, clusterId, true)
    const values: string[][] = []
    for (const { files } of spans) {
      let text = ''
      for (const file of files)
        for await (const { slices } of readBlocks(storage, file))
          for (const { entries } of slices) text += Buffer.from(entries).toString('latin1')
      values.push(text.match(/discarded|recovered/g) ?? [])
    }
    assert.deepEqual(problems, [])
    assert.deepEqual(values, [['discarded'], []], 'a new run starts after the recovery')
  })
})
