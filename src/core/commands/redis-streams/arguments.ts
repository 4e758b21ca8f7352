/** Parsers for the arguments that several stream commands share. They throw errors with Redis's texts. */
import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, toLatin1, toUpperName } from '../../../base/lib/bytes.ts'
import { limits } from '../../keyspace/limits.ts'
import {
  type EntryId,
  maxId,
  minId,
  nextId,
  parseId,
  partMax,
  previousId,
} from '../../keyspace/redis-streams/ids.ts'
import { rejectOptions } from '../shared/errors.ts'
import { parseAmount, parseInt64 } from '../shared/integer.ts'

/** Returns a keyword in upper case, or '' for a missing argument. */
export function wordOf(arg: Bytes | undefined): string {
  return arg === undefined ? '' : toUpperName(arg.length > 128 ? arg.subarray(0, 128) : arg)
}

/** Returns an argument as an error message shows it. */
export function shown(arg: Bytes): string {
  return toLatin1(arg.subarray(0, 128)).replace(/[\r\n]/g, ' ')
}

export function findId(arg: Bytes, missingSequence = 0n): EntryId | null {
  return parseId(wordOf(arg), missingSequence)
}

export function readId(arg: Bytes, missingSequence = 0n): EntryId {
  return (
    findId(arg, missingSequence) ?? rejectOptions('Invalid stream ID specified as stream command argument')
  )
}

/** Also accepts `-` and `+` for the lowest and highest ID. */
export function readIdOrEnd(arg: Bytes, missingSequence = 0n): EntryId {
  const word = wordOf(arg)
  return word === '-' ? minId : word === '+' ? maxId : readId(arg, missingSequence)
}

const isExclusive = (arg: Bytes) => arg.length > 1 && arg[0] === 0x28

/** Returns the first ID of an interval. A leading `(` excludes the given ID. */
export function readStart(arg: Bytes): EntryId {
  if (!isExclusive(arg)) return readIdOrEnd(arg)
  return nextId(readId(arg.subarray(1))) ?? rejectOptions('invalid start ID for the interval')
}

export function readEnd(arg: Bytes): EntryId {
  if (!isExclusive(arg)) return readIdOrEnd(arg, partMax)
  return previousId(readId(arg.subarray(1), partMax)) ?? rejectOptions('invalid end ID for the interval')
}

/** Parses a 64-bit integer and clamps it to the safe range. `words` replaces the general error. */
export function readInteger(arg: Bytes, words?: string): number {
  const value = Number(words === undefined ? parseAmount(arg) : (parseInt64(arg) ?? rejectOptions(words)))
  return Math.max(Number.MIN_SAFE_INTEGER, Math.min(value, Number.MAX_SAFE_INTEGER))
}

/** Returns the name of a group or consumer as a latin1 string. Throws TOO_LARGE. */
export function readName(arg: Bytes): string {
  const max = limits.streamNameBytesMax
  if (arg.length > max)
    throw new RoundhouseError('TOO_LARGE', { what: 'group or consumer name', bytes: arg.length, max })
  return toLatin1(arg)
}

/** The number of arguments of each subcommand, including its own name, and the usage of the others. */
export type Subcommands = Readonly<Record<string, readonly [min: number, max: number, usage: string]>>

/** Returns the subcommand in upper case. Throws SYNTAX and WRONG_ARITY. */
export function readSubcommand(command: string, subcommands: Subcommands, args: readonly Bytes[]): string {
  const name = wordOf(args[0])
  const forms: Subcommands = { ...subcommands, HELP: [1, 1, ''] }
  if (!Object.hasOwn(forms, name))
    rejectOptions(`unknown subcommand '${shown(args[0]!)}'. Try ${command} HELP.`)
  const [min, max, usage] = forms[name]!
  if (args.length < min || args.length > max)
    throw new RoundhouseError('WRONG_ARITY', {
      command: `${command}|${name}`,
      usage: `${command} ${name} ${usage}`.trim(),
    })
  return name
}

export function rejectSubcommandOptions(command: string, [name]: readonly Bytes[]): never {
  return rejectOptions(
    `unknown subcommand or wrong number of arguments for '${shown(name!)}'. Try ${command} HELP.`,
  )
}
