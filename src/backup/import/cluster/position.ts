/**
 * A position in a source cluster. A cursor only counts entries, so a cluster that went back to old volumes, or lost entries in
 * `recover --unsafe`, reaches it again with other data. That takes a restart of every node, or else a node that kept running
 * reports replicas with lost entries. A position therefore also records when it was taken, and the number of those replicas.
 */
import { cursorText, parseCursor, type WatchCursor } from '../../../base/api/watch-cursor.ts'
import type { StatusResponse } from '../../../base/gen/roundhouse/v1/admin.ts'
import { sum } from '../../../base/lib/lists.ts'

export interface Position {
  readonly cursor: WatchCursor
  /** By this machine's clock, and not after the cursor was read. */
  readonly takenMs: number
  readonly diverged: number
}

export function positionText({ cursor, takenMs, diverged }: Position): string {
  const text = cursorText(Object.entries(cursor).map(([shard, index]) => [Number(shard), index]))
  return `${text}@${takenMs}/${diverged}`
}

/** After null, everything is compared. */
export function parsePosition(text: string): Position | null {
  const [, shards = '', taken, diverged] = /^([^@]*)@(\d+)\/(\d+)$/.exec(text) ?? []
  const cursor = parseCursor(shards)
  return cursor && { cursor, takenMs: Number(taken), diverged: Number(diverged) }
}

export const divergedIn = ({ nodes }: StatusResponse) => sum(nodes.map(node => node.divergedReplicas ?? 0))

export const shardCountOf = (cursor: WatchCursor) => Object.keys(cursor).length

/** Whether some shard is earlier in one cursor of all shards than in the other. The children of a doubling continue their parent's positions. */
export function precedes(one: WatchCursor, other: WatchCursor): boolean {
  const [ones, others] = [shardCountOf(one), shardCountOf(other)]
  const length = Math.max(ones, others)
  return Array.from({ length }).some(
    (_, shard) => one[Math.floor((shard * ones) / length)]! < other[Math.floor((shard * others) / length)]!,
  )
}

/** A committed entry or a doubling is missing, which proves a rollback. */
export const isBehind = ({ cursor: now }: Position, { cursor: earlier }: Position) =>
  shardCountOf(now) < shardCountOf(earlier) || precedes(now, earlier)

/** Whether the history through `earlier` is still that of the cluster. `uptimesMs` queries one node after the other. */
export async function isContinued(
  now: Position,
  earlier: Position,
  uptimesMs: () => AsyncIterable<number>,
): Promise<boolean> {
  if (isBehind(now, earlier)) return false
  if (now.diverged > earlier.diverged || Date.now() < earlier.takenMs) return false
  for await (const uptimeMs of uptimesMs()) if (Date.now() - uptimeMs <= earlier.takenMs) return true
  return false
}
