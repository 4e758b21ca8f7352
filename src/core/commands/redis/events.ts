/** The names that Redis's keyspace notifications give to what a command did to a key. */
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'

/**
 * A string is the event for a key that still exists after the command; a deleted key gets `del`. A function decides for
 * both cases: `args` are the arguments as stored in the log entry, and `row` is the key's header row. Several events are
 * separated by spaces, and '' means no event.
 */
export type EventRule = string | ((args: readonly Bytes[], isGone: boolean, row: string) => string)

export function eventsOf(rule: EventRule, args: readonly Bytes[], row: string, isGone: boolean): string {
  if (typeof rule !== 'string') return rule(args, isGone, row)
  return isGone ? 'del' : rule
}

/** The events of a command that removes elements. Removing the last element also deletes the key. */
export const removal = (event: string, isGone: boolean): string => (isGone ? `${event} del` : event)

export function removes(event: string): EventRule {
  return (_args, isGone) => removal(event, isGone)
}

/** A header row is a prefix of one character followed by the key. */
export const isRowOf = (row: string, key: Bytes): boolean => row.slice(1) === toLatin1(key)
