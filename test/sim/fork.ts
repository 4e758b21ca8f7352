/**
 * Stages the case of Raft §5.4.1 in a healthy cluster. A partitioned old leader writes a long tail that no other
 * replica has. The others elect a new leader, which commits in its term and dies. Of the two remaining replicas, the
 * one with the shorter log must win, and soon, because its log ends in the later term.
 */

import { shardOfSlot, slotOf } from '../../src/base/api/slot.ts'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import { execute } from '../../src/cluster/node/ports.ts'
import { encodeChange } from '../../src/cluster/shard/replica/configuration.ts'
import type { Replica } from '../../src/cluster/shard/replica/replica.ts'
import type { Reply } from '../../src/core/commands/command.ts'
import { textOf } from './client.ts'
import type { FaultInjector } from './fault-injector.ts'
import type { SimCluster, SimMachine } from './sim-cluster.ts'

/** Some seeds delay a process by seconds. */
const electMs = 20_000
/** This is longer, because a follower may be pulling a snapshot from the dead node, which it aborts after 45 s. */
const commitMs = 60_000
const tailMax = 12

/** Proposes writes that reach no quorum, without waiting for them. */
export function writeTail(
  machine: SimMachine,
  replica: Replica,
  random: Prng,
  count = 1 + random.below(tailMax),
  forMs = 1_000,
): void {
  // Sometimes a no-op configuration change is lost with the tail.
  if (random.next() < 0.5) {
    const { operation, index } = replica.configuration
    const context = encodeChange({ operation, expectedIndex: index, added: [] })
    replica.proposeChange({
      transition: 'auto',
      changes: [{ kind: 'updateNode', replica: replica.id }],
      context,
    })
  }
  for (let i = count - 1; i >= 0; i--) {
    const args = [Buffer.from(`{x}${i % 3}`), Buffer.from(`tail ${i}`)]
    const operations = [{ command: 'SET', args }]
    const deadline = machine.clock.now() + forMs
    replica.enqueueWrite({
      operations,
      session: null,
      // At this level, each write has its own entry.
      level: 1,
      deadline,
      settle: () => {},
    })
  }
  machine.node?.host.touch(replica)
}

/** Returns what went wrong, or null. The scenario is skipped if there are too few voters. */
export async function forkLogs(
  cluster: SimCluster,
  injector: FaultInjector,
  random: Prng,
): Promise<string | null> {
  const { world, network, machines } = cluster
  const group = random.below(cluster.settings.shardCount)
  const of = (machine: SimMachine) => machine.node?.host.group(group)
  const leads = (machine: SimMachine) => of(machine)?.isLeader === true
  const old = machines.find(leads)
  const replica = old === undefined ? undefined : of(old)
  if (old === undefined || replica === undefined) return null
  const { confState } = replica.configuration
  if (confState.votersOutgoing.length > 0 || confState.voters.length < 3) return null
  const { term } = replica.raft
  network.isolate(old.address)
  writeTail(old, replica, random)
  // A paused process does not notice that time has passed, so it still considers itself the leader when it resumes.
  await world.run(world.nowMs + 20)
  if (old.node === null) {
    network.healPartition([old.address])
    return null
  }
  old.clock.isPaused = true
  const second = () =>
    machines.find(each => {
      const its = of(each)
      return leads(each) && its !== undefined && its.raft.term > term && its.appliedTerm === its.raft.term
    })
  if (!(await world.run(world.nowMs + commitMs, () => second() !== undefined))) {
    old.clock.resume()
    network.healPartition([old.address])
    return `nothing committed in group ${group} ${commitMs} ms after ${old.nodeId} was cut off`
  }
  const next = second()!
  const wrong = await readAtOld(cluster, old, next, group)
  old.clock.resume()
  if (wrong !== null) return wrong
  await world.run(world.nowMs + random.below(50))
  // The replication factor may have changed since the fork began.
  const isLeftWithMajority = hasMajorityWithout(of(next) ?? replica, next.nodeId)
  injector.crash(next, electMs + 1_000)
  network.healPartition([old.address])
  const hasLeader = () => machines.some(each => leads(each) && of(each)!.raft.term > term)
  const isDone = await world.run(world.nowMs + electMs, hasLeader)
  injector.letUp(next)
  if (isDone || !isLeftWithMajority) return null
  return `no leader of group ${group} ${electMs} ms after ${next.nodeId} crashed, though a majority runs`
}

