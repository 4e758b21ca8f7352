/**
 * A piece must do the same on every replica, but a sample cannot be repeated. One replica therefore draws first, without locks,
 * and the piece carries the names. They are only proposals (keyspace/types/choice.ts), so no reply is wrong if they are stale.
 *
 * No draw blocks a node. A long TXN.DRAW or TXN.READ moves to a thread, an entry with a draw is applied in increments
 * (large-requests.ts), and a trial leaves all but short draws to the leader (trial/local-shard.ts).
 */

import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Command, CommandTable } from '../../../core/commands/command.ts'
import { keysOf } from '../../../core/commands/shared/scatter.ts'
import { draw } from '../../../core/commands/transactions/commands.ts'
import { decodeDrawn, encodeDraw } from '../../../core/commands/transactions/messages.ts'
import {
  bytesOfOperation,
  hasDrawn,
  isDraw,
  isWriting,
  type Piece,
  type PieceOperation,
} from '../../../core/commands/transactions/piece.ts'
import { transactionLimits } from '../../../core/keyspace/transactions/limits.ts'
import type { ShardPiece } from './attempt.ts'
import type { StepScope, Steps } from './steps.ts'

export const hasDraw = ({ level, operations }: Piece, table: CommandTable) =>
  operations.some(({ command }) => isDraw(table.get(command)!, level))

/** The most elements that the command draws. A transaction gets as much time for each as for an argument. */
export function drawnCountOf({ draws }: Command, [, count]: readonly Bytes[]): number {
  return draws === undefined || count === undefined ? 0 : Math.abs(Number(toLatin1(count))) || 0
}

/** Returns the pieces with their names, or null if none draws. Rejects with the error of a shard that is unavailable. */
export function withDraws(
  steps: Steps,
  pieces: readonly ShardPiece[],
  scope: StepScope,
): Promise<ShardPiece[]> | null {
  const { commands } = steps.options
  if (!pieces.some(({ piece }) => hasDraw(piece, commands))) return null
  const drawn = pieces.map(async each => {
    if (!hasDraw(each.piece, commands)) return each
    const operations = await drawInShard(steps, each, scope)
    return { ...each, piece: { ...each.piece, operations } }
  })
  return Promise.all(drawn)
}

/** Returns the piece's operations, with names for the draws that had none. */
export async function drawInShard(
  steps: Steps,
  { shard, piece }: ShardPiece,
  scope: StepScope,
): Promise<PieceOperation[]> {
  const { commands } = steps.options
  const operations = leadingToDraws(piece, commands)
  const { reply } = await steps.send(shard, draw, encodeDraw({ ...piece, operations }), scope)
  // Without names, a draw passes over its collection. That is slower, but needs no space in the piece.
  let bytesLeft = piece.operations.reduce(
    (left, each) => left - bytesOfOperation(each),
    transactionLimits.pieceBytesMax as number,
  )
  const fitting = decodeDrawn(reply).map(names => {
    // The piece of a trial also holds them as a reply, whose framing is larger.
    bytesLeft -= (piece.isTried === true ? 3 : 1) * bytesOfOperation({ command: '', args: [], drawn: names })
    return bytesLeft >= 0 ? names : []
  })
  const drawn = new Map(fitting.map((names, i) => [operations[i]!, names]))
  return piece.operations.map(each =>
    isDraw(commands.get(each.command)!, piece.level) && !hasDrawn(each)
      ? { ...each, drawn: drawn.get(each)! }
      : each,
  )
}

/** The draws, and the earlier writes that their collections depend on. */
function leadingToDraws({ operations }: Piece, table: CommandTable): PieceOperation[] {
  const needed = new Set<string>()
  const isNeeded = (operation: PieceOperation) => {
    const command = table.get(operation.command)!
    const keys = keysOf(command, operation.args).map(key => toLatin1(key))
    if (command.draws === undefined && !(isWriting(command) && keys.some(key => needed.has(key))))
      return false
    for (const key of keys) needed.add(key)
    return true
  }
  return operations.toReversed().filter(isNeeded).reverse()
}
