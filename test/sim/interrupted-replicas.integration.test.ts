import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { JournalWriter } from '../../src/shard/loop/journal-writer.ts'
import { encodeConfiguration } from '../../src/shard/replica/configuration.ts'
import { forceConfiguration } from '../../src/shard/replica/forced.ts'
import { callOf, send, settle } from './scripted-calls.ts'
import { SimCluster, type SimMachine } from './sim-cluster.ts'

const settleMs = 60_000

const replicaOf = (machine: SimMachine) => machine.node?.host.group(0)

const wait = ({ world }: SimCluster, ms: number, isDone?: () => boolean) =>
  world.run(world.nowMs + ms, isDone)

async function call(cluster: SimCluster, machine: SimMachine, ...[name, ...args]: [string, ...string[]]) {
  const sent = send(machine, callOf(name, ...args))
  await settle(cluster, [sent])
  return sent.text
}

/** Starts five nodes with one shard, in which `key` is set. `spare` has no replica of it. */
async function boot(isWatched: boolean) {
  const cluster = new SimCluster(1, { shardCount: 1, replicationFactor: 3, isWatched })
  assert.ok(await cluster.boot(5))
  await wait(cluster, 1_000)
  const first = cluster.machines[0]!
  await call(cluster, first, 'SET', 'key', 'precious')
  const spare = cluster.machines.find(each => replicaOf(each) === undefined)!
  const other = cluster.machines.find(each => each !== first && replicaOf(each) !== undefined)!
  const moveToSpare = ({ nodeId }: SimMachine) =>
    void first.node!.placement.move({ shard: 0, role: 'replica', from: nodeId, to: spare.nodeId })
  return { cluster, first, spare, other, moveToSpare }
}

/** Writes what `recover` writes, stops the node, and returns the forced groups. */
async function recover(cluster: SimCluster, survivor: SimMachine, lost: readonly SimMachine[]) {
  const { host } = survivor.node!
  const { journal } = host as unknown as { journal: JournalWriter }
  const forced: number[] = []
  for (const { id, configuration, state, raft } of host.all()) {
    const applied = state.checkpointed ?? { index: 1, term: 1 }
    const replica = { replica: id, configuration, applied, lastIndex: raft.lastIndex }
    const verdict = forceConfiguration(replica, new Set(lost.map(each => each.nodeId)), false, 1)
    if (verdict.kind !== 'forced') continue
    forced.push(configuration.group)
    const bytes = encodeConfiguration(verdict.configuration)
    void journal.persist({ replica: id, hardState: null, entries: [], configuration: bytes })
  }
  await wait(cluster, 100)
  survivor.crash()
  return forced
}

describe('a node that stops while it creates a replica', () => {
  it('does not replace the shard with that empty replica in a forced recovery', async () => {
    // Forcing breaks the invariants of Raft on purpose.
    const { cluster, first, spare, other, moveToSpare } = await boot(false)
    moveToSpare(first)
    assert.ok(await wait(cluster, settleMs, () => replicaOf(spare) !== undefined))
    const lost = cluster.machines.filter(
      each => each !== spare && each !== other && replicaOf(each) !== undefined,
    )
    for (const machine of lost) machine.wipe()
    await wait(cluster, 3_000)
    assert.equal(replicaOf(spare)!.raft.lastIndex, 1)
    // The operator turns to `other` only if the shard cannot be recovered on `spare`.
    for (const survivor of [spare, other]) {
      const forced = await recover(cluster, survivor, lost)
      void survivor.start({ seeds: [spare.address, other.address] })
      await wait(cluster, 20_000)
      if (forced.includes(0)) break
    }
    for (const machine of [spare, other]) assert.equal(await call(cluster, machine, 'GET', 'key'), 'precious')
  })
})
