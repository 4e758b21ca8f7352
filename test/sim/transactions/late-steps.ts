/**
 * Copies of a transaction's earlier steps that reach a shard after a later one. Few transactions send a shard more than one step
 * before FINISH, so random duplicates would rarely arrive in this order.
 */

import { toLatin1 } from '../../../src/base/lib/bytes.ts'
import { failureOf } from '../../../src/cluster/node/routing/call-outcome.ts'
import type { Steps } from '../../../src/cluster/node/transactions/steps.ts'
import { finish, prepare } from '../../../src/core/commands/transactions/commands.ts'
import { decodePrepare } from '../../../src/core/commands/transactions/messages.ts'
import { conflict } from '../../../src/core/commands/transactions/participant.ts'
import { transactionIdBytes } from '../../../src/core/keyspace/transactions/rows.ts'
import { valuesOf } from './calls.ts'
import type { Scene } from './scene.ts'

/** Repeats the earlier steps at a shard once a later PREPARE has been applied there. */
export function repeatEarlierSteps(steps: Steps, isWanted: () => boolean): void {
  const send = steps.call.bind(steps)
  const sent = new Map<string, readonly (() => Promise<unknown>)[]>()
  steps.call = (shard, command, args, ...rest) => {
    const result = send(shard, command, args, ...rest)
    if (command !== prepare && command !== finish) return result
    const piece = `${shard} ${toLatin1(args[0]!.subarray(0, transactionIdBytes))}`
    const earlier = sent.get(piece) ?? []
    sent.set(piece, [...earlier, () => send(shard, command, args)])
    if (command !== prepare || earlier.length === 0 || !isWanted()) return result
    return result.finally(() => {
      for (const repeat of earlier) void repeat()
    })
  }
}

const setBoth = "for _, key in ipairs(ARGV) do redis.call('set', key, 'set') end"

/**
 * Conflicts make a script lock all its keys before it runs again. Once its piece is prepared, the request for those locks arrives
 * a second time, and so does a release of them. Returns what went wrong, or null.
 */
export async function delayEarlierStep({ cluster, leader, key, run }: Scene): Promise<string | null> {
  if (leader.node === null) return null
  const keys = [key(0, 'earlier step'), key(1, 'earlier step')] as const
  const { steps } = leader.node.router.transactions
  const { call } = steps
  /** By shard and transaction. */
  const lockings = new Map<string, () => Promise<unknown>>()
  steps.call = async (shard, command, args, ...rest) => {
    const send = () => call.call(steps, shard, command, args, ...rest)
    if (command !== prepare || !keys.some(each => toLatin1(args[0]!).includes(each))) return send()
    const { id, step } = decodePrepare(args)
    const repeatLocking = lockings.get(`${shard} ${id}`)
    if (step > 0 && repeatLocking === undefined) return failureOf(conflict('the scenario needs one'))
    const outcome = await send()
    if (outcome.status !== 'applied') return outcome
    const release = { id, verdict: 'release', revision: outcome.result.revision } as const
    if (step === 0) lockings.set(`${shard} ${id}`, () => Promise.all([send(), steps.finish(shard, release)]))
    else {
      await repeatLocking!()
      cluster.coverage.see('earlierStepDelayed')
    }
    return outcome
  }
  await run('EVAL', setBoth, '0', ...keys)
  steps.call = call
  const { reply } = await run('MGET', ...keys)
  const isPartial = reply !== null && new Set(valuesOf(reply)).size > 1
  return isPartial ? `after a delayed step, only one of ${keys.join(' and ')} is set` : null
}
