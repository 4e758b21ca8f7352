/**
 * States that random faults reach only once in hundreds of seeds. Each scenario builds one on a small cluster of its own,
 * under the campaign's invariants, and returns what went wrong, or null.
 */
import { sessionId } from '../../src/base/api/sessions.ts'
import { fromUtf8, toUtf8 } from '../../src/base/lib/bytes.ts'
import { pack } from '../../src/base/lib/packed.ts'
import { Prng } from '../../src/base/lib/prng.ts'
import { clockLimits } from '../../src/cluster/node/control/cluster-clock.ts'
import { type Call, execute } from '../../src/cluster/node/ports.ts'
import { CallOrder } from '../../src/cluster/node/routing/call-order.ts'
import { encodeChange, isJoint } from '../../src/cluster/shard/replica/configuration.ts'
import { entryLimits } from '../../src/cluster/shard/writes/entry-writer.ts'
import { limits } from '../../src/core/keyspace/limits.ts'
import { decodeStored, encodeRecord, encodeRecords } from '../../src/core/keyspace/streams/record.ts'
import { none } from '../../src/core/raft/types.ts'
import { SimArchive } from './archive/archive.ts'
import { stopThrottling } from './behind.ts'
import { deadMs, finish, move, replicaOf, settleMs, wait } from './by-hand.ts'
import { CanceledLeaves } from './canceled-leaves.ts'
import { Client, textOf } from './client.ts'
import { compressed, paddingHeaders } from './compression.ts'
import { plays } from './effects/mixed-bundles.ts'
import { sceneOn } from './effects/scene.ts'
import { restoreLists } from './erasures/restores.ts'
import { writeTail } from './fork.ts'
import { delayRequests, shiftRanges } from './kafka-consumers.ts'
import { loseLastPage } from './lost-pages.ts'
import { noMix } from './mix.ts'
import { callOf, type Sent, send, settle } from './scripted-calls.ts'
import { SimCluster, type SimMachine } from './sim-cluster.ts'
import { sessionsOf } from './watched.ts'

interface Scene {
  readonly cluster: SimCluster
  readonly random: Prng
  readonly leader: SimMachine
  readonly followers: readonly [SimMachine, SimMachine]
}

/** Long enough for several elections. */
const electionsMs = 8_000
const partition = ['p', '1', '0']

const rareStates = {
  'a client opens more sessions than it may': floodSessions,
  'a reader seeks a time in an old record file and in memory': seekOldRecords,
  'a crash tears the entries of a frame, and another loses a page': async scene =>
    (await tearFrames(scene)) ?? losePage(scene),
  'a replica with a damaged log is part of the only majority': restartDamaged,
  'a replica loses its leader before it has applied a change of configuration': holdChange,
  "a follower's write completes after its entries were replaced": replaceUnwritten,
  'a move waits for its new replica': stallMove,
  'a fetch reaches a leader that was replaced': fetchFromDeposed,
  'a reader starts inside a compressed batch, which is then trimmed': readInsideBatch,
  'a new replica responds before it has received any entry': withholdEntries,
  'a transfer of leadership is aborted in the middle of a pipeline': abortTransfer,
  'all clocks step forward and stay there': stepClocks,
  'a node is down while it gets a learner': missOperation,
  'a node loses its directory while a move names its replica': wipeDuringMove,
  'a leader inherits the move that demotes it': inheritDemotion,
  "a consumer's requests arrive after its partitions were revoked": ({ cluster, leader }) =>
    delayRequests((...words) => call(cluster, leader, callOf(...words))),
  "a consumer's range shifts while it is releasing partitions": ({ cluster, leader }) =>
    shiftRanges((...words) => call(cluster, leader, callOf(...words))),
  'the longest log of a majority ends in an old term': outliveLongTail,
  'a leave is canceled while the request that completes it is on its way': cancelLeave,
  'a leader without a quorum keeps proposing entries of its own': proposeAlone,
  'a key of an idle shard expires during stale reads': readThroughExpiry,
  "a leader applies its successor's writes at the indexes of its own": overwriteProposals,
  'a sweep meets a session whose latest writes are only in memory': sweepBusySession,
  'a write is retried after its session has expired': retryExpired,
  'a key of an idle shard expires just before a read': readAfterExpiry,
  'a pipeline has a large write between two small ones': surroundLargeWrite,
  'an archive merges rounds with and without entries': mergeIdleRounds,
  'a bundle with large reads loses its response': ({ cluster, random }) =>
    plays.declineLargeReads(sceneOn(cluster, random, 'large reads')!),
  "a producer's second batch arrives before its first": overtakeFirstBatch,
  'a restore that keeps existing keys meets an expired one': restoreOverExpired,
  "a session's first write is retried after its second": retryFirstWrite,
} satisfies Record<string, (scene: Scene) => Promise<string | null>>

