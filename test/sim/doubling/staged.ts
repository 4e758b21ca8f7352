/**
 * Moments of a doubling that random faults rarely hit. Each scenario stages one on a small cluster of its own, under the campaign's
 * invariants, and returns what went wrong, or null.
 */
import { emptyBytes, fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { execute } from '../../../src/cluster/node/ports.ts'
import { shardSplit } from '../../../src/core/commands/doubling/steps.ts'
import { encodeRecord } from '../../../src/core/keyspace/streams/record.ts'
import { SimArchive } from '../archive/archive.ts'
import { stopThrottling } from '../behind.ts'
import { call, deadMs, finish, replicaOf, settleMs, wait } from '../by-hand.ts'
import { keyIn } from '../fork.ts'
import { noMix } from '../mix.ts'
import { callOf, send, settle, withSession } from '../scripted-calls.ts'
import { SimCluster, type SimMachine } from '../sim-cluster.ts'
import { hasShards, requestShards } from './double-shards.ts'

interface Scene {
  readonly cluster: SimCluster
  readonly random: Prng
  /** The leader of shard 0, and its followers. */
  readonly leader: SimMachine
  readonly followers: readonly [SimMachine, SimMachine]
}

const shardCount = 2
const doubled = 2 * shardCount
/** One key for each child. */
const keys = Array.from({ length: doubled }, (_, shard) => keyIn(shard, doubled))
const notDoubled = 'the shards did not double'

const scenarios = {
  'rows change after they were copied': changeCopiedRows,
  'a hold finds a piece, and the doubling is canceled': meetPiece,
  'a write follows the last entry, and a call arrives under the old count': writeLate,
  'the only follower crashes before it learns of the commit, and the leader restarts': crashAtSplit,
  'an archive is behind': outrunArchive,
} satisfies Record<string, (scene: Scene) => Promise<string | null>>

type Name = keyof typeof scenarios
export const stagedDoublingNames = Object.keys(scenarios) as Name[]

export async function runStagedDoubling(name: Name, seed: number): Promise<string | null> {
  const cluster = new SimCluster(seed, { shardCount, isWatched: true })
  const { world, machines } = cluster
  const violation = () => cluster.invariants!.violations[0] ?? cluster.violations[0] ?? null
  if (!(await cluster.boot(3))) return `${name}: the cluster did not form`
  await wait(cluster, 1_000)
  const leader = machines.find(each => replicaOf(each)?.isLeader === true)!
  const followers = machines.filter(each => each !== leader) as [SimMachine, SimMachine]
  world.isOver = () => violation() !== null
  const wrong = await scenarios[name]({ cluster, random: new Prng(seed), leader, followers })
  await wait(cluster, 1_000)
  if (wrong === null && violation() === null) cluster.compareReplicas()
  const text = violation() ?? wrong
  return text === null ? null : `${name}: ${text}`
}

const awaitDoubling = (cluster: SimCluster) => wait(cluster, settleMs, () => hasShards(cluster, doubled))

/** Runs the calls in turn, and describes the first whose reply is not the expected one. */
async function wrongReply(
  { cluster, leader }: Scene,
  calls: readonly (readonly [line: string, expected: string])[],
): Promise<string | null> {
  for (const [line, expected] of calls) {
    const text = await call(cluster, leader, ...(line.split(' ') as [string]))
    if (text !== expected) return `${line} returns "${text}" instead of "${expected}"`
  }
  return null
}

/** Runs `then` right after the leader has proposed the last entry of shard 0. */
function afterLastEntry(leader: SimMachine, then: (propose: (...words: string[]) => void) => void): void {
  const { writes } = replicaOf(leader)!
  const proposeOwn = writes.proposeOwn.bind(writes)
  writes.proposeOwn = batch => {
    const result = proposeOwn(batch)
    if (batch.operations[0]?.command === shardSplit.name)
      then((command, ...args) =>
        proposeOwn({ ...batch, operations: [{ command: command!, args: args.map(fromUtf8) }] }),
      )
    return result
  }
}

async function changeCopiedRows(scene: Scene): Promise<string | null> {
  const { cluster, leader, followers } = scene
  const node = leader.node!
  const fields = Array.from({ length: 300 }, (_, i) => `field${i}`)
  const partition = ['p', '1', '0']
  // Checkpoints move the records from memory to their files.
  stopThrottling(leader)
  const append = callOf('STREAM.APPEND', ...partition)
  const record = encodeRecord({ value: new Uint8Array(1_500), key: null, headers: [], type: 0 })
  for (let i = 0; i < 8; i++)
    await settle(cluster, [send(leader, { ...append, args: [...append.args, record] })])
  for (const key of keys) {
    await call(cluster, leader, 'SET', key, '1')
    await call(cluster, leader, 'HSET', `{${key}}hash`, ...fields.flatMap(field => [field, 'old']))
  }
  // The hold waits for a node that does not respond.
  followers[0].crash()
  await wait(cluster, 3_000)
  await requestShards(cluster, doubled)
  if (!(await wait(cluster, 5_000, () => node.splits.report().ready.length === shardCount)))
    return 'the children did not become ready'
  // A session's first write only leaves a receipt.
  const increments = keys.map(key => {
    const first = withSession(node, callOf('INCR', key))
    return { ...first, session: { ...first.session!, sequence: 2, ackedBelow: 2 } }
  })
  for (const key of keys) await call(cluster, leader, 'HSET', `{${key}}hash`, 'field0', 'new')
  for (const increment of increments) await settle(cluster, [send(leader, increment)])
  void followers[0].start()
  // The sessions keep changing, so that some of them are only in memory at the split.
  const retries = [...increments]
  const untilMs = cluster.world.nowMs + settleMs
  while (!hasShards(cluster, doubled)) {
    if (cluster.world.nowMs > untilMs || cluster.world.isOver?.()) return notDoubled
    const next = { ...increments[0]!.session, sequence: retries.length }
    retries.push({ ...callOf('INCR', `{${keys[0]}}count`), session: next })
    await settle(cluster, [send(leader, retries.at(-1)!)])
    await wait(cluster, 50)
  }
  for (const retry of retries) await settle(cluster, [send(leader, retry)])
  const read = send(leader, callOf('STREAM.READ', ...partition, '0', '100000'))
  await settle(cluster, [read])
  if (read.reply?.kind !== 'list' || read.reply.items.length !== 8) return 'records are missing'
  return wrongReply(scene, [
    [`GET {${keys[0]}}count`, String(retries.length - increments.length)],
    ...keys.flatMap(
      key =>
        [
          [`GET ${key}`, '2'],
          [`HGET {${key}}hash field0`, 'new'],
          [`HGET {${key}}hash field299`, 'old'],
        ] as const,
    ),
  ])
}

async function meetPiece(scene: Scene): Promise<string | null> {
  const { cluster, leader } = scene
  const node = leader.node!
  const allSteps = cluster.machines.map(each => each.node!.router.transactions.steps)
  const setAll = (value: string) => callOf('MSET', ...keys.flatMap(key => [key, value]))
  for (const steps of allSteps) steps.finish = () => new Promise(() => {})
  await settle(cluster, [send(leader, withSession(node, setAll('1')))])
  await requestShards(cluster, doubled)
  const isReleased = () =>
    node.controller.metadata!.doubling?.waitsFor?.startsWith('the transactions') === true
  if (!(await wait(cluster, 5_000, isReleased))) return 'no hold has met the piece'
  await requestShards(cluster, shardCount)
  for (const steps of allSteps) Reflect.deleteProperty(steps, 'finish')
  await wait(cluster, 10_000)
  await settle(cluster, [send(leader, setAll('2'))])
  return wrongReply(
    scene,
    keys.map(key => [`GET ${key}`, '2']),
  )
}

async function writeLate(scene: Scene): Promise<string | null> {
  const { cluster, leader } = scene
  afterLastEntry(leader, propose => propose('SET', keys[0]!, 'late'))
  await requestShards(cluster, doubled)
  if (!(await awaitDoubling(cluster))) return notDoubled
  // This key was in shard 1, and is now in shard 3.
  const outdated = { ...callOf('SET', keys[3]!, 'late'), hops: 1, shard: 1, shardEpoch: 0 }
  // The call may have passed a node's entrance before the count changed there.
  for (const entrance of cluster.machines.flatMap(({ node }) => [node!, node!.router]))
    await finish(cluster, Promise.allSettled([execute(entrance, outdated)]))
  return wrongReply(scene, [['DBSIZE', '0']])
}

async function crashAtSplit(scene: Scene): Promise<string | null> {
  const { cluster, leader } = scene
  const [follower, absent] = scene.followers
  await call(cluster, leader, 'MSET', ...keys.flatMap(key => [key, '1']))
  absent.crash()
  await wait(cluster, deadMs)
  const parent = replicaOf(leader)!
  afterLastEntry(leader, propose => propose('SET', keys[0]!, 'late'))
  await requestShards(cluster, doubled)
  if (!(await wait(cluster, settleMs, () => parent.children !== null))) return notDoubled
  follower.crash()
  // A commit index reaches the disk with the next entry.
  parent.raft.propose(emptyBytes)
  leader.node!.host.touch(parent)
  await wait(cluster, 2_000)
  leader.crash()
  void leader.start()
  await wait(cluster, 2_000)
  if (leader.node!.host.recovery.isReplaying)
    return 'a node waits for entries that its parent will never apply'
  void follower.start()
  if (!(await awaitDoubling(cluster))) return notDoubled
  return wrongReply(
    scene,
    keys.map(key => [`GET ${key}`, '1']),
  )
}

async function outrunArchive({ cluster, random, leader }: Scene): Promise<string | null> {
  const archive = new SimArchive(cluster, random.fork(), noMix)
  await archive.start()
  archive.endFaults()
  const resumeAtMs = cluster.world.nowMs + 10_000
  archive.volume.hangUntil(resumeAtMs)
  for (const value of ['1', '2', '3']) {
    await call(cluster, leader, 'MSET', ...keys.flatMap(key => [key, value]))
    await wait(cluster, 1_000)
  }
  await requestShards(cluster, doubled)
  if (!(await awaitDoubling(cluster))) return notDoubled
  await wait(cluster, Math.max(0, resumeAtMs - cluster.world.nowMs))
  return archive.check(false, () => {})
}
