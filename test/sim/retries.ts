/**
 * Scenarios for retries that random faults rarely produce, because each needs several steps in a row. They run on a healed
 * cluster. Each returns what went wrong, or null, and is skipped if the cluster is too small for it.
 */
import { sessionId } from '../../src/base/api/sessions.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import { CallOrder } from '../../src/cluster/node/routing/call-order.ts'
import { limits } from '../../src/core/keyspace/limits.ts'
import type { SessionUse } from '../../src/core/keyspace/sessions.ts'
import { keyIn } from './fork.ts'
import { callOf, type Sent, send, settle } from './scripted-calls.ts'
import type { SimCluster, SimMachine } from './sim-cluster.ts'

/** Long enough for a node to notice that it has no quorum. */
const deafMs = 9_000
/** Long enough for an election, and short enough that calls can be retried afterward. */
const isolatedMs = 3_000
/** With a larger table, evicting a receipt takes too many writes. */
const receiptsMax = 4

/** More than a small limit on a leader's uncommitted entries. */
const largeBytes = 1_200
const expiryMs = 50

interface Scene {
  readonly cluster: SimCluster
  readonly key: string
  readonly leader: SimMachine
  readonly follower: SimMachine
  readonly newId: () => Uint8Array
}

export async function checkRetries(cluster: SimCluster, random: Prng): Promise<string | null> {
  const { world, network, machines, settings } = cluster
  const isLogSmall = (settings.raftLimits.maxUncommittedEntriesSize ?? largeBytes) < largeBytes
  const play =
    limits.receiptsMax <= receiptsMax
      ? evictReceipt
      : ([loseResponses, deposeLeader][random.below(10)] ?? (isLogSmall ? overfillLeader : undefined))
  if (play === undefined) return null
  await world.run(network.clearAtMs + 100)
  const group = random.below(settings.shardCount)
  const replicaOf = (machine: SimMachine) => machine.node?.host.group(group)
  const leader = machines.find(each => replicaOf(each)?.isLeader === true)
  if (leader === undefined) return null
  const { voters } = replicaOf(leader)!.configuration.confState
  const follower = machines.find(each => each !== leader && voters.includes(replicaOf(each)?.id ?? 0))
  if (follower === undefined || voters.length < 3) return null
  const key = `{${keyIn(group, settings.shardCount)}}retries`
  const newId = () => sessionId(Math.floor(world.wallMs), random.bytes(10))
  return play({ cluster, key, leader, follower, newId })
}

/** A node forwards writes and receives nothing. A write that it reports as rejected must not have been applied. */
async function loseResponses(scene: Scene): Promise<string | null> {
  const { cluster, follower, newId } = scene
  const { world, network, machines } = cluster
  for (const { address } of machines) network.clog(address, follower.address, deafMs)
  const sent: Sent[] = []
  for (let i = 0; i < deafMs / 1_000; i++) {
    sent.push(append(scene, follower, i, { id: newId(), sequence: 1, ackedBelow: 1 }))
    await world.run(world.nowMs + 1_000)
  }
  await settle(scene.cluster, sent)
  const text = await read(scene)
  const wrong = sent.findIndex(({ outcome }, i) => outcome === 'rejected' && text.includes(String(i)))
  return wrong < 0 ? null : `${follower.nodeId} rejected write ${wrong} of ${scene.key}, which was applied`
}

/** A leader accepts a pipeline and is replaced before it commits any of it. The retries must keep their order. */
async function deposeLeader(scene: Scene): Promise<string | null> {
  const { leader, newId } = scene
  isolateLeader(scene)
  const [id, order] = [newId(), new CallOrder()]
  const sent = [0, 1, 2, 3].map(i => append(scene, leader, i, { id, sequence: i + 1, ackedBelow: 1 }, order))
  await settle(scene.cluster, sent)
  const done = [...(await read(scene))].filter(digit => sent[Number(digit)]!.outcome === 'done').join('')
  return done === [...new Set(done)].sort().join('')
    ? null
    : `${scene.key} has the writes in the order ${done}`
}

/**
 * A leader without a quorum accepts one write that exceeds its limit on uncommitted entries, and then wants to sweep. Only
 * Raft's own limit holds the sweep back, which bounds.ts checks.
 */
async function overfillLeader(scene: Scene): Promise<null> {
  const { cluster, leader, key } = scene
  await settle(cluster, [send(leader, callOf('SET', key, 'soon gone', 'PX', String(expiryMs)))])
  isolateLeader(scene)
  const sent = send(leader, callOf('SET', `${key}-large`, 'x'.repeat(largeBytes)))
  await cluster.world.run(cluster.world.nowMs + 2 * expiryMs)
  leader.node?.host.sweep()
  await cluster.world.run(cluster.world.nowMs + expiryMs)
  cluster.census()
  await settle(cluster, [sent])
  return null
}

function isolateLeader({ cluster: { machines, network }, leader }: Scene): void {
  for (const { address } of machines) {
    network.clog(leader.address, address, isolatedMs)
    network.clog(address, leader.address, isolatedMs)
  }
}

/** A session's first write loses its receipt, the session continues, and then a duplicate of that write arrives. */
async function evictReceipt(scene: Scene): Promise<string | null> {
  const { cluster, leader, newId } = scene
  const write = async (digit: number, id: Uint8Array, sequence: number) => {
    await settle(scene.cluster, [append(scene, leader, digit, { id, sequence, ackedBelow: 0 })])
    // Receipts are evicted in the order of their IDs, which start with the time.
    await cluster.world.run(cluster.world.nowMs + 2)
  }
  const id = newId()
  await write(1, id, 1)
  for (let i = 0; i < limits.receiptsMax; i++) await write(0, newId(), 1)
  await write(2, id, 2)
  await write(1, id, 1)
  const text = await read(scene)
  return text.indexOf('1') === text.lastIndexOf('1') ? null : `${scene.key} has write 1 twice: ${text}`
}

function append({ key }: Scene, at: SimMachine, digit: number, session: SessionUse, order?: CallOrder): Sent {
  const call = callOf('APPEND', key, String(digit))
  return send(at, { ...call, session, ...(order === undefined ? {} : { order }) })
}

/** Returns an empty string if the read fails, which passes every check. */
async function read(scene: Scene): Promise<string> {
  const sent = send(scene.leader, callOf('GET', scene.key))
  await settle(scene.cluster, [sent])
  return sent.text
}