type Name = keyof typeof rareStates
export const rareStateNames = Object.keys(rareStates) as Name[]

export async function runRareState(name: Name, seed: number): Promise<string | null> {
  const cluster = new SimCluster(seed, { shardCount: 1, journalCacheBytes: 0, isWatched: true })
  const { world, machines } = cluster
  const violation = () => cluster.invariants!.violations[0] ?? cluster.violations[0] ?? null
  if (!(await cluster.boot(3))) return `${name}: the cluster did not form`
  // Followers that restart must know that they are voters, so their commit index has to reach the disk.
  await wait(cluster, 1_000)
  await call(cluster, machines[0]!, callOf('SET', 'first', '1'))
  const leader = machines.find(each => replicaOf(each)?.isLeader === true)!
  const followers = machines.filter(each => each !== leader) as [SimMachine, SimMachine]
  world.isOver = () => violation() !== null
  const wrong = await rareStates[name]({ cluster, random: new Prng(seed), leader, followers })
  if (wrong === null && violation() === null) cluster.compareReplicas()
  const text = violation() ?? wrong
  return text === null ? null : `${name}: ${text}`
}

async function call(cluster: SimCluster, machine: SimMachine, request: Call): Promise<Sent> {
  const sent = send(machine, request)
  await settle(cluster, [sent])
  return sent
}

function append(cluster: SimCluster, machine: SimMachine): Promise<Sent> {
  const request = callOf('STREAM.APPEND', ...partition)
  const record = encodeRecord({ value: new Uint8Array(1_500), key: null, headers: [], type: 0 })
  return call(cluster, machine, { ...request, args: [...request.args, record] })
}

async function floodSessions({ cluster, random, leader }: Scene): Promise<string | null> {
  const { sessionsPerOriginMax } = limits
  const max = 3
  Object.assign(limits, { sessionsPerOriginMax: max })
  let opened = 0
  for (let i = 0; i <= max; i++) {
    const id = sessionId(Math.floor(cluster.world.wallMs), random.bytes(10))
    // A session's first write only leaves a receipt.
    const session = { id, sequence: 2, ackedBelow: 2 }
    if ((await call(cluster, leader, { ...callOf('INCR', 'n'), session })).outcome === 'done') opened++
  }
  Object.assign(limits, { sessionsPerOriginMax })
  return opened === max ? null : `${opened} sessions were opened, with a limit of ${max}`
}

async function sweepBusySession({ cluster, random, leader }: Scene): Promise<string | null> {
  const { sessionIdleMs, sessionAheadMs } = limits
  Object.assign(limits, { sessionIdleMs: 2_000, sessionAheadMs: 400 })
  const id = sessionId(Math.floor(cluster.world.wallMs), random.bytes(10))
  const increment = (sequence: number) =>
    call(cluster, leader, { ...callOf('INCR', 'n'), session: { id, sequence, ackedBelow: sequence } })
  // A checkpoint stores the session's first state.
  const throttle = stopThrottling(leader)
  await increment(2)
  await wait(cluster, 500)
  throttle()
  let wrong: string | null = null
  for (let sequence = 3; sequence < 10 && wrong === null; sequence++) {
    const first = await increment(sequence)
    leader.node!.host.sweep()
    await wait(cluster, 500)
    const retry = await increment(sequence)
    if (retry.outcome !== 'done' || retry.text !== first.text)
      wrong = `a retry returns "${retry.text}" instead of "${first.text}"`
    // The cache would still answer for a session whose row is gone.
    else if (sessionsOf(replicaOf(leader)!).count !== 1) wrong = 'the session was removed while it was in use'
  }
  Object.assign(limits, { sessionIdleMs, sessionAheadMs })
  return wrong
}

