/**
 * In an otherwise healthy cluster, a leader is partitioned while its connections stay open. No node is notified, and
 * data in flight never arrives. Repeatable calls must go to the next leader as soon as there is one, and the old leader
 * must report that it has no quorum. Neither may make callers wait for their deadlines.
 */
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import { execute, plainCall } from '../../src/cluster/node/ports.ts'
import { keyIn } from './fork.ts'
import type { SimCluster, SimMachine } from './sim-cluster.ts'

const partitionMs = 10_000
/** The longest timeout that a node allows. */
const callMs = 5_000
/** Measured from when the next leader can respond and the called node knows it. */
const responseMsMax = 1_500
/** The time until the partitioned node suspects the others: seven heartbeats, plus one to check. */
const noticeMs = 8_500
const rejectionMsMax = 500

/** Returns what went wrong, or null. The scenario is skipped if there are too few voters. */
export async function partitionLeader(cluster: SimCluster, random: Prng): Promise<string | null> {
  const { world, network, machines, settings, coverage } = cluster
  // A heartbeat that was delayed until now would make a node look reachable.
  await world.run(network.clearAtMs + 100)
  const group = random.below(settings.shardCount)
  const of = (machine: SimMachine) => machine.node?.host.group(group)
  const old = machines.find(each => of(each)?.isLeader === true)
  const voters = old === undefined ? [] : (of(old)?.configuration.confState.voters ?? [])
  const others = machines.filter(each => each !== old && voters.includes(of(each)?.id ?? 0))
  const requested = others[random.below(Math.max(1, others.length))]
  if (old === undefined || requested === undefined || others.length < 2) return null

  const startedMs = world.nowMs
  for (const { address } of machines) {
    network.clog(old.address, address, partitionMs)
    network.clog(address, old.address, partitionMs)
  }
  const read = (machine: SimMachine) => {
    const key = fromUtf8(keyIn(group, settings.shardCount))
    const outcome = { code: null as string | null, isOver: false }
    const over = (code: string | null) => Object.assign(outcome, { code, isOver: true })
    execute(machine.node!, plainCall('GET', [key], callMs)).then(
      () => over('answered'),
      (error: Error & { readonly code?: string }) => over(error.code ?? error.message),
    )
    return outcome
  }
  const requestedNode = requested.node
  const inFlight = read(requested)
  // A new leader serves calls after its first commit.
  const isElected = () => {
    const leader = machines.find(each => each !== old && each.nodeId === of(requested)?.leaderNode)
    const replica = leader === undefined ? undefined : of(leader)
    return replica?.isLeader === true && replica.appliedTerm === replica.raft.term
  }
  await world.run(startedMs + callMs, () => isElected() || inFlight.isOver)
  await world.run(world.nowMs + responseMsMax, () => inFlight.isOver)
  // A voter whose disk was rolled back may have been quarantined only now, which leaves too few for an election.
  const intact = others.filter(each => of(each)?.halted === null && voters.includes(of(each)!.id))
  // A process that was still stopping may have dropped the call.
  if (!inFlight.isOver && requested.node === requestedNode && intact.length > voters.length / 2)
    return `a read at ${requested.nodeId} waits for ${old.nodeId}, which is cut off, though group ${group} has another leader`

  if (inFlight.code === 'answered') coverage.see('partitionedLeaderLeft')

  await world.run(startedMs + noticeMs)
  if (old.node?.isServing()) return `${old.nodeId} is cut off and calls itself ready`
  const rejected = read(old)
  await world.run(world.nowMs + rejectionMsMax, () => rejected.isOver)
  if (rejected.code !== 'NO_LEADER') return `${old.nodeId} is cut off, and says to a read: ${rejected.code}`
  await world.run(startedMs + partitionMs)
  return null
}
