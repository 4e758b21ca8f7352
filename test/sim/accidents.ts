/**
 * Operator accidents: a node restored from an old image, and a data directory that runs twice. Both break what Raft
 * assumes, and with it the invariants of a campaign, so each runs on its own small cluster and checks its own outcome.
 * Every function returns what went wrong, or null.
 */
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import { Prng } from '../../src/base/lib/prng.ts'
import { execute, plainCall } from '../../src/cluster/node/ports.ts'
import type { Message } from '../../src/core/raft/types.ts'
import { SimCluster, type SimMachine } from './sim-cluster.ts'

const settleMs = 60_000

export const accidents = {
  'a restored node meets its old leader, or elects one in a later term': async seed =>
    (await restoreFollower(seed)) ?? restoreImage(seed, 'later'),
  'a restored node elects a leader in the same term': seed => restoreImage(seed, 'same'),
  'a restored node elects a leader in an earlier term': seed => restoreImage(seed, 'earlier'),
  'a clone starts beside the original': seed => startClone(seed, 'beside'),
  'a clone starts without a network': seed => startClone(seed, 'isolated'),
  'a clone advertises the address of the original': seed => startClone(seed, 'same-address'),
  'a clone takes over while the original is partitioned': seed => startClone(seed, 'takeover'),
} satisfies Record<string, (seed: number) => Promise<string | null>>

/** Runs the accident that the seed selects. */
export async function runAccident(seed: number): Promise<string | null> {
  const all = Object.entries(accidents)
  const [name, run] = all[seed % all.length]!
  const wrong = await run(seed)
  return wrong === null ? null : `${name}: ${wrong}`
}

const runUntil = ({ world }: SimCluster, ms: number, isDone?: () => boolean) =>
  world.run(world.nowMs + ms, isDone)

/** Sets the keys `prefix0`, `prefix1`, … and retries until each write is acknowledged. */
async function write(
  cluster: SimCluster,
  machine: SimMachine,
  prefix: string,
  count: number,
): Promise<boolean> {
  for (let i = 0, failures = 0; i < count; ) {
    const results: boolean[] = []
    if (machine.node !== null)
      execute(machine.node, plainCall('SET', [fromUtf8(`${prefix}${i}`), fromUtf8('1')], 2_000)).then(
        () => results.push(true),
        () => results.push(false),
      )
    await runUntil(cluster, 3_000, () => results.length > 0)
    if (results[0] === true) i++
    else if (++failures > 20) return false
    else await runUntil(cluster, 500)
  }
  return true
}

const replicaOf = (machine: SimMachine) => machine.node?.host.group(0)

function countKeys(keys: readonly string[], prefix: string): number {
  return keys.filter(key => key.includes(prefix)).length
}

function keysOf(machine: SimMachine): string[] {
  return [...(replicaOf(machine)?.state.range('', '\u00ff') ?? [])].map(([key]) => key)
}

/** The leader keeps running, and relies on entries that the image lacks. The follower must halt, and be rebuilt. */
async function restoreFollower(seed: number): Promise<string | null> {
  const cluster = new SimCluster(seed, { shardCount: 1 })
  if (!(await cluster.boot(3))) return 'the cluster did not form'
  await runUntil(cluster, 1_000)
  const leader = cluster.machines.find(machine => replicaOf(machine)?.isLeader)!
  const restored = cluster.machines.find(machine => machine !== leader)!
  const { id } = replicaOf(restored)!
  const image = restored.image()
  const paid = 5
  if (!(await write(cluster, leader, 'paid', paid))) return 'writes failed before the restore'
  await runUntil(cluster, 500)
  restored.restore(image)
  void restored.start()
  const isRebuilt = () => replicaOf(restored)?.id !== id && countKeys(keysOf(restored), 'paid') === paid
  if (!(await runUntil(cluster, settleMs, () => isRebuilt() && cluster.isSettled(3))))
    return `${restored.nodeId} was not rebuilt: ${JSON.stringify(cluster.describe())}`
  cluster.compareReplicas()
  return cluster.violations[0] ?? null
}

/**
 * `absent` is down while `holder` and `restored` commit writes. Then `restored` returns from an older image and forms a
 * majority with `absent`. `term` is the term of their leader, compared with the last term of `holder`.
 */