async function retryExpired({ cluster, random, leader }: Scene): Promise<string | null> {
  const { sessionIdleMs, sessionAheadMs } = limits
  Object.assign(limits, { sessionIdleMs: 2_000, sessionAheadMs: 400 })
  const id = sessionId(Math.floor(cluster.world.wallMs), random.bytes(10))
  const increment = { ...callOf('INCR', 'n'), session: { id, sequence: 2, ackedBelow: 2 } }
  await call(cluster, leader, increment)
  await wait(cluster, 2 * limits.sessionIdleMs)
  leader.node!.host.sweep()
  await wait(cluster, 500)
  const { outcome } = await call(cluster, leader, increment)
  Object.assign(limits, { sessionIdleMs, sessionAheadMs })
  const { text } = await call(cluster, leader, callOf('GET', 'n'))
  return outcome === 'unknown' && text === '1' ? null : `the retry is ${outcome}, and the counter is ${text}`
}

/** The first write leaves only a receipt, and the second creates the session's row. */
async function retryFirstWrite({ cluster, random, leader }: Scene): Promise<string | null> {
  const id = sessionId(Math.floor(cluster.world.wallMs), random.bytes(10))
  const replies: string[] = []
  for (const sequence of [1, 2, 1]) {
    const session = { id, sequence, ackedBelow: 1 }
    replies.push((await call(cluster, leader, { ...callOf('INCR', 'n'), session })).text)
  }
  return `${replies}` === '1,2,1' ? null : `the writes 1, 2 and 1 return ${replies}`
}

async function seekOldRecords({ cluster, leader }: Scene): Promise<string | null> {
  // Checkpoints move the records from memory to their files, except for the last three.
  const throttle = stopThrottling(leader)
  const timesMs: number[] = []
  for (let i = 0; i < 13; i++) {
    if (i === 10) throttle()
    timesMs.push(Math.floor(cluster.world.wallMs))
    await wait(cluster, 50)
    await append(cluster, leader)
    await wait(cluster, 500)
  }
  for (const [offset, timeMs] of timesMs.entries()) {
    const { reply } = await call(cluster, leader, callOf('STREAM.SEEK', ...partition, `${timeMs}`))
    const found = reply?.kind === 'count' ? Number(reply.count) : null
    if (found !== offset) return `the time of record ${offset} leads to ${found}`
  }
  return null
}

async function readInsideBatch({ cluster, leader }: Scene): Promise<string | null> {
  const values = ['zero', 'one', 'two']
  const records = values.map(text =>
    encodeRecord({ value: fromUtf8(text), key: null, headers: paddingHeaders, type: 0 }),
  )
  const replica = replicaOf(leader)!
  const args = [...partition.map(fromUtf8), compressed(pack(records)).bytes]
  const operations = [{ command: 'STREAM.COMPRESSED', args }]
  replica.enqueueWrite({ operations, session: null, deadline: leader.clock.now() + 1_000, settle: () => {} })
  leader.node!.host.touch(replica)
  await wait(cluster, 1_000)
  const readRest = async () => {
    const { reply } = await call(cluster, leader, callOf('STREAM.READ', ...partition, '1', '100000'))
    const found =
      reply?.kind === 'list' ? reply.items.map(({ value }) => toUtf8(decodeStored(value!).value)) : []
    return `${found}` === `${values.slice(1)}` ? null : `the records from offset 1 are ${found}`
  }
  const wrong = await readRest()
  if (wrong !== null) return wrong
  // The batch is still in memory, and the next checkpoint writes it.
  await call(cluster, leader, callOf('STREAM.TRIM', ...partition, '1'))
  stopThrottling(leader)
  await call(cluster, leader, callOf('INCR', 'n'))
  await wait(cluster, 1_000)
  return await readRest()
}

