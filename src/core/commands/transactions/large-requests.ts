/**
 * A request with a large piece, a draw or a long write could block each replica for seconds, so the state machine applies it in increments
 * (machine/machine.ts). Only the timing changes: it has the same result as without pauses, at every feature level.
 */

import { type Bytes, latin1Of } from '../../../base/lib/bytes.ts'
import type { Pausable } from '../../../base/lib/pausable.ts'
import { transactionLimits } from '../../keyspace/transactions/limits.ts'
import type { Locks } from '../../keyspace/transactions/locks.ts'
import { transactionIdBytes } from '../../keyspace/transactions/rows.ts'
import type { Command, Reply } from '../command.ts'
import type { Operation } from '../machine/envelope.ts'
import { commit, finish, prepare } from './commands.ts'
import { decodeCommit, decodeFinish, decodePrepare, mayBeLong } from './messages.ts'
import type { Participant } from './participant.ts'

export function isLargeRequest({ command, args }: Operation, locks: Locks): boolean {
  const isFinish = command === finish.name
  if (!isFinish && command !== prepare.name && command !== commit.name) return false
  const request = args[0]
  if (request === undefined || request.length < transactionIdBytes) return false
  if (!isFinish) return request.length >= transactionLimits.largePieceBytes || mayBeLong(args)
  const held = locks.holders.get(latin1Of(request, 0, transactionIdBytes))
  return held !== undefined && (held.writeBytes >= transactionLimits.largePieceBytes || held.mayBeLong)
}

/** Does the work of a large request. Returns a stand-in for its command, which only reports the reply or the error. */
export function* runAhead(
  command: Command,
  args: readonly Bytes[],
  participant: Participant,
): Pausable<Command> {
  try {
    const reply = yield* workOf(command, args, participant)
    return { ...command, run: () => reply }
  } catch (error) {
    return {
      ...command,
      run() {
        throw error
      },
    }
  }
}

function workOf({ name }: Command, args: readonly Bytes[], participant: Participant): Pausable<Reply> {
  if (name === prepare.name) return participant.prepare(participant.requestIn(args, decodePrepare))
  return name === commit.name
    ? participant.commit(participant.requestIn(args, decodeCommit))
    : participant.finish(decodeFinish(args))
}