async function restoreImage(seed: number, term: 'later' | 'same' | 'earlier'): Promise<string | null> {
  const cluster = new SimCluster(seed, { shardCount: 1 })
  const random = new Prng(seed)
  const { machines } = cluster
  if (!(await cluster.boot(3))) return 'the cluster did not form'
  // Followers that restart must know that they are voters, so their commit index has to reach the disk.
  await runUntil(cluster, 1_000)
  await write(cluster, machines[0]!, 'tick', 2)
  await runUntil(cluster, 2_000)
  const leader = machines.find(machine => replicaOf(machine)?.isLeader)!
  const [first, second] = machines.filter(machine => machine !== leader) as [SimMachine, SimMachine]
  // If the leader is the one that goes down, the others move on to a term that `absent` and the image do not know.
  const [absent, holder, restored] = term === 'later' ? [first, leader, second] : [leader, first, second]
  const image = restored.image()
  absent.crash()
  for (let i = 0; term === 'earlier' && i < 3; i++) {
    await write(cluster, holder, 'tick', 1)
    for (const machine of [holder, restored]) replicaOf(machine)!.raft.stepDown()
  }
  const isEarly = term === 'same' && seed % 2 === 1
  const paid = 1 + random.below(20)
  const later = 1 + random.below(20) + (isEarly ? paid : 0)
  if (!(await write(cluster, holder, 'paid', paid))) return 'writes failed before the restore'
  // The commit index reaches the disk with the next write.
  await runUntil(cluster, 500)
  await write(cluster, holder, 'tick', 1)
  if (isEarly) {
    // After a clean stop, the holder knows that its whole log is committed.
    await runUntil(cluster, 500)
    void holder.stop()
    await runUntil(cluster, settleMs, () => holder.node === null)
  } else holder.crash()
  restored.restore(image)
  for (const machine of [absent, restored]) void machine.start()
  const old = holder.savedReplicas.length
  const release = isEarly ? await returnEarly(cluster, holder) : null
  if (!(await write(cluster, absent, 'later', later)))
    return `writes failed after the restore: ${JSON.stringify(cluster.describe())}`
  await runUntil(cluster, 500)
  if (release === null) void holder.start()
  else release()
  // The old holder campaigns while the others have no leader, which is when their votes could elect it.
  if (term === 'earlier' || (term === 'same' && !isEarly && random.next() < 0.5)) {
    for (const { raft } of [replicaOf(absent)!, replicaOf(restored)!]) {
      raft.stepDown()
      raft.forgetLeader()
    }
    replicaOf(holder)!.raft.campaign()
  }

  const isRebuilt = () => replicaOf(holder)?.halted === null && countKeys(keysOf(holder), 'later') === later
  if (!(await runUntil(cluster, settleMs, () => isRebuilt() && cluster.isSettled(3))))
    return `${holder.nodeId} was not rebuilt: ${JSON.stringify(cluster.describe())}`
  await runUntil(cluster, 3_000)
  const saved = holder.savedReplicas.slice(old).find(({ group }) => group === 0)
  if (countKeys(saved?.keys ?? [], 'paid') !== paid) return 'the lost writes were not saved'
  if ([absent, restored].some(machine => machine.savedReplicas.some(({ group }) => group === 0)))
    return 'a replica of the majority was quarantined'
  const shown = absent.node!.status().nodes.find(({ nodeId }) => nodeId === holder.nodeId)
  if ((shown?.divergedReplicas ?? 0) === 0) return 'the status does not report the loss'
  cluster.compareReplicas()
  return cluster.violations[0] ?? null
}

/**
 * Starts `holder` while the new leader's log is shorter than its own, and isolates it once it has responded to a probe. The
 * returned function delivers that response, and ends the isolation.
 */
async function returnEarly(cluster: SimCluster, holder: SimMachine): Promise<() => void> {
  const { machines, network } = cluster
  const leading = () => machines.map(replicaOf).find(replica => replica?.isLeader)
  await runUntil(cluster, settleMs, () => leading() !== undefined)
  const leader = leading()!
  const step = leader.step.bind(leader)
  const held: Message[] = []
  leader.step = message => {
    if (message.kind !== 'MsgAppResp' || message.from !== replicaOf(holder)?.id) return step(message)
    held.push(message)
    network.isolate(holder.address)
  }
  void holder.start()
  await runUntil(cluster, settleMs, () => held.length > 0)
  return () => {
    leader.step = step
    held.forEach(step)
    network.heal()
  }
}

async function startClone(
  seed: number,
  how: 'beside' | 'isolated' | 'same-address' | 'takeover',
): Promise<string | null> {
  const cluster = new SimCluster(seed, { shardCount: 2 })
  const { machines, network } = cluster
  if (!(await cluster.boot(3))) return 'the cluster did not form'
  await runUntil(cluster, 3_000)
  const original = machines[new Prng(seed).below(3)]!
  const peer = machines.find(machine => machine !== original)!
  const clone = original.cloneAt(how === 'same-address' ? original.address : 'clone:1')
  if (how === 'isolated') network.isolate(clone.address)
  if (how === 'takeover') network.isolate(original.address)
  clone.start({ seeds: [peer.address] }).catch(() => {})
  if (!(await write(cluster, peer, 'during', 10))) return 'writes failed while the clone started'
  await runUntil(cluster, 10_000)
  network.heal()

  const [winner, loser] = how === 'takeover' ? [clone, original] : [original, clone]
  await runUntil(cluster, 20_000, () => loser.node === null)
  if (winner.node === null) return `the wrong process exited: ${winner.ended}`
  if (!loser.ended?.includes(`already runs at ${winner.address}`)) return 'both processes keep running'
  const isShown = () =>
    peer
      .node!.status()
      .nodes.some(each => each.address === winner.address && each.duplicateAddress === loser.address)
  if (!(await runUntil(cluster, 10_000, isShown))) return 'the status does not report the duplicate'
  if (how !== 'takeover' && peer.node!.detector.view.member(original.nodeId)!.incarnation > 3)
    return 'the clone disturbed gossip'
  if (!(await write(cluster, winner, 'after', 10))) return 'writes failed afterwards'
  return cluster.violations[0] ?? null
}
