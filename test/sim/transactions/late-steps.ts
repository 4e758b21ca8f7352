/**
 * Repeats the earlier steps of a transaction at a shard once a later PREPARE has been applied there. Few transactions send
 * a shard more than one step before FINISH, so random duplicates would rarely arrive in this order.
 */
import { finish, prepare } from '../../../src/commands/transactions/commands.ts'
import { transactionIdBytes } from '../../../src/keyspace/transactions/rows.ts'
import { toLatin1 } from '../../../src/lib/bytes.ts'
import type { Steps } from '../../../src/node/transactions/steps.ts'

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