function hasMajorityWithout(replica: Replica, node: string): boolean {
  const { voters, votersOutgoing } = replica.configuration.confState
  return [voters, votersOutgoing].every(
    ids => ids.length === 0 || 2 * ids.filter(id => replica.nodeOf(id) !== node).length > ids.length,
  )
}

/** A read through the unaware old leader must not miss what the new leader has acknowledged. */
async function readAtOld(
  cluster: SimCluster,
  old: SimMachine,
  next: SimMachine,
  group: number,
): Promise<string | null> {
  const { world, settings } = cluster
  const key = keyIn(group, settings.shardCount)
  const value = `fork ${world.eventCount}`
  const reported = async (machine: SimMachine, command: string, args: readonly string[]) => {
    let reply: Reply | null = null
    let isSettled = false
    const call = { command, args: args.map(fromUtf8), session: null, read: 'linearizable' as const }
    if (machine.node !== null)
      execute(machine.node, { ...call, forward: true, hops: 0, shard: null, timeoutMs: 1_000 })
        .then(
          result => {
            reply = result.reply
          },
          () => {},
        )
        .finally(() => {
          isSettled = true
        })
    await world.run(world.nowMs + 2_000, () => isSettled)
    return reply as Reply | null
  }
  if ((await reported(next, 'SET', [key, value])) === null) return null
  old.clock.resume()
  const reply = await reported(old, 'GET', [key])
  if (reply === null || textOf(reply) === value) return null
  return `${old.nodeId}, cut off and deposed, answers ${textOf(reply)} for ${key}: ${value} was acknowledged before`
}

/** Returns a key of that shard. */
export function keyIn(group: number, shardCount: number): string {
  for (let i = 0; ; i++)
    if (shardOfSlot(slotOf(fromUtf8(`fork${i}`)), shardCount) === group) return `fork${i}`
}

/**
 * Replaces entries while their write is in flight. A follower's disk hangs with entries from a leader that then dies
 * and loses them. A new leader puts its own entries at those indexes and commits them. When the disk recovers, its
 * first acknowledgment refers to entries that no longer exist.
 */
export async function stallFollower(
  cluster: SimCluster,
  injector: FaultInjector,
  random: Prng,
): Promise<string | null> {
  const { world, network, machines } = cluster
  const group = random.below(cluster.settings.shardCount)
  const of = (machine: SimMachine) => machine.node?.host.group(group)
  const leads = (machine: SimMachine) => of(machine)?.isLeader === true
  const old = machines.find(leads)
  const replica = old === undefined ? undefined : of(old)
  if (old === undefined || replica === undefined) return null
  const { confState, members } = replica.configuration
  if (confState.votersOutgoing.length > 0 || confState.voters.length < 3) return null
  const machineOf = (id: number) =>
    machines.find(each => each.nodeId === members.find(member => member.replica === id)?.node)
  const [stalled, ...others] = confState.voters.map(machineOf).filter(each => each !== old)
  if (stalled?.node == null) return null
  const { term } = replica.raft
  stalled.disk.stall()
  old.disk.stall()
  for (const other of others) if (other !== undefined) network.disconnect(old.address, other.address)
  writeTail(old, replica, random)
  await world.run(world.nowMs + 20 + random.below(80))
  injector.crash(old, 300)
  for (const other of others) if (other !== undefined) network.uncut(old.address, other.address)
  const hasCommitted = () =>
    machines.some(each => {
      const its = of(each)
      return leads(each) && its !== undefined && its.raft.term > term && its.appliedTerm === its.raft.term
    })
  const isDone = await world.run(world.nowMs + commitMs, hasCommitted)
  await world.run(world.nowMs + random.below(500))
  stalled.disk.unstall()
  injector.letUp(old)
  return isDone ? null : `no leader of group ${group} while the disk of ${stalled.nodeId} hangs`
}
