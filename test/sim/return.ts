/**
 * A leader returns. Out of five voters, it is partitioned with one follower, which acknowledges a tail that the others
 * never get. They continue without it, and the tail is overwritten on both. Then it leads again while that follower's
 * disk hangs. What the follower acknowledged in the earlier term no longer exists, so it must not count toward a quorum
 * (Raft §5.3: a new leader assumes nothing about other logs).
 */
import type { Prng } from '../../src/base/lib/prng.ts'
import { writeTail } from './fork.ts'
import type { SimCluster, SimMachine } from './sim-cluster.ts'

const tail = 60
const electMs = 20_000
const catchUpMs = 5_000
const transfersMax = 20
const transferMs = 100
/** Long enough for an entry on two of five replicas to be wrongly committed. */
const countMs = 300

/** Returns what went wrong, or null. Only the invariants check this scenario. */
export async function returnLeader(cluster: SimCluster, random: Prng): Promise<string | null> {
  const { world, network, machines } = cluster
  const group = random.below(cluster.settings.shardCount)
  const of = (machine: SimMachine) => machine.node?.host.group(group)
  const leads = (machine: SimMachine) => of(machine)?.isLeader === true
  const old = machines.find(leads)
  const replica = old === undefined ? undefined : of(old)
  if (old === undefined || replica === undefined) return null
  const { voters, votersOutgoing } = replica.configuration.confState
  const friend = machines.find(each => each !== old && voters.includes(of(each)?.id ?? 0))
  if (votersOutgoing.length > 0 || voters.length < 5 || friend === undefined) return null

  const { term } = replica.raft
  const side = [old.address, friend.address]
  network.partition(side)
  writeTail(old, replica, random, tail)
  const next = () =>
    machines.find(each => leads(each) && of(each)!.raft.term > term && of(each)!.appliedTerm > term)
  await world.run(world.nowMs + electMs, () => next() !== undefined)
  network.healPartition(side)
  const hasFollowed = (machine: SimMachine) => {
    const [its, leader] = [of(machine)?.raft, next()]
    return (
      leader !== undefined && its?.lead === of(leader)!.id && its.lastIndex === of(leader)!.raft.lastIndex
    )
  }
  await world.run(world.nowMs + catchUpMs, () => hasFollowed(old) && hasFollowed(friend))
  if (friend.node === null) return null
  friend.disk.stall()
  // The transfer is rejected until the leader has been in contact with the follower for long enough.
  for (let tries = 0; tries < transfersMax && !leads(old); tries++) {
    next()?.node?.controller.transfer(group, old.nodeId)
    await world.run(world.nowMs + transferMs, () => leads(old))
  }
  if (leads(old)) {
    cluster.coverage.see('leaderReturned')
    await world.run(world.nowMs + countMs)
  }
  friend.disk.unstall()
  return null
}
