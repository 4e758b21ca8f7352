/**
 * A read of two shards reaches one of them late. Meanwhile, a client changes the other shard and sees that the late one is
 * still unchanged, and only then does the late one change. The read must not combine the early old and the late new value.
 */

import { toUtf8 } from '../../../src/base/lib/bytes.ts'
import { deferred } from '../../../src/base/lib/deferred.ts'
import { CallOrder } from '../../../src/cluster/node/routing/call-order.ts'
import { TotalOrder } from '../../../src/cluster/node/total-order/total-order.ts'
import { readPiece } from '../../../src/core/commands/transactions/commands.ts'
import { textOf } from '../client.ts'
import { callOf, send, settle } from '../scripted-calls.ts'
import { repliesIn, type Scene, together, type Words } from './scene.ts'

/** Long enough for the calls that must find the key unexpired. */
const expiryMs = 400

/** The commands omit their key. */
interface Change {
  readonly setUp: readonly Words[]
  readonly read: Words
  readonly by: Words | 'expiry' | 'sweep'
}

const string: readonly Words[] = [['SET', 'old']]
const hash: readonly Words[] = [['HSET', 'field', 'old', 'other', 'stays']]
const expiringString = [...string, ['PEXPIRE', String(expiryMs)]] as const
const expiringField = [...hash, ['HPEXPIRE', String(expiryMs), 'FIELDS', '1', 'field']] as const

const changes: readonly Change[] = [
  { setUp: [], read: ['GET'], by: ['SET', 'new'] },
  { setUp: string, read: ['GET'], by: ['SET', 'new'] },
  { setUp: string, read: ['GET'], by: ['DEL'] },
  { setUp: hash, read: ['HGET', 'field'], by: ['HDEL', 'field'] },
  ...(['expiry', 'sweep'] as const).flatMap((by): Change[] => [
    { setUp: expiringString, read: ['GET'], by },
    { setUp: expiringField, read: ['HGET', 'field'], by },
    { setUp: [...hash, ['PEXPIRE', String(expiryMs)]], read: ['HGET', 'field'], by },
  ]),
]

/** Returns what went wrong, or null. */
export async function overtakeReads(scene: Scene): Promise<string | null> {
  for (const [i, change] of changes.entries())
    if (await isTorn(scene, change, i)) return `a read of two shards was torn by ${JSON.stringify(change)}`
  return (await isReordered(scene))
    ? 'the second read of a pipeline saw an earlier state than the first'
    : null
}

/** The same for two calls of one connection, of which the first is the late one. */
async function isReordered({ cluster, leader, key, run }: Scene): Promise<boolean> {
  const { node, clock } = leader
  if (node === null) return false
  const [late, early] = [key(0, 'late in a pipeline'), key(1, 'early in a pipeline')]
  const { shards } = node.router
  const { start } = shards
  const release = deferred<void>()
  shards.start = (part, done) => {
    const proceed = () => start.call(shards, part, done)
    if (part.command.name === 'GET' && toUtf8(part.args[0]!) === late) void release.promise.then(proceed)
    else proceed()
  }
  const ordered = {
    order: new CallOrder(),
    totalOrder: new TotalOrder({ takeSequence: () => null, isBackedUp: () => false }),
  }
  const reads = [late, early].map(each => send(leader, { ...callOf('GET', each), ...ordered }))
  await cluster.world.run(cluster.world.nowMs + 100)
  const isWritten = (await run('SET', early, 'new')).outcome === 'done'
  await run('SET', late, 'new')
  clock.soon(0, () => release.resolve())
  await settle(cluster, reads)
  shards.start = start
  return isWritten && reads[0]!.text === 'new' && reads[1]!.outcome === 'done' && reads[1]!.text !== 'new'
}

async function isTorn(scene: Scene, { setUp, read, by }: Change, number: number): Promise<boolean> {
  const { cluster, leader, key, run } = scene
  const { world } = cluster
  const { node, clock } = leader
  if (node === null) return false
  const [late, early] = [key(0, `late${number}`), key(1, `early${number}`)]
  const onLate = ([command, ...args]: Words): Words => [command, late, ...args]
  for (const words of setUp) if ((await run(...onLate(words))).outcome !== 'done') return false
  const expiredAtMs = world.nowMs + 1.1 * expiryMs

  const { steps } = node.router.transactions
  const { send: sendStep } = steps
  const release = deferred<void>()
  let hasReadEarly = false
  steps.send = (shard, command, args, ...rest) => {
    const proceed = () => sendStep.call(steps, shard, command, args, ...rest)
    // The other clients are still at work.
    if (command !== readPiece || !Buffer.from(args[0]!).includes(shard === 0 ? late : early)) return proceed()
    if (shard === 0) return release.promise.then(proceed)
    return proceed().finally(() => {
      hasReadEarly = true
    })
  }
  const reading = send(leader, callOf(...together('ATOMIC', [onLate(read), ['GET', early]])))
  await world.run(world.nowMs + expiryMs, () => hasReadEarly)
  const write = await run('SET', early, 'new')
  const before = await run(...onLate(read))
  if (typeof by !== 'string') await run(...onLate(by))
  else await world.run(expiredAtMs)
  if (by === 'sweep' && leader.node === node) {
    node.host.sweep()
    await run(...onLate(read))
  }
  clock.soon(0, () => release.resolve())
  await settle(cluster, [reading])
  steps.send = sendStep

  const [lateValue, earlyValue] = repliesIn(reading).map(textOf)
  const original = setUp.length === 0 ? '' : 'old'
  const isOrdered = write.outcome === 'done' && before.outcome === 'done' && before.text === original
  return isOrdered && earlyValue === null && (lateValue ?? '') !== original
}
