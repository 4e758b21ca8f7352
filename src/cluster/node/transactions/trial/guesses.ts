/**
 * Makes up the replies that a trial has not fetched yet. A good guess keeps the procedure on its real path, so that it reveals
 * more of what it needs. In a loop, that is usually the reply from an earlier iteration. Otherwise the key is taken as missing.
 */

import { latin1Of } from '../../../../base/lib/bytes.ts'
import type { CommandTable, Reply } from '../../../../core/commands/command.ts'
import { type PieceOperation, PieceRunner } from '../../../../core/commands/transactions/piece.ts'
import { MemoryRows } from '../../../../core/keyspace/rows/memory-rows.ts'
import type { PieceHeader, Tried } from './ports.ts'

/** A guess draws on at least this many of the replies before it. */
const examplesMax = 128
const comparedArguments = 2
const comparedBytes = 96
const noRows = new MemoryRows()

export class Guesses {
  /** The last reply by `shapeOf` and by `formOf`. */
  private readonly replies = new Map<string, Reply>()
  private unread: Tried[] = []

  note(tried: Tried): void {
    // The cursor of another page would keep a scan from ending.
    if (tried.reply.kind !== 'list' || tried.reply.cursor === undefined) this.unread.push(tried)
    if (this.unread.length > 2 * examplesMax) this.unread = this.unread.slice(examplesMax)
  }

  replyTo(operation: PieceOperation, header: PieceHeader, table: CommandTable): Reply {
    const { replies } = this
    for (const each of this.unread.splice(0))
      replies.set(shapeOf(each.operation), each.reply).set(formOf(each.operation), each.reply)
    const known = replies.get(shapeOf(operation)) ?? replies.get(formOf(operation))
    if (known !== undefined) return known
    const reply = PieceRunner.dry(noRows, table, 1, header.timeMs).run(header, operation)
    replies.set(formOf(operation), reply)
    return reply
  }
}

const formOf = ({ command, args }: PieceOperation) => `${command} ${args.length}`

/** Leaves out the words that look like IDs. */
function shapeOf(operation: PieceOperation): string {
  const words = operation.args
    .slice(0, comparedArguments)
    .map(arg => latin1Of(arg, 0, Math.min(arg.length, comparedBytes)))
  return `${formOf(operation)} ${words.join(' ').replace(/[a-f]*\d[\da-z]*/gi, '')}`
}
