import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Command } from '../command.ts'
import { rejectOptions } from '../shared/errors.ts'

/**
 * Throws SYNTAX for a subcommand that we lack. Call it before reporting a wrong number of arguments, because the command's
 * arity says nothing about such a subcommand.
 */
export function checkSubcommand(command: Command, args: readonly Bytes[]): void {
  if (lacksSubcommand(command, args))
    rejectOptions(`unknown subcommand '${toLatin1(args[0]!.subarray(0, 128))}'. Try ${command.name} HELP.`)
}

export function lacksSubcommand({ redis }: Command, args: readonly Bytes[]): boolean {
  if (redis?.subcommands === undefined || args.length === 0) return false
  const name = toLatin1(args[0]!.subarray(0, 128)).toUpperCase()
  return name !== 'HELP' && !redis.subcommands.includes(name)
}