async function tearFrames({ cluster, leader, followers: [victim] }: Scene): Promise<string | null> {
  for (let i = 0; i < 12; i++) {
    victim.diskDelay.minMs = 20
    send(leader, callOf('SET', 'large', 'x'.repeat(3_000)))
    // The frame is written, but not yet synced.
    await wait(cluster, i % 2 === 0 ? 10 : 30)
    victim.crash()
    victim.diskDelay.minMs = 0.1
    void victim.start()
    await wait(cluster, 1_000)
    if (replicaOf(victim)?.halted !== null) return 'a write that was never confirmed has stopped its replica'
  }
  return null
}

async function losePage({ cluster, leader, followers: [victim] }: Scene): Promise<string | null> {
  // The second write follows the first at once, so it is not padded.
  for (const value of ['old', 'new']) await call(cluster, leader, callOf('SET', 'key', value))
  await wait(cluster, 200)
  victim.crash()
  if (!victim.hasLeftSeal) return null
  victim.isDamaged = true
  loseLastPage(victim)
  void victim.start()
  await wait(cluster, 1_000)
  if (!cluster.coverage.counts.has('corruptionFound')) return 'the lost page was not noticed'
  return (await wait(cluster, settleMs, () => cluster.isSettled(3))) ? null : 'the lost page was not repaired'
}

async function restartDamaged({ cluster, leader, followers }: Scene): Promise<string | null> {
  const [damaged, absent] = followers
  absent.crash()
  await call(cluster, leader, callOf('SET', 'key', 'precious'))
  await wait(cluster, 1_000)
  damaged.isDamaged = true
  for (const path of damaged.disk.list('journal').map(name => `journal/${name}`)) {
    const file = damaged.disk.open(path)
    const at = Buffer.from(file.read(0, file.size())).indexOf('precious')
    file.close()
    if (at !== -1) damaged.disk.flipBit(path, at, 0)
  }
  for (const machine of [leader, damaged]) machine.crash()
  for (const machine of followers) void machine.start()
  if (await wait(cluster, electionsMs, () => followers.some(each => replicaOf(each)?.isLeader === true)))
    return 'the damaged replica has taken part in an election'
  void leader.start()
  if (!(await wait(cluster, settleMs, () => cluster.isSettled(3))))
    return `it was not repaired: ${JSON.stringify(cluster.describe())}`
  const { text } = await call(cluster, leader, callOf('GET', 'key'))
  return text === 'precious' ? null : `an acknowledged key has the value "${text}"`
}

async function holdChange({ cluster, leader, followers: [late] }: Scene): Promise<null> {
  const [leading, held] = [replicaOf(leader)!, replicaOf(late)!]
  cluster.invariants!.holdApply = (_, replica) => (replica === held ? 1 : 0)
  const { operation, index } = leading.configuration
  leading.proposeChange({
    transition: 'auto',
    changes: [{ kind: 'updateNode', replica: leading.id }],
    context: encodeChange({ operation, expectedIndex: index, added: [] }),
  })
  leader.node!.host.touch(leading)
  await wait(cluster, 1_000)
  cluster.network.isolate(late.address)
  await wait(cluster, electionsMs)
  return null
}

async function replaceUnwritten({ cluster, random, leader, followers }: Scene): Promise<string | null> {
  const [slow, heir] = followers
  const { network } = cluster
  for (const { disk } of [leader, slow]) disk.stall()
  network.disconnect(leader.address, heir.address)
  writeTail(leader, replicaOf(leader)!, random, 1)
  await wait(cluster, 50)
  // The old leader returns without its last entries, and its vote elects one that never had them.
  leader.disk.crashWith({ random, names: () => 0, sector: () => 'lost', size: (_, synced) => synced })
  leader.crash()
  network.heal()
  void leader.start()
  if ((await call(cluster, heir, callOf('INCR', 'n'))).outcome !== 'done') return 'no leader was elected'
  for (let i = 0; i < 3; i++) await call(cluster, heir, callOf('INCR', 'n'))
  await wait(cluster, 500)
  slow.disk.unstall()
  const isAheadOfDisk = (machine: SimMachine) => {
    const replica = replicaOf(machine)
    if (replica === undefined) return false
    const { log } = replica.raft.raft
    const ledger = cluster.invariants!.ledgers.get(replica.id)!
    const stable = log.unstable.offset - 1
    return stable > ledger.durableLast || ledger.termAt(stable) !== log.term(stable)
  }
  const isWrong = await wait(cluster, 500, () => cluster.machines.some(isAheadOfDisk))
  return isWrong ? 'a replica takes an entry for durable that is not' : null
}

