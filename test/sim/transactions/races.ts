/** Races between a transaction and other work on its keys that random faults rarely produce. They run on a healed cluster. */

import { RoundhouseError } from '../../../src/base/errors.ts'
import { deferred } from '../../../src/base/lib/deferred.ts'
import { execute } from '../../../src/cluster/node/ports.ts'
import { failureOf } from '../../../src/cluster/node/routing/call-outcome.ts'
import { prepare } from '../../../src/core/commands/transactions/commands.ts'
import { transactionLimits } from '../../../src/core/keyspace/transactions/limits.ts'
import { textOf } from '../client.ts'
import { callOf, send, settle, withSession } from '../scripted-calls.ts'
import type { SimCluster } from '../sim-cluster.ts'
import { valuesOf } from './calls.ts'
import { failAfterWriting } from './failed-commands.ts'
import { delayEarlierStep } from './late-steps.ts'
import { overtakeReads } from './overtaken-reads.ts'
import { disturbParallelCommits, overwriteUnfinished } from './parallel-commits.ts'
import { repliesIn, type Scene, sceneOn } from './scene.ts'
import { timeLimits } from './transactions.ts'

const expiryMs = 100

/** Returns what went wrong, or null. */
export async function checkRaces(cluster: SimCluster): Promise<string | null> {
  for (const play of [
    (scene: Scene) => pushDuringTrial(scene, false),
    (scene: Scene) => pushDuringTrial(scene, true),
    sweepWhilePrepared,
    overtakeReads,
    failAfterWriting,
    commitLate,
    loseCommitResponse,
    delayEarlierStep,
    disturbParallelCommits,
    overwriteUnfinished,
  ]) {
    const scene = sceneOn(cluster)
    const wrong = scene === null ? null : await play(scene)
    if (wrong !== null) return wrong
  }
  return null
}

/** The source of a move changes between the trial and PREPARE. */
async function pushDuringTrial(
  { cluster, leader, key, run }: Scene,
  hasSession: boolean,
): Promise<string | null> {
  const [source, destination] = [key(0, `source ${hasSession}`), key(1, `destination ${hasSession}`)]
  await run('RPUSH', source, 'first')
  if (leader.node === null) return null
  const { node } = leader
  const { steps } = node.router.transactions
  const { call } = steps
  let pushed: Promise<unknown> | undefined
  steps.call = async (shard, command, ...rest) => {
    if (command === prepare) {
      pushed ??= execute(node, callOf('RPUSH', source, 'second')).catch(() => undefined)
      await pushed
    }
    return await call.call(steps, shard, command, ...rest)
  }
  const move = callOf('RPOPLPUSH', source, destination)
  await settle(cluster, [send(leader, hasSession ? withSession(node, move) : move)])
  steps.call = call
  // The destination is read first, so an element that is moved late is not seen twice.
  const [moved, left] = [await run('LINDEX', destination, '0'), await run('LINDEX', source, '0')]
  return moved.text === 'first' && left.text === 'first' ? `${source} was copied instead of moved` : null
}

/** A key expires, and a sweep runs, between PREPARE and FINISH. The increment must keep the expiry. */
async function sweepWhilePrepared({ cluster, leader, key, run }: Scene): Promise<string | null> {
  const { world } = cluster
  const { node, clock } = leader
  const [counter, other] = [key(0, 'counter'), key(1, 'other')]
  if (node === null || (await run('SET', counter, '5', 'PX', String(expiryMs))).outcome !== 'done')
    return null
  const { coordinator } = node.router.transactions
  const { onStage } = coordinator
  coordinator.onStage = step =>
    step === 'committed' ? new Promise(resolve => clock.soon(3 * expiryMs, resolve)) : undefined
  const sent = send(leader, callOf('ATOMIC', counter, 'INCR', '1', counter, 'INCR', '1', other))
  await world.run(world.nowMs + 1.5 * expiryMs)
  if (leader.node === node) node.host.sweep()
  await settle(cluster, [sent])
  coordinator.onStage = onStage
  // If the key had expired before PREPARE, the transaction started it again from 0.
  const [incremented] = repliesIn(sent)
  if (incremented === undefined || textOf(incremented) !== '6') return null
  return (await run('GET', counter)).text === '1' ? `${counter} was incremented from 5 to 1` : null
}

/** A coordinator stalls until the resolver has dropped its piece, before or after the deadline, and then sends COMMIT. */
async function commitLate({ cluster, leader, key, run }: Scene): Promise<string | null> {
  const { world } = cluster
  const { node, clock } = leader
  for (const name of ['early resolver', 'early deadline'] as const) {
    if (node === null || leader.node !== node) return null
    const keys = [key(0, name), key(1, name)] as const
    const { coordinator } = node.router.transactions
    const { onStage } = coordinator
    const usual = { ...transactionLimits }
    const resume = deferred<void>()
    Object.assign(transactionLimits, timeLimits[name])
    coordinator.onStage = step => (step === 'prepared' ? resume.promise : undefined)
    const sent = send(leader, withSession(node, callOf('MSET', keys[0], 'set', keys[1], 'set')))
    await world.run(world.nowMs + expiryMs)
    coordinator.onStage = onStage
    // This read waits for the lock.
    await run('GET', keys[0])
    clock.soon(0, () => resume.resolve())
    await settle(cluster, [sent])
    Object.assign(transactionLimits, usual)
    const { reply } = await run('MGET', ...keys)
    if (reply !== null && new Set(valuesOf(reply)).size > 1)
      return `a late COMMIT set only one of ${keys.join(' and ')}`
  }
  return null
}

/** COMMIT is applied, but its response is lost while the coordinator still has time. */
async function loseCommitResponse({ cluster, leader, key, run }: Scene): Promise<string | null> {
  if (leader.node === null) return null
  const keys = [key(0, 'lost response'), key(1, 'lost response')] as const
  const { shards } = leader.node.router
  const { call } = shards
  const lost = failureOf(new RoundhouseError('OUTCOME_UNKNOWN', { why: 'the response was lost' }))
  shards.call = async (part, each) => {
    const outcome = await call.call(shards, part, each)
    return part.command.name === 'TXN.COMMIT' ? lost : outcome
  }
  await settle(cluster, [
    send(leader, withSession(leader.node, callOf('MSET', keys[0], 'set', keys[1], 'set'))),
  ])
  shards.call = call
  const { reply } = await run('MGET', ...keys)
  const isPartial = reply !== null && new Set(valuesOf(reply)).size > 1
  return isPartial ? `a COMMIT without a response set only one of ${keys.join(' and ')}` : null
}
