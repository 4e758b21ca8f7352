import { RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Command, CommandTable } from '../command.ts'
import { rejectSyntax } from '../shared/errors.ts'
import { commands } from '../table.ts'
import { hasSurplusOption } from './error.ts'
import { checkSubcommand } from './subcommands.ts'

/**
 * Finds a Redis command, KEY.LIST or one of our geo commands by name, ignoring case, and makes Redis's checks. `parseCall`
 * validates the rest when the node executes the call.
 * Throws UNKNOWN_COMMAND, WRONG_ARITY, and whatever the command's Redis check throws.
 */
export function redisCommand(name: string, args: readonly Bytes[], table: CommandTable = commands): Command {
  const command = table.get(name) ?? table.get(name.toUpperCase())
  if (command === undefined || !isServed(command))
    throw new RoundhouseError('UNKNOWN_COMMAND', { command: name.slice(0, 128) })
  checkSubcommand(command, args)
  if (hasSurplusOption(command, args)) rejectSyntax(`expected ${command.usage}`)
  checkForm(command, args)
  return command
}

/**
 * Rejects the forms that `parseCall` accepts only for GOKV's clients and for other nodes, also inside a transaction. They
 * turn a caller's error into data loss: HDEL with an empty list of fields deletes the hash. Throws WRONG_ARITY, SYNTAX, and
 * whatever the command's Redis check throws.
 */
export function requireRedisForm(name: string, args: readonly Bytes[]): void {
  const command = commands.get(name) ?? commands.get(name.toUpperCase())
  if (command?.operations === undefined) checkOwnForm(command, args)
  else for (const each of command.operations(args)) checkOwnForm(commands.get(each.command), each.args)
}

function checkOwnForm(command: Command | undefined, args: readonly Bytes[]): void {
  if (command?.redis?.arity === undefined && command?.redis?.check === undefined) return
  checkSubcommand(command, args)
  checkForm(command, args)
}

function checkForm(command: Command, args: readonly Bytes[]): void {
  const { min, max } = command.redis?.arity ?? command.arity
  if (args.length < min || args.length > max)
    throw new RoundhouseError('WRONG_ARITY', {
      command: command.name,
      usage: `${command.name} ${command.usage}`.trim(),
    })
  command.redis?.check?.(args)
}

/** Whether the Redis protocol offers the command. */
export function isServed({ name, redis, dataKind, isInternal }: Command): boolean {
  return isInternal !== true && (redis !== undefined || dataKind === 'geo' || name === 'KEY.LIST')
}