/** Adds a fourth node, and returns it and the node that then has no replica. */
async function addNode({ cluster, leader }: Scene): Promise<{ joiner: SimMachine; spare: SimMachine }> {
  const joiner = cluster.add()
  void joiner.start({ seeds: [leader.address] })
  await wait(cluster, settleMs, () => cluster.isSettled(4))
  return { joiner, spare: cluster.machines.find(each => replicaOf(each) === undefined)! }
}

const recordAt = ({ node }: SimMachine) => node!.controller.metadata!.shards.get(0)!

/** The operation closes without that node, so it never sees the operation. */
async function missOperation(scene: Scene): Promise<string | null> {
  const { cluster, leader } = scene
  const { spare } = await addNode(scene)
  spare.crash()
  const request = { factor: 4, allowLowering: false, allowUnderReplicated: true }
  leader.node!.placement.setFactor(request).catch(() => {})
  if (!(await wait(cluster, settleMs, () => recordAt(leader).learners.length > 0)))
    return 'no learner was added'
  void spare.start({ seeds: [leader.address] })
  const hasCaughtUp = () => (replicaOf(spare)?.appliedIndex ?? 0) >= recordAt(leader).index
  return (await wait(cluster, settleMs, hasCaughtUp)) ? null : 'the learner has no data'
}

/** An empty replica with the old ID would vote as if it had never acknowledged an entry. */
async function wipeDuringMove(scene: Scene): Promise<string | null> {
  const { cluster, leader } = scene
  const { spare } = await addNode(scene)
  const [leaver, victim] = cluster.machines.filter(each => each !== spare && each !== leader) as [
    SimMachine,
    SimMachine,
  ]
  const { administration } = leader.node!
  const { id } = replicaOf(victim)!
  spare.node!.host.replicas.create = async () => {}
  administration.leave(leaver.nodeId, false).catch(() => {})
  if (!(await wait(cluster, settleMs, () => recordAt(leader).operation !== null)))
    return 'no move has started'
  // Otherwise the operation is replaced soon, and the node may or may not see it.
  administration.pauseRebalance(true).catch(() => {})
  await wait(cluster, electionsMs)
  victim.isDamaged = true
  victim.wipe()
  await wait(cluster, deadMs)
  administration.replace(victim.nodeId, victim.nodeId).catch(() => {})
  if (!(await wait(cluster, settleMs, () => recordAt(leader).unfit.includes(id))))
    return 'the node was not replaced'
  void victim.start({ seeds: [leader.address] })
  await wait(cluster, electionsMs)
  if (victim.node?.controller.metadata == null) return 'the node has not joined again'
  return victim.node.host.replicas.has(id) ? `the lost replica ${id} was created again` : null
}

/** The leaving node must keep its replica for as long as the group counts on it. */
async function stallMove(scene: Scene): Promise<string | null> {
  const { cluster, leader } = scene
  const [leaver] = scene.followers
  const { joiner, spare } = await addNode(scene)
  const { nodeId } = spare === leaver ? joiner : leaver
  spare.disk.stall()
  leader.node!.administration.leave(nodeId, false).catch(() => {})
  await wait(cluster, electionsMs)
  spare.disk.unstall()
  const hasMoved = () =>
    replicaOf(spare)?.configuration.confState.voters.includes(replicaOf(spare)!.id) === true
  return (await wait(cluster, settleMs, hasMoved)) ? null : 'the move did not finish'
}

