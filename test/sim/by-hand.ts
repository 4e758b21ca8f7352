/** Steps for tests that operate a simulated cluster by hand, without random faults. */
import assert from 'node:assert/strict'
import type { JournalWriter } from '../../src/cluster/shard/loop/journal-writer.ts'
import { encodeConfiguration } from '../../src/cluster/shard/replica/configuration.ts'
import { forceConfiguration, forcedHardState } from '../../src/cluster/shard/replica/forced.ts'
import { callOf, send, settle } from './scripted-calls.ts'
import { SimCluster, type SimMachine } from './sim-cluster.ts'

export const settleMs = 60_000
/** Long enough for a stopped node to be considered dead. */
export const deadMs = 24_000

export const replicaOf = (machine: SimMachine) => machine.node?.host.group(0)

export const wait = ({ world }: SimCluster, ms: number, isDone?: () => boolean) =>
  world.run(world.nowMs + ms, isDone)

/** Advances the simulated time until the promise has settled. */
export async function finish<Result>(cluster: SimCluster, work: Promise<Result>): Promise<Result> {
  let isSettled = false
  const note = () => {
    isSettled = true
  }
  work.then(note, note)
  assert.ok(await wait(cluster, 30_000, () => isSettled))
  return work
}

export async function call(
  cluster: SimCluster,
  machine: SimMachine,
  name: string,
  ...args: string[]
): Promise<string> {
  const sent = send(machine, callOf(name, ...args))
  await settle(cluster, [sent])
  return sent.text
}

/** Starts a cluster with one shard, in which `key` is set. A forced recovery breaks the invariants, so it needs `isWatched` off. */
export async function boot(
  count: number,
  replicationFactor: number,
  isWatched = true,
  featureLevelMax = Number.POSITIVE_INFINITY,
): Promise<SimCluster> {
  const cluster = new SimCluster(1, { shardCount: 1, replicationFactor, isWatched })
  assert.ok(await cluster.boot(count, machine => Object.assign(machine, { featureLevelMax })))
  await wait(cluster, 1_000)
  await call(cluster, cluster.machines[0]!, 'SET', 'key', 'precious')
  return cluster
}

export async function assertIntact(cluster: SimCluster, machine: SimMachine): Promise<void> {
  assert.equal(await call(cluster, machine, 'GET', 'key'), 'precious')
  assert.deepEqual([...(cluster.invariants?.violations ?? []), ...cluster.violations], [])
}

export function move({ machines }: SimCluster, from: SimMachine, to: SimMachine): void {
  void machines[0]!.node!.placement.move({ shard: 0, role: 'replica', from: from.nodeId, to: to.nodeId })
}

/** Returns a function that delivers the machine's next request with this command once more. */
export function duplicate({ node }: SimMachine, name: string): () => Promise<unknown> {
  const execute = node!.controller.execute.bind(node!.controller)
  let first: Parameters<typeof execute> | undefined
  node!.controller.execute = (command, request, hops, once) => {
    if (command === name) first ??= [name, request, 0, once]
    return execute(command, request, hops, once)
  }
  return () => {
    assert.notEqual(first, undefined, `no ${name} was sent`)
    return execute(...first!).catch(() => {})
  }
}

/** Writes what `recover` writes, stops the node, and returns the forced groups. */
export async function force(
  cluster: SimCluster,
  survivor: SimMachine,
  lost: readonly SimMachine[],
): Promise<number[]> {
  const { host } = survivor.node!
  const { journal } = host as unknown as { journal: JournalWriter }
  const at = Math.floor(cluster.world.wallMs)
  const forced: number[] = []
  for (const { id, configuration, state, raft } of host.replicas.all()) {
    const applied = state.checkpointed ?? { index: 1, term: 1 }
    const replica = { replica: id, configuration, applied, lastIndex: raft.lastIndex }
    const verdict = forceConfiguration(replica, new Set(lost.map(each => each.nodeId)), false, at)
    if (verdict.kind !== 'forced') continue
    forced.push(configuration.group)
    const hardState = forcedHardState({ term: raft.term, vote: 0, commit: raft.raft.log.committed }, at)
    void journal.persist({
      replica: id,
      hardState,
      entries: [],
      configuration: encodeConfiguration(verdict.configuration),
    })
  }
  await wait(cluster, 100)
  survivor.crash()
  return forced
}

/** Follows the documented recovery from a lost majority, until the lost nodes are back with empty directories. */
export async function rebuild(
  cluster: SimCluster,
  survivor: SimMachine,
  lost: readonly SimMachine[],
): Promise<void> {
  for (const machine of lost) machine.wipe()
  if (survivor.node === null) void survivor.start()
  await wait(cluster, 3_000)
  await force(cluster, survivor, lost)
  void survivor.start()
  await wait(cluster, deadMs)
  for (const machine of lost) {
    void survivor.node!.administration.replace(machine.nodeId, machine.nodeId)
    await wait(cluster, 3_000)
    void machine.start({ seeds: [survivor.address] })
  }
  assert.ok(await wait(cluster, 2 * settleMs, () => cluster.isSettled(lost.length + 1)), 'it is not rebuilt')
}
