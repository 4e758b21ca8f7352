/**
 * A shard is *stalled* while a long job has made its other writes wait for `stallMs` or more. The transactions that wait for
 * it hold locks in healthy shards, so it rejects their steps. They release the locks, wait without any, and start again
 * (node/transactions/scheduler.ts).
 */

import { RoundhouseError } from '../../../base/errors.ts'
import type { Operation } from '../../../core/commands/machine/envelope.ts'
import { commit, prepare, readPiece } from '../../../core/commands/transactions/commands.ts'
import { hasFlag } from '../../../core/commands/transactions/messages.ts'

/** A shorter wait costs less than another attempt, and a series of short jobs must not starve transactions. */
export const stallMs = 1_000

/** Whether the request's transaction may hold locks in other shards. */
export function holdsLocks({ command, args }: Operation): boolean {
  // A read may wait for locks only if its transaction holds none.
  if (command === readPiece.name) return !hasFlag(args, 'mayWait')
  return command === prepare.name || command === commit.name
}

export const stalledError = (shard: number): RoundhouseError => new RoundhouseError('STALLED', { shard })