/** The voter that a joint configuration demotes takes over before that configuration ends, so it deposes itself. */
async function inheritDemotion(scene: Scene): Promise<string | null> {
  const { cluster } = scene
  const { spare } = await addNode(scene)
  const isLeader = (machine: SimMachine) => replicaOf(machine)?.isLeader === true
  await wait(cluster, 3_000)
  const leader = cluster.machines.find(isLeader)!
  const heir = cluster.machines.find(each => each !== leader && each !== spare)!
  const [leading, { id }] = [replicaOf(leader)!, replicaOf(heir)!]
  const proposeChange = leading.proposeChange.bind(leading)
  leading.proposeChange = change => {
    const result = proposeChange(change)
    // No proposal is accepted during a transfer, so the configuration stays joint.
    if (change.changes.some(({ replica }) => replica === id)) leading.raft.raft.leadTransferee = id
    return result
  }
  move(cluster, heir, spare)
  await wait(cluster, settleMs, () => isJoint(replicaOf(heir)!.configuration))
  leading.raft.raft.leadTransferee = none
  leading.raft.transferLeader(id)
  leader.node!.host.touch(leading)
  if (!(await wait(cluster, 500, () => isLeader(heir)))) return 'the demoted voter did not take over'
  await wait(cluster, settleMs, () => !isLeader(heir))
  const isLed = await wait(cluster, 450, () => cluster.machines.some(isLeader))
  return isLed ? null : 'the voters wait for an election timeout'
}

/** The leader's disk is slow to load its log, which is short enough for an empty replica to be near its end. */
async function withholdEntries({ cluster, leader, followers: [leaver] }: Scene): Promise<string | null> {
  for (let i = 0; i < 20; i++) await call(cluster, leader, callOf('INCR', 'n'))
  for (const machine of cluster.machines) {
    const { log } = replicaOf(machine)!.raft.raft
    const entriesFrom = log.entriesFrom.bind(log)
    log.entriesFrom = (from, bytesMax) => (from < 20 ? [] : entriesFrom(from, bytesMax))
  }
  const joiner = cluster.add()
  void joiner.start({ seeds: [leader.address] })
  await wait(cluster, settleMs, () => joiner.node?.isServing() === true)
  leader.node!.administration.leave(leaver.nodeId, false).catch(() => {})
  await wait(cluster, electionsMs)
  return replicaOf(joiner) === undefined ? 'no move has started' : null
}

/** The second write does not fit beside the first, so it still waits when Raft drops the first. */
async function abortTransfer({ cluster, random, leader }: Scene): Promise<string | null> {
  const { raft } = replicaOf(leader)!
  Object.assign(raft.raft.config, { maxUncommittedEntriesSize: 100 })
  const proposeAll = raft.proposeAll.bind(raft)
  raft.proposeAll = () => {
    raft.proposeAll = proposeAll
    return 'transferring'
  }
  const [id, order] = [sessionId(Math.floor(cluster.world.wallMs), random.bytes(10)), new CallOrder()]
  const sent = ['a', 'b'].map((letter, i) => {
    const session = { id, sequence: i + 1, ackedBelow: 1 }
    return send(leader, { ...callOf('APPEND', 'key', letter.repeat(200)), session, order })
  })
  await settle(cluster, sent)
  const { text } = await call(cluster, leader, callOf('GET', 'key'))
  return /^a+b+$/.test(text) ? null : `the writes were applied as "${text.replace(/(.)\1+/g, '$1')}"`
}

async function fetchFromDeposed({ cluster, leader, followers }: Scene): Promise<string | null> {
  const watch = leader.node!.streams.watch()
  const watched = watch.add({ stream: 'p', id: 1, partition: 0, shard: 0, key: fromUtf8('p') }, () => {})
  const confirm = () => {
    let isDone = false
    void watch.confirm(1_000).then(() => {
      isDone = true
    })
    return wait(cluster, settleMs, () => isDone)
  }
  await append(cluster, leader)
  await confirm()
  const first = watched.end
  if (first !== 1) return `the first fetch confirms the end ${first} of 1`
  // Its process is paused meanwhile, so it resumes as a leader.
  cluster.network.isolate(leader.address)
  leader.clock.isPaused = true
  const heir = () => followers.find(each => replicaOf(each)?.isLeader === true)
  await wait(cluster, settleMs, () => heir() !== undefined)
  if ((await append(cluster, heir()!)).outcome !== 'done') return 'the new leader did not append'
  leader.clock.resume()
  await confirm()
  return watched.error !== null || watched.end === 2 ? null : `the fetch confirms the end ${watched.end} of 2`
}

