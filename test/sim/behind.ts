/**
 * In an otherwise healthy cluster, a leader falls so far behind that it needs a snapshot. Its committed entries are not
 * yet applied, and its last writes reach the others, but no response returns. The others continue without it and
 * compact their logs. While it installs their snapshot, they elect a new leader, whose first entry directly follows the
 * snapshot.
 *
 * No pending entry may be applied to the new rows, writes that the snapshot skipped have an unknown outcome, and the
 * entry after the snapshot must not be lost in the journal (shard/loop/ready.ts). The invariants check all of this.
 */
import type { Prng } from '../../src/base/lib/prng.ts'
import type { HostLimits } from '../../src/cluster/shard/loop/host-options.ts'
import type { FaultInjector } from './fault-injector.ts'
import { writeTail } from './fork.ts'
import type { SimCluster, SimMachine } from './sim-cluster.ts'

const commitMs = 500
const electMs = 60_000
const compactMs = 5_000
const pullMs = 5_000
const installMs = 10_000
/** The latency of the installing disk, so that the others change their leader before it finishes. */
const slowMs = 60

/** Returns what went wrong, or null. The scenario is skipped if there are too few voters. */
export async function leaveBehind(
  cluster: SimCluster,
  _injector: FaultInjector,
  random: Prng,
): Promise<string | null> {
  const { world, network, machines, invariants, coverage } = cluster
  const group = random.below(cluster.settings.shardCount)
  const of = (machine: SimMachine) => machine.node?.host.group(group)
  const leads = (machine: SimMachine) => of(machine)?.isLeader === true
  const old = machines.find(leads)
  const replica = old === undefined ? undefined : of(old)
  if (old?.node == null || replica === undefined || invariants === null) return null
  const { voters, votersOutgoing } = replica.configuration.confState
  const others = machines.filter(each => each !== old && voters.includes(of(each)?.id ?? 0))
  if (votersOutgoing.length > 0 || others.length < 2) return null

  const { host } = old.node
  const { holdApply } = invariants
  let isHeld = true
  invariants.holdApply = (node, each) => (isHeld && each === replica ? 1 : (holdApply?.(node, each) ?? 0))
  const { term } = replica.raft
  writeTail(old, replica, random)
  await world.run(world.nowMs + commitMs, () => replica.raft.raft.log.committed > replica.appliedIndex)
  for (const { address } of others) network.disconnect(address, old.address)
  writeTail(old, replica, random, 3, electMs + compactMs + pullMs + installMs)
  await world.run(world.nowMs + 20)
  network.isolate(old.address)

  const next = () => others.find(each => leads(each) && of(each)!.appliedTerm > term)
  await world.run(world.nowMs + electMs, () => next() !== undefined)
  const leader = next()
  const undo = others.map(stopThrottling)
  if (leader !== undefined) writeTail(leader, of(leader)!, random)
  const isCompacted = (machine: SimMachine) =>
    (of(machine)?.raft.firstIndex ?? 0) > replica.raft.lastIndex + 1
  await world.run(world.nowMs + compactMs, () => others.every(isCompacted))

  // Nothing new is written, so the snapshot ends where the log does.
  for (const each of others) each.node?.host.hold(pullMs + installMs)
  const { meanMs } = old.diskDelay
  old.diskDelay.meanMs = slowMs
  network.healPartition([old.address])
  if (await world.run(world.nowMs + pullMs, () => replica.isInstalling)) {
    coverage.see('leftBehind')
    const heir = others.find(each => each !== next())!
    next()?.node?.controller.transfer(group, heir.nodeId)
  }
  isHeld = false
  host.touch(replica)
  await world.run(world.nowMs + installMs, () => !replica.isInstalling && !replica.hasCommitted)
  old.diskDelay.meanMs = meanMs
  invariants.holdApply = holdApply
  for (const each of others) each.node?.host.release()
  for (const each of undo) each()
  return null
}

/** Makes the node checkpoint at once and retain no checkpointed entry. */
export function stopThrottling({ node }: SimMachine): () => void {
  if (node === null) return () => {}
  const { limits } = node.host as unknown as { readonly limits: HostLimits }
  const { entriesBetweenCheckpointsMax, activeSharesMax, entriesRetained, neededEntriesMax } = limits
  Object.assign(limits, {
    entriesBetweenCheckpointsMax: 1,
    activeSharesMax: 1,
    entriesRetained: 0,
    neededEntriesMax: 0,
  })
  return () =>
    Object.assign(limits, {
      entriesBetweenCheckpointsMax,
      activeSharesMax,
      entriesRetained,
      neededEntriesMax,
    })
}
