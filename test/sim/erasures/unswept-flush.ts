/**
 * A follower misses a flush, and then installs a snapshot in which the flushed keys still have their rows. Random faults rarely
 * produce this, because sweeps end a flush within moments. It runs on a healed cluster.
 */
import { shardOfDatabase } from '../../../src/base/api/databases.ts'
import { reportedKeysMax } from '../../../src/core/keyspace/keyspace.ts'
import { stopThrottling } from '../behind.ts'
import { callOf, send, settle } from '../scripted-calls.ts'
import type { SimCluster, SimMachine } from '../sim-cluster.ts'
import type { Words } from '../transactions/scene.ts'

/** No workload uses it. */
const database = 14
/** Together they exceed `reportedKeysMax`, beyond which a flush leaves the keys to sweeps. */
const fills = 3
const keysPerFill = Math.ceil(reportedKeysMax / fills) + 1
const compactMs = 2_000
const catchUpMs = 10_000

/** Returns what went wrong, or null. The scenario is skipped if there are too few voters. */
export async function missFlush(cluster: SimCluster): Promise<string | null> {
  const { world, network, machines, settings, coverage } = cluster
  const group = shardOfDatabase(database, { shardCount: settings.shardCount, shardEpoch: cluster.doublings })
  const of = (machine: SimMachine) => machine.node?.host.group(group)
  const leader = machines.find(each => of(each)?.isLeader === true)
  if (leader === undefined) return null
  const leading = of(leader)!
  const { voters, votersOutgoing } = leading.configuration.confState
  const follower = machines.find(each => each !== leader && voters.includes(of(each)?.id ?? 0))
  if (follower === undefined || voters.length < 3 || votersOutgoing.length > 0) return null
  const following = of(follower)!
  const run = async (at: SimMachine, ...words: Words) => {
    const sent = send(at, { ...callOf(...words), database })
    await settle(cluster, [sent])
    return sent
  }

  const { sweeps } = leading
  const { propose } = sweeps
  sweeps.propose = () => false
  const undo = stopThrottling(leader)
  network.isolate(follower.address)
  for (let fill = 0; fill < fills; fill++)
    await run(leader, 'MSET', ...Array.from({ length: keysPerFill }, (_, i) => [`k${fill}.${i}`, '1']).flat())
  const isFlushed = (await run(leader, 'FLUSHDB')).outcome === 'done'
  const { appliedIndex } = leading
  const isCompacted = await world.run(world.nowMs + compactMs, () => leading.raft.firstIndex > appliedIndex)
  network.healPartition([follower.address])
  const hasCaughtUp = await world.run(world.nowMs + catchUpMs, () => following.appliedIndex >= appliedIndex)
  // A sweep would reach this key last.
  const exists = await run(follower, 'EXISTS', `k${fills - 1}.9`)
  sweeps.propose = propose
  undo()

  if (!isFlushed || exists.outcome !== 'done') return null
  if (isCompacted && hasCaughtUp) coverage.see('flushInSnapshot')
  return exists.text === '0' ? null : `${follower.nodeId} has a key of database ${database} after its flush`
}
