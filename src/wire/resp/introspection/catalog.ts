/** Everything that COMMAND reports about each command and subcommand. */
import type { Command } from '../../../core/commands/command.ts'
import { type RedisCommandInfo, redisInfo } from '../../../core/commands/redis/facts.ts'
import { commands } from '../../../core/commands/table.ts'
import type { OwnCommand } from '../own-command.ts'
import { type Argument, argumentsOf } from './arguments.ts'
import { type KeySpec, keySpecsOf } from './key-specs.ts'
import { subcommandInfo } from './subcommands.ts'
import { tipsOf } from './tips.ts'
import { ownUsages, ownVersions, redisUsages } from './usages.ts'

export interface CatalogEntry {
  readonly info: RedisCommandInfo
  /** Undefined for a subcommand, and for a command that the protocol implements itself. */
  readonly command: Command | undefined
  readonly tips: readonly string[]
  readonly keySpecs: readonly KeySpec[]
  readonly arguments: readonly Argument[]
  readonly subcommands: readonly CatalogEntry[]
}

/** By name in lowercase. A subcommand has a name such as `config|get`. */
export type Catalog = ReadonlyMap<string, CatalogEntry>

export function catalogOf(own: Iterable<OwnCommand>): Catalog {
  const entries: CatalogEntry[] = []
  for (const command of commands.values()) {
    const info = redisInfo(command)
    if (info === undefined) continue
    entries.push(entryOf(info, command, redisUsages[info.name] ?? command.usage, command.redis!.subcommands))
  }
  for (const { info, subcommands } of own) {
    const since = ownVersions.get(info.name) ?? ''
    entries.push(entryOf({ ...info, since }, undefined, ownUsages[info.name] ?? '', subcommands))
  }
  return new Map(entries.flatMap(entry => [entry, ...entry.subcommands]).map(each => [each.info.name, each]))
}

function entryOf(
  info: RedisCommandInfo,
  command: Command | undefined,
  usage: string,
  subcommands?: readonly string[],
): CatalogEntry {
  const names = subcommands === undefined ? [] : [...new Set([...subcommands, 'HELP'])]
  return {
    info,
    command,
    tips: tipsOf(info.name, command),
    keySpecs: subcommands === undefined ? keySpecsOf(info, command) : [],
    arguments: subcommands === undefined ? argumentsOf(usage) : [],
    subcommands: names.map(name => entryOf(subcommandInfo(info, name), undefined, '')),
  }
}
