/** How many pieces of a large transaction are in flight at a time (`transactionLimits.inFlightArgumentsMax`). */

import type { Piece } from '../../../core/commands/transactions/piece.ts'
import { transactionLimits } from '../../../core/keyspace/transactions/limits.ts'
import type { ShardContext } from '../routing/context.ts'
import type { StepScope } from './steps.ts'

export function argumentsOf(pieces: readonly { readonly piece: Piece }[]): number {
  let count = 0
  for (const { piece } of pieces) for (const { args } of piece.operations) count += args.length
  return count
}

/** A thread handles about this many arguments while one round of pieces waits a millisecond for the disk or the network. */
const argumentsPerWaitMs = 400
const negligibleWaitMs = 2
const waitMsMax = 80

/** Returns Infinity if all pieces may be in flight. Behind a slow link, few pieces at a time would leave the thread idle. */
export function widthOf(
  { host }: Pick<ShardContext, 'host'>,
  pieceCount: number,
  argumentCount: number,
): number {
  const { inFlightArgumentsMax } = transactionLimits
  if (argumentCount <= inFlightArgumentsMax) return Number.POSITIVE_INFINITY
  const waitMs = Math.min(waitMsMax, Math.max(0, host.delays.shortestWaitMs - negligibleWaitMs))
  const inFlight = inFlightArgumentsMax + waitMs * argumentsPerWaitMs
  return Math.max(1, Math.floor((pieceCount * inFlight) / argumentCount))
}

/** Called when a piece is done. The pieces that wait for their turn must not use up the time of the call. */
export function extendDeadline(scope: StepScope): void {
  scope.deadline = Math.max(scope.deadline, scope.renewedDeadline?.() ?? 0)
}
