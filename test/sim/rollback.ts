/**
 * A disk goes back in time. After a power loss, its last confirmed writes vanish without a trace, as with a volatile
 * write cache or a machine restored from an earlier image. The journal cannot detect that, but the leader can, because
 * it relies on entries that the replica no longer has. The replica must then be quarantined and replaced.
 *
 * No protocol survives this at arbitrary times: a forgotten vote could be cast again, and a forgotten entry could be
 * missing from a majority. The scenario therefore requires that all other replicas are up to date and that no election
 * happens meanwhile.
 */
import type { Prng } from '../../src/base/lib/prng.ts'
import type { FaultInjector } from './fault-injector.ts'
import { writeTail } from './fork.ts'
import type { SimCluster, SimMachine } from './sim-cluster.ts'

const evenMs = 2_000
const downMs = 100
/** Covers a start and a few heartbeats. */
const noticeMs = 10_000

/** Returns what went wrong, or null. The scenario is skipped if its preconditions do not hold. */
export async function rollBack(
  cluster: SimCluster,
  injector: FaultInjector,
  random: Prng,
): Promise<string | null> {
  const { world, machines, invariants, coverage } = cluster
  const group = random.below(cluster.settings.shardCount)
  const of = (machine: SimMachine) => machine.node?.host.group(group)
  const leader = machines.find(machine => of(machine)?.isLeader === true)
  const replica = leader === undefined ? undefined : of(leader)
  if (leader === undefined || replica === undefined || invariants === null) return null
  const { voters, votersOutgoing } = replica.configuration.confState
  const victim = machines.find(each => each !== leader && voters.includes(of(each)?.id ?? 0))
  const id = victim === undefined ? undefined : of(victim)?.id
  if (victim === undefined || id === undefined || votersOutgoing.length > 0 || voters.length < 3) return null

  /** Whether everything that the node has acknowledged is on its disk. */
  const isWritten = () =>
    [...(victim.node?.host.all() ?? [])].every(each => {
      const { isWriteInFlight, durableTerm, durableVote } = invariants.ledgers.get(each.id)!
      return !isWriteInFlight && durableTerm === each.raft.term && durableVote === each.raft.raft.vote
    })
  /** Whether, in addition, all replicas of every group are up to date. */
  const isEven = () =>
    isWritten() &&
    [...invariants.groups.values()].every(({ configurations, lastConfiguration }) => {
      const its = configurations.get(lastConfiguration)?.voters.voters ?? []
      const lasts = its.map(voter => invariants.ledgers.get(voter)!)
      return lasts.every(({ last, durableLast }) => last === durableLast && last === lasts[0]!.last)
    })
  /** The state that must not change meanwhile: votes, and rows that would be ahead of the journal. */
  const promises = () =>
    [...(victim.node?.host.all() ?? [])]
      .map(each => [each.id, each.raft.term, each.raft.raft.vote, each.state.checkpointed?.index].join(' '))
      .join()
  if (!(await world.run(world.nowMs + evenMs, isEven))) return null
  const [image, before] = [victim.disk.clone(), promises()]
  const { lastIndex } = replica.raft
  writeTail(leader, replica, random)
  const hasAll = () =>
    replica.raft.lastIndex > lastIndex &&
    replica.raft.progressOf(id)?.match === replica.raft.lastIndex &&
    isEven() &&
    victim.node?.host.checkpointer.isRunning === false
  if (!(await world.run(world.nowMs + evenMs, hasAll)) || promises() !== before) return null
  if (!injector.crash(victim, downMs)) return null
  victim.isDamaged = true
  victim.disk = image
  victim.powerCycle()
  invariants.journal.lost(victim.nodeId)
  const isNoticed = () =>
    invariants.ledgers.get(id)!.isQuarantined || replica.raft.progressOf(id) === undefined
  await world.run(world.nowMs + noticeMs, () => isNoticed() || !replica.isLeader)
  if (isNoticed()) coverage.see('rolledBack')
  // If it falls behind the start of the leader's log, a snapshot restores everything before the loss is noticed.
  else if (replica.isLeader && replica.raft.firstIndex <= lastIndex + 1)
    return `${victim.nodeId} has lost entries of group ${group}, and nobody noticed for ${noticeMs} ms`
  return null
}
