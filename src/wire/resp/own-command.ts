/** Commands that the protocol layer implements itself instead of sending them to a shard. */

import type { Bytes } from '../../base/lib/bytes.ts'
import type { RedisGroup } from '../../core/commands/command.ts'
import type { RedisCommandInfo } from '../../core/commands/redis/facts.ts'
import type { RedisValue } from '../../core/commands/redis/value.ts'
import { parseSafeInteger } from '../../core/commands/shared/integer.ts'
import type { RespClient } from './client.ts'
import type { Handler, LocalCommand, RespReply } from './ports.ts'
import { RespError } from './values.ts'

export type Run<Result = RespReply> = Handler<RespClient, Result>

export type OwnCommand = LocalCommand<RespClient>

/**
 * `line` lists the fields of COMMAND INFO: name, arity, first key, last key, key step and flags. For example: `blpop -3
 * 1 -2 1 write blocking`.
 */
export function describe(line: string, group: RedisGroup, summary: string): RedisCommandInfo {
  const [name, arity, firstKey, lastKey, keyStep, ...flags] = line.split(' ')
  return {
    name: name!,
    arity: Number(arity),
    flags,
    group,
    summary,
    since: '',
    firstKey: Number(firstKey),
    lastKey: Number(lastKey),
    keyStep: Number(keyStep),
  }
}

/** Defines a command that behaves the same inside MULTI. */
export function plain(info: RedisCommandInfo, run: Run<RedisValue>): OwnCommand {
  return { info, run, runQueued: run }
}

/** Like `plain`, for a command with subcommands, which are separated by spaces. It adds HELP. */
export function container(info: RedisCommandInfo, names: string, run: Run<RedisValue>): OwnCommand {
  const subcommands = names.split(' ')
  const help = helpOf(info.name.toUpperCase(), subcommands)
  const runOrHelp: Run<RedisValue> = (client, args) =>
    args[0]?.toString('latin1').toUpperCase() === 'HELP' ? help : run(client, args)
  return { ...plain(info, runOrHelp), subcommands }
}

/** The reply of the subcommand HELP. */
export function helpOf(command: string, forms: readonly string[]): RedisValue {
  const lines = [`${command} <subcommand> [<arg> ...]. Subcommands are:`, ...forms, 'HELP']
  return { kind: 'array', items: lines.map(text => ({ kind: 'status', text })) }
}

/** Throws Redis's error for a wrong number of arguments. `name` has the form `client|setname`. */
export function wrongArity(name: string): never {
  throw new RespError(`ERR wrong number of arguments for '${name}' command`)
}

/** Returns the keys of a call. With movable keys, the second argument is their count. */
export function ownKeysOf(info: RedisCommandInfo, args: readonly Bytes[]): readonly Bytes[] {
  if (info.flags.includes('movablekeys'))
    return args.slice(2, 2 + Math.max(0, parseSafeInteger(args[1]!) ?? 0))
  const { firstKey, lastKey, keyStep } = info
  if (firstKey === 0) return []
  const end = lastKey < 0 ? args.length + lastKey + 1 : lastKey
  return args.slice(firstKey - 1, end).filter((_, i) => i % keyStep === 0)
}

/** Throws Redis's error for a wrong number of arguments. */
export function checkArity({ name, arity }: RedisCommandInfo, args: readonly Bytes[]): void {
  const given = args.length + 1
  if (arity >= 0 ? given !== arity : given < -arity) wrongArity(name)
}

/** Throws Redis's error for an unknown subcommand. */
export function unknownSubcommand(command: string, name: Bytes | undefined): never {
  const shown = name === undefined ? '' : Buffer.from(name).toString('latin1')
  throw new RespError(`ERR unknown subcommand '${shown}'. Try ${command} HELP.`)
}
