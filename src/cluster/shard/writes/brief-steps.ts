/**
 * The transaction of a batch (node/total-order) holds commands that a client has sent one by one. Alone, a large one would run in a
 * thread, and its reply would wait for memory. A piece gets neither, so a leader rejects the steps of a batch unless they are *brief*.
 * The commands then run again in smaller batches, and finally alone. No entry depends on this.
 */
import { RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { type Command, type CommandTable, returnsStoredData } from '../../../core/commands/command.ts'
import type { Operation } from '../../../core/commands/machine/envelope.ts'
import type { ReadOptions, ReadResult, StateMachine } from '../../../core/commands/machine/machine.ts'
import { bytesOfReply } from '../../../core/commands/machine/operations.ts'
import { BriefRun, Outlasted, SupervisedRows } from '../../../core/commands/scripts/supervision.ts'
import { commit, prepare, readPiece, requestOf } from '../../../core/commands/transactions/commands.ts'
import { hasFlag } from '../../../core/commands/transactions/messages.ts'
import { participantOf } from '../../../core/commands/transactions/participant.ts'
import type { Write } from './proposal.ts'

/** The replies of one piece. Their work is limited by `BriefRun`. */
export const briefStepLimits = { replyBytesMax: 128 * 1024 } as const

/** Its kind says that the step was not evaluated. A COMMIT that is sent again must not look like one whose session has rejected it. */
const notBrief = () =>
  new RoundhouseError('OVERLOADED', {
    what: 'bytes for a batch in one shard',
    max: briefStepLimits.replyBytesMax,
  })

export const isBatchStep = ({ command, args }: Operation): boolean =>
  (command === prepare.name || command === commit.name || command === readPiece.name) &&
  hasFlag(args, 'isOfBatch')

/** Rejects the read unless it is brief. */
export function readBriefly(
  machine: StateMachine,
  command: Command,
  args: readonly Bytes[],
  options: ReadOptions,
): ReadResult {
  try {
    const result = machine.read(command, args, { ...options, meter: new SupervisedRows(new BriefRun()) })
    if (result.kind !== 'reply' || bytesOfReply(result.reply) <= briefStepLimits.replyBytesMax) return result
  } catch (error) {
    if (!(error instanceof Outlasted)) throw error
  }
  return { kind: 'rejected', error: notBrief(), revision: machine.revision }
}

/** Tries a PREPARE or COMMIT of a batch on the current rows. Returns its rejection, or null if it may be proposed. */
export function checkBrief(
  { operations, session, request }: Write,
  table: CommandTable,
  machine: StateMachine,
): RoundhouseError | null {
  const { piece } = request ?? requestOf(operations[0]!)!
  if (!piece.operations.some(each => dependsOnData(table.get(each.command)!, each.args))) return null
  // A copy of a COMMIT that was applied gets its replies from the session.
  if (session !== null && machine.checkSession(session, machine.logClockMs).kind !== 'new') return null
  const trying: Command = { ...readPiece, run: keyspace => participantOf(keyspace).tryOut(piece) }
  const result = readBriefly(machine, trying, [], { wallNowMs: null })
  return result.kind === 'rejected' && result.error.code === 'OVERLOADED' ? result.error : null
}

/** The arguments of any other command bound its work and its reply. */
const dependsOnData = (command: Command, args: readonly Bytes[]) =>
  command.isBlind?.(args) !== true &&
  (command.access === 'read' || returnsStoredData(command) || command.work === 'unbounded')