async function overwriteProposals({ cluster, leader, followers }: Scene): Promise<string | null> {
  const keys = ['a', 'b', 'c']
  cluster.network.isolate(leader.address)
  const sent: Sent[] = []
  for (const key of keys) {
    sent.push(send(leader, callOf('SET', key, 'own')))
    await wait(cluster, 20)
  }
  // A paused process does not give up its calls.
  leader.clock.isPaused = true
  const heir = () => followers.find(each => replicaOf(each)?.isLeader === true)
  if (!(await wait(cluster, settleMs, () => heir() !== undefined))) return 'no leader was elected'
  for (const key of keys) await call(cluster, heir()!, callOf('SET', `other ${key}`, '1'))
  cluster.network.heal()
  leader.clock.resume()
  await settle(cluster, sent)
  for (const [i, key] of keys.entries())
    if (sent[i]!.outcome === 'done' && (await call(cluster, leader, callOf('GET', key))).text !== 'own')
      return `the acknowledged write of ${key} is missing`
  return null
}

async function stepClocks({ cluster }: Scene): Promise<string | null> {
  const { holdMs } = clockLimits
  const stepMs = 240_000
  await wait(cluster, 2 * clockLimits.settleMs)
  clockLimits.holdMs = 2_000
  cluster.clockSteps.set(stepMs, cluster.world.nowMs)
  for (const machine of cluster.machines) machine.setWall(stepMs)
  await wait(cluster, 3 * clockLimits.holdMs)
  // It checks how far the cluster time has followed.
  cluster.census()
  clockLimits.holdMs = holdMs
  const lagging = cluster.machines.find(
    ({ node, nodeId }) => (node?.clusterClock.offMs(nodeId) ?? 0) > clockLimits.stepMs,
  )
  return lagging === undefined
    ? null
    : `the time of ${lagging.nodeId} has not followed the clocks with one jump`
}

/** The case of fork.ts without load, which would often make the committed log the longer one too. */
async function outliveLongTail({ cluster, random, leader, followers }: Scene): Promise<string | null> {
  const { network } = cluster
  const leaderAmong = (machines: readonly SimMachine[]) => machines.find(each => replicaOf(each)?.isLeader)
  network.isolate(leader.address)
  writeTail(leader, replicaOf(leader)!, random, 20)
  await wait(cluster, electionsMs)
  const second = leaderAmong(followers)
  if (second === undefined) return 'the followers elected no leader'
  await call(cluster, second, callOf('SET', 'first', '2'))
  const left = cluster.machines.filter(each => each !== second)
  network.healPartition([leader.address])
  network.isolate(second.address)
  await wait(cluster, 2 * electionsMs)
  const third = leaderAmong(left)
  if (third === undefined) return 'the replica with the later term was not elected'
  const { text } = await call(cluster, third, callOf('GET', 'first'))
  network.healPartition([second.address])
  await wait(cluster, electionsMs)
  return text === '2' ? null : `an acknowledged write was replaced by "${text}"`
}

async function cancelLeave(scene: Scene): Promise<string | null> {
  const { cluster, random, leader, followers } = scene
  await addNode(scene)
  const leaves = new CanceledLeaves(cluster, random)
  void leader.node!.administration.leave(followers[0].nodeId, false).then(() => leaves.leaving(followers[0]))
  await wait(cluster, 2 * electionsMs)
  return leaves.check()
}

/** These entries pass the queue of writes, so only Raft's limit holds them back. */
async function proposeAlone({ cluster, leader }: Scene): Promise<string | null> {
  const bytesMax = 100
  const replica = replicaOf(leader)!
  cluster.network.isolate(leader.address)
  Object.assign(replica.raft.raft.config, { maxUncommittedEntriesSize: bytesMax })
  for (let i = 0; i < bytesMax; i++) replica.proposeVerify()
  const { uncommittedBytes } = replica.raft
  if (uncommittedBytes === 0) return 'nothing was proposed'
  return uncommittedBytes > bytesMax ? `${uncommittedBytes} bytes are uncommitted` : null
}

