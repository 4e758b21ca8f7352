import { RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Command, CommandTable } from '../command.ts'
import { rejectSyntax } from '../shared/errors.ts'
import { commands } from '../table.ts'
import { hasSurplusOption } from './error.ts'
import { checkSubcommand } from './subcommands.ts'

/**
 * Finds a Redis command or one of our geo commands by name, ignoring case. It rejects the forms that only our other
 * protocols accept, such as HDEL without a field. `parseCall` validates the rest when the node executes the call.
 * Throws UNKNOWN_COMMAND, WRONG_ARITY, and whatever the command's Redis check throws.
 */
export function redisCommand(name: string, args: readonly Bytes[], table: CommandTable = commands): Command {
  const command = table.get(name) ?? table.get(name.toUpperCase())
  if (command === undefined || !isServed(command))
    throw new RoundhouseError('UNKNOWN_COMMAND', { command: name.slice(0, 128) })
  checkSubcommand(command, args)
  const { min, max } = command.redis?.arity ?? command.arity
  if (hasSurplusOption(command, args)) rejectSyntax(`expected ${command.usage}`)
  if (args.length < min || args.length > max)
    throw new RoundhouseError('WRONG_ARITY', {
      command: command.name,
      usage: `${command.name} ${command.usage}`.trim(),
    })
  command.redis?.check?.(args)
  return command
}

/** Whether the Redis protocol offers the command. */
export function isServed({ redis, name, isInternal }: Command): boolean {
  return isInternal !== true && (redis !== undefined || name.startsWith('GEO.'))
}
