/**
 * Estimates the time of a write from its arguments, so that a leader can run a *heavy* one as a job, which moves to a thread if it is
 * long. As an entry of commands, it would hold the main thread of every replica. The estimate decides only where a write runs.
 */
import { type Bytes, toUpperName } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { type Command, type CommandTable, given, type RedisGroup } from '../command.ts'
import { parseSafeInteger } from './integer.ts'

/** One unit is the work for one element of a list or a set, a microsecond or two. Batches of 1,000 elements of any type are light. */
export const lightUnitsMax = 8_192

const unitsPerCommand = 4
/** These types update an index for each element. */
const indexedGroups: ReadonlySet<RedisGroup | undefined> = new Set(['sorted-set', 'geo', 'stream'])
const unitsPerIndexedElement = 4

export function isHeavyWrite(
  operations: readonly { readonly command: string; readonly args: readonly Bytes[] }[],
  table: CommandTable,
): boolean {
  let units = 0
  for (const { command, args } of operations) units += unitsOf(table.get(command), args)
  return units > lightUnitsMax
}

export function unitsOf(command: Command | undefined, args: readonly Bytes[]): number {
  const work = given(command?.work, args)
  const elements = args.length + (typeof work === 'number' ? work : 0)
  // Most calls are short, and need no lookup of their group.
  const isIndexed = elements > 8 && indexedGroups.has(command?.redis?.group)
  return unitsPerCommand + elements * (isIndexed ? unitsPerIndexedElement : 1)
}

type ElementsOf = (args: readonly Bytes[]) => number

const amountOf = (text: Bytes) => Math.max(0, parseSafeInteger(text) ?? Number.POSITIVE_INFINITY)

/** For `key [count]`. */
export const secondArgument: ElementsOf = ([, count]) => (count === undefined ? 0 : amountOf(count))

/** For a command with the option `COUNT count`. A key of that name only spoils the estimate. */
export function countOption(countWithoutOption: number): ElementsOf {
  return args => {
    const at = args.findIndex(arg => arg.length === 5 && toUpperName(arg) === 'COUNT')
    return at === -1 || at + 1 === args.length ? countWithoutOption : amountOf(args[at + 1]!)
  }
}

/** For a command that updates the index of expiries for each field. */
export const expiringFields: ElementsOf = ({ length }) => (unitsPerIndexedElement - 1) * length

/** Lets a supervisor move a command to a thread before it starts a loop of about this many nanoseconds without any row. */
export function announceLoop({ keys }: Keyspace, nanoseconds: number): void {
  keys.meter?.read(2 * nanoseconds)
}