/** No entry advances the clock until the key is swept. A replica that still shows the key must report a lag that explains it. */
async function readThroughExpiry({ cluster, leader }: Scene): Promise<string | null> {
  const { world, machines } = cluster
  const [ttlMs, stepMs] = [200, 10]
  await call(cluster, leader, callOf('SET', 'lease', 'held', 'PX', String(ttlMs)))
  const expiredMs = world.nowMs + ttlMs + stepMs
  let wrong: string | null = null
  while (wrong === null && world.nowMs < expiredMs + electionsMs / 4) {
    const overMs = world.nowMs - expiredMs
    for (const { node, nodeId } of machines)
      void execute(node!, { ...callOf('GET', 'lease'), read: 'stale' }).then(({ reply, lagMs }) => {
        if (textOf(reply) !== null && overMs > lagMs)
          wrong ??= `${nodeId} shows a key ${Math.round(overMs)} ms after its expiry, with a lag of ${lagMs} ms`
      })
    await wait(cluster, stepMs)
  }
  return wrong
}

/** No entry has advanced the log clock, so the read has to. A sweep may happen to do that once. */
async function readAfterExpiry({ cluster, leader }: Scene): Promise<string | null> {
  for (let i = 0; i < 3; i++) {
    await call(cluster, leader, callOf('SET', 'lease', 'held', 'PX', '20'))
    await wait(cluster, 50)
    if ((await call(cluster, leader, callOf('GET', 'lease'))).text !== '') return 'an expired key was read'
  }
  return null
}

/** The large write gets an entry of its own, while the small ones could share one. */
async function surroundLargeWrite({ cluster, leader }: Scene): Promise<string | null> {
  const order = new CallOrder()
  const parts = ['a', 'b'.repeat(2 * entryLimits.smallBytesMax), 'c']
  const sent = parts.map(part => send(leader, { ...callOf('APPEND', 'key', part), order }))
  await settle(cluster, sent)
  const { text } = await call(cluster, leader, callOf('GET', 'key'))
  return text === parts.join('') ? null : `the writes were applied as "${text.replace(/b+/, 'b')}"`
}

async function mergeIdleRounds({ cluster, random, leader }: Scene): Promise<string | null> {
  const archive = new SimArchive(cluster, random.fork(), noMix, [5])
  await archive.start()
  archive.endFaults()
  for (let i = 0; i < 8; i++) {
    await call(cluster, leader, callOf('INCR', 'n'))
    await wait(cluster, 2_500)
  }
  return await archive.check(false, () => {})
}

async function overtakeFirstBatch({ cluster, leader }: Scene): Promise<string | null> {
  const producer = await finish(cluster, leader.node!.streams.newProducerId())
  const { bytes } = encodeRecords([{ value: fromUtf8('x'), key: null, headers: [], type: 0 }])
  const outcomes: string[] = []
  for (const sequence of [1, 0, 1]) {
    const request = callOf('STREAM.PRODUCE.ONCE', ...partition)
    const args = [...request.args, bytes, ...[producer, 0, sequence].map(each => fromUtf8(`${each}`))]
    const appending = execute(leader.node!.router, { ...request, args })
    outcomes.push(
      await finish(cluster, appending).then(
        () => 'done',
        ({ code }) => code,
      ),
    )
  }
  return `${outcomes}` === 'PRODUCER_UNKNOWN,done,done' ? null : `the batches 1, 0 and 1 are ${outcomes}`
}

/** A sweep may happen to remove the key first, but not each time. */
async function restoreOverExpired({ cluster, leader }: Scene): Promise<string | null> {
  const counters = { writes: 0, reads: 0, acknowledged: 0, unknown: 0, rejected: 0 }
  const options = { session: null, requestsOnce: false, counters, violations: cluster.violations }
  const client = new Client(cluster, 'restore', options)
  for (const key of ['a', 'b', 'c']) {
    await call(cluster, leader, callOf('SET', key, 'old', 'PX', '1'))
    await wait(cluster, 10)
    const write = { keys: [key], tokens: ['restored'], restore: 'keep' } as const
    await finish(cluster, restoreLists(cluster, client, write, { database: 0, mayLoad: false }))
    if ((await call(cluster, leader, callOf('LINDEX', key, '0'))).text !== 'restored')
      return `${key} is missing`
  }
  return null
}
