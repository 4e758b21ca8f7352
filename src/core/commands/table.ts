import { invalid, LimitError, RoundhouseError } from '../../base/errors.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { nearest } from '../../base/lib/nearest.ts'
import { commandLimits, largeLimits, limits, readLevel } from '../keyspace/limits.ts'
import { bitmapCommands } from './bitmaps/bitmaps.ts'
import type { Command, CommandTable } from './command.ts'
import { evictionCommands } from './eviction/eviction.ts'
import { geoCommands } from './geo/geo.ts'
import { geoSetCommands } from './geo-sets/geo-sets.ts'
import { groupCommands } from './groups/groups.ts'
import { hashCommands } from './hashes/hashes.ts'
import { hyperLogLogCommands } from './hyperloglog/hyperloglog.ts'
import { keyCommands } from './keys/keys.ts'
import { listCommands } from './lists/lists.ts'
import { packedWrite } from './machine/large-writes.ts'
import { producerCommands } from './producers/producers.ts'
import { checkSubcommand } from './redis/subcommands.ts'
import { redisStreamCommands } from './redis-streams/redis-streams.ts'
import { scriptCommands } from './scripts/scripts.ts'
import type { ParsedOperation } from './server/atomic.ts'
import { serverCommands } from './server/server.ts'
import { setCommands } from './sets/sets.ts'
import { usesDatabase } from './shared/databases.ts'
import { checkOneSlot, maySpanShards } from './shared/one-slot.ts'
import { ResolvedCall } from './shared/resolved-call.ts'
import { keysOf } from './shared/scatter.ts'
import { combineCommand } from './shared/scratch.ts'
import { sortedSetCommands } from './sorted-sets/sorted-sets.ts'
import { streamCommands } from './streams/streams.ts'
import { stringCommands } from './strings/strings.ts'
import { transactionCommands } from './transactions/commands.ts'

/** All commands, by name. To add one, define it in the file of its data type and list it at the end of that file. */
export const commands: CommandTable = new Map(
  [
    ...serverCommands,
    ...evictionCommands,
    ...keyCommands,
    ...stringCommands,
    ...hashCommands,
    ...listCommands,
    ...setCommands,
    ...sortedSetCommands,
    ...redisStreamCommands,
    ...bitmapCommands,
    ...hyperLogLogCommands,
    ...geoSetCommands,
    ...geoCommands,
    ...streamCommands,
    ...groupCommands,
    ...producerCommands,
    ...scriptCommands({ table: () => commands, check: checkInScript }),
    ...transactionCommands,
    combineCommand(() => commands),
  ].map(command => [command.name, command]),
)

/**
 * The single entry point for calls from all protocols. It finds the command and validates everything that needs no
 * state. `isChecked` skips the command's `check` for arguments that this node built itself. In a `database` other
 * than 0, all keys share a shard, so their slots do not matter. Throws UNKNOWN_COMMAND,
 * WRONG_ARITY, EMPTY_KEY, TOO_LARGE, INVALID_ARGUMENT, and whatever `check` throws.
 */
export function parseCall(
  name: string,
  args: readonly Bytes[],
  table: CommandTable = commands,
  isChecked = false,
  database = 0,
): ResolvedCall {
  const parsed = parseSpanningCall(name, args, table, isChecked, database)
  if (database === 0 && !isChecked) checkSlots(parsed)
  return parsed
}

/**
 * Like `parseCall`, but accepts keys in different slots if a transaction across shards can run the call.
 * Without `mayBeLarge`, a Redis command has the limits of one entry.
 */
