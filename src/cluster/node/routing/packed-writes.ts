/** Sends a write with very many arguments to its shard as KEY.PACKED, without blocking this node or the leader. */

import { notReady } from '../../../base/errors.ts'
import type { Clock } from '../../../base/lib/clock.ts'
import { turnBudgetOf } from '../../../base/lib/turn-budget.ts'
import { mayBePacked, packWrite } from '../../../core/commands/effects/packed-write.ts'
import { isLargeWrite, packedWrite } from '../../../core/commands/machine/large-writes.ts'
import { atomicReply } from '../../../core/commands/server/atomic.ts'
import type { ResolvedCall } from '../../../core/commands/shared/resolved-call.ts'
import { limits } from '../../../core/keyspace/limits.ts'
import { type Call, type CallResult, changedCall } from '../ports.ts'
import type { ShardCalls } from './shard-calls.ts'

/** A write with fewer arguments is cheap to pass on, even if they are large. */
export const hasManyArguments = (args: readonly unknown[]): boolean => args.length >= limits.operationsMax

/** Whether a pass over the arguments takes milliseconds. A client's connection should run such a call alone (`Call.isAlone`). */
export const needsPauses = ({ length }: { readonly length: number }): boolean => length > unpausedArgumentsMax

const unpausedArgumentsMax = 8_192

/** It must not depend on the node, or a retry through another one could get a stored reply of the other form. */
export function needsPacking(parsed: ResolvedCall, { hops }: Call): boolean {
  const { command, args } = parsed
  if (!hasManyArguments(args) || hops > 0) return false
  const operations = command.operations?.(args) ?? [{ command: command.name, args }]
  return command.access === 'write' && isLargeWrite(operations) && mayBePacked(parsed)
}

export async function runPacked(
  shards: ShardCalls,
  clock: Clock,
  shard: number,
  parsed: ResolvedCall,
  call: Call,
): Promise<CallResult> {
  // The call takes its position among the calls of its connection before the first pause.
  const ticket = call.kept?.ticket ?? call.order?.enter(shard, null) ?? null
  if (call.kept !== undefined) call.kept.ticket = ticket
  try {
    const args = await turnBudgetOf(clock).run(parsed.command.name, packWrite(parsed))
    await ticket?.previous
    // Earlier calls of a caller that has gone may have been dropped, and this one must not be applied without them.
    if (call.signal?.aborted === true) throw notReady('the caller has gone')
    const { order: _, kept: __, ...unordered } = changedCall(call, {})
    const result = await shards.run({ shard, command: packedWrite, args }, unordered)
    // The calls that have waited behind this one get a new deadline.
    shards.busy.note(shard)
    // A retry gets a plain success if the replies were too long for the session.
    const isAbridged = parsed.command.operations !== undefined && result.reply.kind === 'success'
    return isAbridged ? { ...result, reply: atomicReply(parsed.statements.map(() => result.reply)) } : result
  } finally {
    if (call.kept === undefined) ticket?.leave()
  }
}
