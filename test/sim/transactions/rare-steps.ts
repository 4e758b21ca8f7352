/**
 * Late, repeated and unanswered steps of transactions that random faults produce only once in hundreds of seeds. They run on a
 * cluster without other faults, so each of them must reach its state, and returns what went wrong, or null.
 */
import { shardOfSlot, slotOf } from '../../../src/base/api/slot.ts'
import { RoundhouseError } from '../../../src/base/errors.ts'
import { fromUtf8 } from '../../../src/base/lib/bytes.ts'
import { deferred } from '../../../src/base/lib/deferred.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { ledReplicas } from '../../../src/cluster/node/require.ts'
import { failureOf } from '../../../src/cluster/node/routing/call-outcome.ts'
import { commit, prepare } from '../../../src/core/commands/transactions/commands.ts'
import { transactionLimits } from '../../../src/core/keyspace/transactions/limits.ts'
import { transactionIdBytes } from '../../../src/core/keyspace/transactions/rows.ts'
import { neverPacked, setPackedLimits } from '../../core/keyspace/packed-limits.ts'
import { setLimits } from '../../support/limits/shrink.ts'
import { SimArchive } from '../archive/archive.ts'
import { replicaOf, wait } from '../by-hand.ts'
import { noMix } from '../mix.ts'
import { partitionLeader } from '../partitioned-leader.ts'
import { callOf, type Sent, send, settle, withSession } from '../scripted-calls.ts'
import { SimCluster } from '../sim-cluster.ts'
import { accounts } from './bank.ts'
import { valuesOf } from './calls.ts'
import { openConnection } from './pipeline-rules.ts'
import { checkRaces } from './races.ts'
import { type Scene, sceneOn, together } from './scene.ts'
import { timeLimits } from './transactions.ts'

type Keys = readonly [string, string]

export async function runRareSteps(seed: number): Promise<string | null> {
  const restoreLimits = setLimits(new Map())
  try {
    // Only a hash with a row per field has an index of its expiries.
    setPackedLimits(neverPacked)
    const cluster = new SimCluster(seed, { shardCount: 2, isWatched: true })
    if (!(await cluster.boot(3))) return 'rare steps: the cluster did not form'
    await wait(cluster, 1_000)
    const races = () => checkRaces(cluster)
    for (const play of [repeatPrepare, losePipelineResponses, races, delayCommit, delayFinish]) {
      const wrong = await play(sceneOn(cluster)!)
      const text = cluster.invariants!.violations[0] ?? cluster.violations[0] ?? wrong
      if (text !== null) return `rare steps: ${text}`
    }
    return (await cutArchive(sceneOn(cluster)!, seed)) ?? (await partitionLeader(cluster, new Prng(seed)))
  } finally {
    restoreLimits()
  }
}

/** With a session, the higher shard gets a COMMIT, and the lower one a PREPARE and a FINISH. */
function incrementBoth({ leader }: Scene, keys: Keys): Sent {
  const increments = keys.map(key => ['INCR', key] as const)
  return send(leader, withSession(leader.node!, callOf(...together('ATOMIC', increments))))
}

async function check(
  { run }: Scene,
  keys: Keys,
  after: string,
  expected: '1' | null = '1',
): Promise<string | null> {
  const { reply } = await run('MGET', ...keys)
  const values = JSON.stringify(reply && valuesOf(reply))
  return values === JSON.stringify([expected, expected]) ? null : `after ${after}, the counters are ${values}`
}

/** A copy of PREPARE arrives after FINISH, and the resolver then finds that its transaction has committed. */
async function repeatPrepare(scene: Scene): Promise<string | null> {
  const { cluster, leader, key } = scene
  const keys = [key(0, 'repeated'), key(1, 'repeated')] as const
  const { steps } = leader.node!.router.transactions
  const { call } = steps
  const copies: (() => unknown)[] = []
  steps.call = (shard, command, args, ...rest) => {
    if (command === prepare) copies.push(() => call.call(steps, shard, command, args))
    return call.call(steps, shard, command, args, ...rest)
  }
  await settle(cluster, [incrementBoth(scene, keys)])
  steps.call = call
  await wait(cluster, 500)
  for (const repeat of copies) repeat()
  await wait(cluster, 100)
  return await check(scene, keys, 'a late copy of PREPARE')
}