export function parseSpanningCall(
  name: string,
  args: readonly Bytes[],
  table: CommandTable = commands,
  isChecked = false,
  database = 0,
  mayBeLarge = true,
  level = readLevel,
): ResolvedCall {
  const command = table.get(name) ?? table.get(name.toUpperCase())
  if (command === undefined || (command.isInternal === true && command.isRouted !== true))
    throw unknownCommand(name, table)
  const { arity, keys, usage } = command
  if (args.length < arity.min || args.length > arity.max || (keys === 'alternate' && args.length % 2 !== 0)) {
    checkSubcommand(command, args)
    throw new RoundhouseError('WRONG_ARITY', {
      command: command.name,
      usage: `${command.name} ${usage}`.trim(),
    })
  }
  const isTransaction = command.operations !== undefined
  const max =
    mayBeLarge &&
    (command.redis !== undefined || isTransaction || keys === 'script' || command.isRouted === true)
      ? commandLimits
      : limits
  if (!isTransaction) checkCount('arguments', args.length, max.argumentsMax)
  const keyArgs = keysOf(command, args)
  for (const key of keyArgs) {
    if (key.length === 0) throw new RoundhouseError('EMPTY_KEY', { command: command.name })
    checkSize('key', key.length, limits.keyBytesMax)
  }
  let bytes = 0
  for (const { length } of args) {
    if (command.bundles === undefined) checkSize('value', length, largeLimits.valueBytesMax)
    bytes += length
  }
  // The size of a packed write is checked without its framing, when it is unpacked.
  const { argumentBytesMax } = mayBeLarge && command.bundles === 'elements' ? commandLimits : max
  if (command !== packedWrite) checkSize(isTransaction ? 'transaction' : 'command', bytes, argumentBytesMax)
  if (!isChecked) command.check?.(args, database, level)
  if (command.operations === undefined) return new ResolvedCall(command, args, keyArgs)
  const given = command.operations(args)
  checkCount('commands', given.length, max.operationsMax)
  checkCount('arguments', args.length - 1 - 2 * given.length, max.argumentsMax)
  const operations = parseOperations(given, table, database)
  const call = new ResolvedCall(command, args, keyArgs, operations)
  if (database === 0 && !operations.every(each => maySpanShards(each.command))) checkSlots(call)
  return call
}

/** Throws CROSS_SHARD if the call needs a transaction across shards. */
export function checkSlots(call: ResolvedCall): void {
  const { keys, gather, across, operations } = call.command
  if (operations === undefined && (keys === 'first' || gather !== undefined || across !== undefined)) return
  for (const statement of call.statements) {
    const other = statement.slots.findIndex(slot => slot !== call.slots[0])
    if (other !== -1) checkOneSlot(call.keys[0]!, statement.keys[other]!)
  }
}

/** Each operation must be a valid call on keys. */
function parseOperations(
  operations: readonly ParsedOperation[],
  table: CommandTable,
  database: number,
): ResolvedCall[] {
  return operations.map(({ command: name, args, parsed }) => {
    const call = parsed ?? parseSpanningCall(name, args, table, false, database)
    const { command, keys } = call
    if (keys.length === 0 || command.operations !== undefined || command.mayBeAtomic === false)
      throw invalid(`${name} in an atomic entry`, 'commands on keys, STREAM.APPEND or STREAM.TRIM')
    if (database !== 0 && !usesDatabase(command))
      throw invalid(
        `${name} in an atomic entry of database ${database}`,
        'commands on keys; use database 0 to combine them with streams or geo objects',
      )
    return call
  })
}

/** Throws what `parseCall` throws. */
function checkInScript(command: Command, args: readonly Bytes[], database: number, level: number): void {
  command.redis?.check?.(args)
  // Scripts in entries of feature level 4 must get the same errors whenever they are replayed.
  parseSpanningCall(command.name, args, commands, false, database, false, level)
}

export function checkCount(what: 'arguments' | 'commands', count: number, max: number): void {
  if (count > max) throw tooMany(what, count, max)
}

export function tooMany(what: 'arguments' | 'commands', count: number, max: number): Error {
  return new LimitError('INVALID_ARGUMENT', {
    what: `number of ${what} ${count}`,
    accepted: `at most ${max}`,
  })
}

export function checkSize(what: string, bytes: number, max: number): void {
  if (bytes > max) throw new RoundhouseError('TOO_LARGE', { what, bytes, max })
}

function unknownCommand(name: string, table: CommandTable): RoundhouseError {
  const command = name.slice(0, 64)
  const known = [...table.values()].filter(({ isInternal }) => isInternal !== true).map(({ name }) => name)
  const suggestion = nearest(command.toUpperCase(), known)
  return new RoundhouseError(
    'UNKNOWN_COMMAND',
    suggestion === null ? { command } : { command, meant: suggestion },
  )
}
