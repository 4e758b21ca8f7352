/**
 * Reconstructs the latest rebalancing from the event log.
 *
 * Only the message of a `move` event has its direction and duration. Every replica of the meta shard must compute the same
 * message (core/metadata/event-log/changes.ts), so its form is as fixed as any other stored format.
 */
import type { ClusterEvent } from '../../gen/roundhouse/v1/admin.ts'
import { parseDuration } from '../../lib/units.ts'

/** A finished change of the nodes that hold a shard. A copy has no `from`, and a removal has no `to`. */
export interface Move {
  readonly shard: number
  readonly from: readonly string[]
  readonly to: readonly string[]
  readonly startedMs: number
  readonly finishedMs: number
  /** For a doubling, which changes no nodes: the shard count before it. */
  readonly doubledFrom?: number
}

type Event = Pick<ClusterEvent, 'kind' | 'message' | 'timeMs'>

/** The kinds of events that `latestMoves` needs. */
export const rebalancingKinds = ['move', 'doubling', 'node_joined', 'admin']
const startingKinds = ['node_joined', 'admin']
/** A longer time without any move in progress separates two rebalancings. */
const gapMsMax = 10_000
/** A message rounds a duration of this length or more up to a multiple of it. */
const roundingMs = 1_000

const messageForm =
  /^shard (\d+) (?:moved from (.+) to (.+)|was copied to (.+)|was removed from (.+)|was rebuilt on (.+)) in (\w+)$/

/** Returns null for any other event, including those on leaders, voters and the meta shard. */
export function moveOf({ kind, message, timeMs }: Event): Move | null {
  const match = kind === 'move' ? messageForm.exec(message) : null
  if (match === null) return null
  const [, shard, from, to, copied, removed, rebuilt, took] = match
  return {
    shard: Number(shard),
    from: (from ?? removed ?? rebuilt)?.split(', ') ?? [],
    to: (to ?? copied ?? rebuilt)?.split(', ') ?? [],
    startedMs: Number(timeMs) - (parseDuration(took!) ?? 0),
    finishedMs: Number(timeMs),
  }
}

function doublingOf({ kind, message, timeMs }: Event): Move | null {
  const match = kind === 'doubling' ? /^the shards doubled from (\d+) to \d+ in (\w+)$/.exec(message) : null
  if (match === null) return null
  const finishedMs = Number(timeMs)
  const startedMs = finishedMs - (parseDuration(match[2]!) ?? 0)
  return { shard: 0, from: [], to: [], startedMs, finishedMs, doubledFrom: Number(match[1]) }
}

/**
 * Returns the moves of the latest rebalancing, and any others that finished after `sinceMs`. Both `events` and the result are
 * oldest first. A join or an administrative change starts a new rebalancing unless a move was in progress.
 */
export function latestMoves(events: readonly Event[], sinceMs: number): Move[] {
  let moves: Move[] = []
  let startedMs = Number.POSITIVE_INFINITY
  /** A time at which the earliest of the moves had started, however its duration was rounded. */
  let runningMs = Number.POSITIVE_INFINITY
  let hasFoundStart = false
  for (const event of events.toReversed()) {
    const atMs = Number(event.timeMs)
    if (moves.length > 0 && atMs < sinceMs && (hasFoundStart || atMs < startedMs - gapMsMax)) break
    if (moves.length > 0 && startingKinds.includes(event.kind) && atMs <= runningMs) {
      moves = moves.map(move => ({ ...move, startedMs: Math.max(move.startedMs, atMs) }))
      hasFoundStart = true
    }
    const move = moveOf(event) ?? doublingOf(event)
    if (move === null) continue
    moves.push(move)
    hasFoundStart = false
    const isRounded = move.finishedMs - move.startedMs >= roundingMs
    startedMs = Math.min(startedMs, move.startedMs)
    runningMs = Math.min(runningMs, move.startedMs + (isRounded ? roundingMs : 0))
  }
  return moves.reverse()
}
