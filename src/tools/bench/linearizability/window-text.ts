/** Describes a violation: a sentence and a timeline of the operations that cannot be ordered. */
import { timeline } from './timeline.ts'
import type { Window } from './window.ts'

/** Returns lines without line breaks. `columns` is the available width. */
export function windowText(
  { key, startsAt, operations, others, isSmallest }: Window,
  columns: number,
): string[] {
  const which = operations.length === 1 ? 'this operation' : `these ${operations.length} operations`
  const before = startsAt === null ? '' : `whatever the value was before line ${startsAt}, and `
  return [
    `${key === '' ? '' : `key ${JSON.stringify(key)}: `}${which} cannot be ordered,`,
    `${before}whichever of the ${others} others took effect:`,
    ...(isSmallest ? [] : ['(this set may not be minimal: the checker ran out of time or memory)']),
    '',
    ...timeline(operations, columns),
  ]
}
