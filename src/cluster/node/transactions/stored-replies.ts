/**
 * Rebuilds the replies of a transaction from what the session of its primary shard has stored for an earlier attempt.
 *
 * The earlier attempt may have run before a doubling, and so in one shard or with other pieces. The primary shard of the retry is a
 * descendant of that attempt's primary shard, so it has the session.
 */

import { runToEnd } from '../../../base/lib/pausable.ts'
import type { Reply } from '../../../core/commands/command.ts'
import { repliesOf } from '../../../core/commands/server/atomic.ts'
import type { ResolvedCall } from '../../../core/commands/shared/resolved-call.ts'
import { committedIn, shardEpochIn, unwrapCommitted } from '../../../core/commands/transactions/messages.ts'
import { decodeReplies } from '../../../core/commands/transactions/piece.ts'
import { Split } from '../../../core/commands/transactions/split.ts'
import type { Call } from '../ports.ts'
import type { ShardContext } from '../routing/context.ts'
import { needsPacking } from '../routing/packed-writes.ts'

/** Returns one reply per statement, or null if they were too long for the session. Throws the rejection of that attempt. */
export function storedReplies(
  stored: Reply,
  parsed: ResolvedCall,
  call: Call,
  cluster: Pick<ShardContext, 'sharding'>,
): readonly Reply[] | null {
  const { command, statements } = parsed
  const committed = committedIn(stored)
  const result = unwrapCommitted(stored)
  const whole = (isList: boolean) => {
    if (!isList) return [result]
    return result.kind === 'list' && result.items.length === statements.length ? repliesOf(result) : null
  }
  const hasOperations = command.operations !== undefined
  if (committed === undefined)
    return whole(hasOperations && (statements.length > 1 || needsPacking(parsed, call)))
  if (committed.note.length === 0) return null
  const { shardCount, shardEpoch } = cluster.sharding()
  const split = new Split(statements, shardCount >> (shardEpoch - shardEpochIn(committed)))
  if (split.hasDataFlow) return whole(hasOperations)
  if (result.kind !== 'value' || committed.replies.length === 0) return null
  const all = [...decodeReplies(result.value), ...decodeReplies(committed.replies)]
  const replies = new Map([...split.pieces].map(([shard, { length }]) => [shard, all.splice(0, length)]))
  // A caller that reuses a sequence number for another transaction must not get the replies of the first.
  const isSame =
    all.length === 0 &&
    replies.get(split.primaryShard)!.length === split.pieces.get(split.primaryShard)!.length
  return isSame ? runToEnd(split.combine(replies)) : null
}