/** The PREPAREs of a pipeline's batch are applied, but their responses and all later steps are lost. The resolvers commit it. */
async function losePipelineResponses(scene: Scene): Promise<string | null> {
  const { cluster, key } = scene
  const keys = [key(0, 'unanswered'), key(1, 'unanswered')] as const
  const coordinator = cluster.machines.find(({ node }) => ledReplicas(node!.host).length === 0)!
  const { shards } = coordinator.node!.router
  const { call } = shards
  const lost = failureOf(new RoundhouseError('OUTCOME_UNKNOWN', { why: 'the response was lost' }))
  let id: Uint8Array | undefined
  shards.call = async (part, each) => {
    if (part.command === prepare) id ??= part.args[0]!.slice(0, transactionIdBytes)
    const isOfBatch = id !== undefined && part.args.some(arg => Buffer.from(arg).includes(Buffer.from(id!)))
    if (!isOfBatch) return await call.call(shards, part, each)
    if (part.command === prepare) await call.call(shards, part, each)
    return lost
  }
  const pipeline = openConnection(cluster, coordinator)
  const errors: Error[] = []
  for (const each of [...keys, key(0, 'third'), key(1, 'fourth')])
    pipeline(['INCR', each]).catch(error => errors.push(error))
  await wait(cluster, 4_000)
  shards.call = call
  if (id === undefined) return 'the pipeline formed no batch'
  const definite = errors.find(error => failureOf(error).status !== 'unknown')
  if (definite !== undefined) return `a call of a committed batch was rejected: ${definite.message}`
  return await check(scene, keys, 'lost responses')
}

/** COMMIT is in the network until its deadline has passed, so the resolver drops the other piece without recording an abort. */
async function delayCommit(scene: Scene): Promise<string | null> {
  const { cluster, leader, key } = scene
  const keys = [key(0, 'late commit'), key(1, 'late commit')] as const
  Object.assign(transactionLimits, timeLimits['early deadline'])
  const { steps } = leader.node!.router.transactions
  const { call } = steps
  const arrival = deferred<void>()
  steps.call = async (shard, command, args, scope, session) => {
    if (command !== commit) return await call.call(steps, shard, command, args, scope, session)
    await arrival.promise
    return await call.call(steps, shard, command, args, undefined, session)
  }
  const sent = incrementBoth(scene, keys)
  await wait(cluster, 100)
  steps.call = call
  if (!(await wait(cluster, 10_000, () => replicaOf(leader)!.locks.size === 0)))
    return 'a piece was not dropped'
  leader.clock.soon(0, () => arrival.resolve())
  await settle(cluster, [sent])
  return await check(scene, keys, 'a COMMIT behind its deadline', sent.outcome === 'done' ? '1' : null)
}

/** The coordinator stalls after the commit. The outcome is past its deadline for several rounds of removals before the resolver needs it. */
async function delayFinish(scene: Scene): Promise<string | null> {
  const { cluster, leader, key } = scene
  const keys = [key(0, 'late finish'), key(1, 'late finish')] as const
  Object.assign(transactionLimits, timeLimits['early deadline'], { abandonedMs: 2_500 })
  const { coordinator } = leader.node!.router.transactions
  const { onStage } = coordinator
  coordinator.onStage = stage => (stage === 'committed' ? new Promise(() => {}) : undefined)
  incrementBoth(scene, keys)
  await wait(cluster, 100)
  coordinator.onStage = onStage
  return await check(scene, keys, 'a FINISH that was never sent')
}

/** The log of one shard ends in front of a step of a transfer, while the archive has the later steps of the other shard. */
async function cutArchive(scene: Scene, seed: number): Promise<string | null> {
  const { cluster, leader } = scene
  const archive = new SimArchive(cluster, new Prng(seed), noMix)
  await archive.start()
  archive.endFaults()
  const [from, to] = [0, 1].map(
    shard => accounts.find(key => shardOfSlot(slotOf(fromUtf8(key)), 2) === shard)!,
  )
  const transfer = together('ATOMIC', [
    ['DECR', from!],
    ['INCR', to!],
  ])
  await settle(cluster, [send(leader, withSession(leader.node!, callOf(...transfer)))])
  await wait(cluster, 1_000)
  return (await archive.check(false, () => {})) ?? (await archive.checkCuts(seed))
}
