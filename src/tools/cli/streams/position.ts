/** A position in a stream, as `consume --from` and `stream groups --reset` take it. */
import { parseStartPosition } from '../../../base/api/streams/start-position.ts'
import type { Position } from '../../../client/streams/consume-options.ts'

export const timeAccepted =
  'a time such as 2026-11-20T10:00 or 2026-11-20T10:00:00Z, or an age such as 15m or 2d'
export const positionAccepted = `earliest, latest, an offset, ${timeAccepted}`

/** Returns null for invalid text. */
export function positionOf(text: string, nowMs: number): Position | null {
  const position = parseStartPosition(text, nowMs, true)
  if (position === null) return null
  if (position.kind === 'time') return new Date(position.timestampMs)
  return position.kind === 'offset' ? position.offset : position.kind
}
