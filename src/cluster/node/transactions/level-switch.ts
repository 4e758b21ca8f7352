/**
 * Applies a write once although its attempts fall on both sides of the switch to the feature level of transactions. Nodes
 * learn of that level at different times, so the attempts can come in either order, or concurrently.
 *
 * Below the level, MSET and DEL are *scattered*: each shard applies its part under the caller's session. A transaction
 * uses the session only at its primary shard. The primary shard therefore decides between the two forms:
 * - A scattered write goes to the primary shard first. If the session there holds a COMMIT, no other part is sent.
 * - If the session holds a part, no COMMIT can follow, and a transaction continues as a scattered write.
 *
 * Earlier releases send all parts at once, so PREPARE also looks for a part in its shard's session table.
 *
 * A STORE command is *planned* below the level: it reads its sources and writes one entry. The shard of that entry is also
 * the primary shard of its transaction.
 */

import { shardOfSlot, slotOf } from '../../../base/api/slot.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { runToEnd } from '../../../base/lib/pausable.ts'
import type { Command, Reply } from '../../../core/commands/command.ts'
import type { ResolvedCall } from '../../../core/commands/shared/resolved-call.ts'
import { destinationOf } from '../../../core/commands/shared/scratch.ts'
import { committedIn } from '../../../core/commands/transactions/messages.ts'
import type { Split } from '../../../core/commands/transactions/split.ts'
import type { CallResult } from '../ports.ts'
import { partlyFailed } from '../routing/call-outcome.ts'
import { type SplitResult, storedResultOf } from './coordinator.ts'

export function isScatteredWrite({ access, redis, gather, since = 1 }: Command): boolean {
  return (
    access === 'write' && redis !== undefined && gather !== undefined && since < featureLevels.transactions
  )
}

/** Returns the shard that a STORE command writes, or null for any other command. */
export function plannedShardOf({ command, args }: ResolvedCall, shardCount: number): number | null {
  if (command.across !== 'stored' && command.across !== 'updated') return null
  return shardOfSlot(slotOf(destinationOf(command, args)), shardCount)
}

/** `send` runs a shard's part under the caller's session. */
export async function scatterPrimaryFirst(
  split: Split,
  send: (shard: number) => Promise<CallResult>,
): Promise<SplitResult> {
  const { primaryShard, pieces, statements } = split
  const fail = (error: Error): never => {
    throw partlyFailed(statements[0]!.command.name, pieces.size, error)
  }
  const first = await send(primaryShard).catch(fail)
  if (committedIn(first.reply) !== undefined) return storedResultOf(split, first)
  const shards = [...pieces.keys()]
  const results = await Promise.allSettled(
    shards.map(shard => (shard === primaryShard ? first : send(shard))),
  )
  const replies = new Map<number, Reply[]>()
  let revision = 0
  for (const [i, result] of results.entries()) {
    if (result.status === 'rejected') return fail(result.reason as Error)
    replies.set(shards[i]!, [result.value.reply])
    revision = Math.max(revision, result.value.revision)
  }
  return { replies: runToEnd(split.combine(replies)), revision }
}
