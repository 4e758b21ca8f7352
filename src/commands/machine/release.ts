import { limits } from '../../keyspace/limits.ts'
import { shortNameBytesMax } from '../../keyspace/rows/element-names.ts'
import type { Bytes } from '../../lib/bytes.ts'
import { commands } from '../table.ts'
import type { CommandTable } from './machine.ts'

/**
 * Feature levels of releases. Entries are permanent, and a replica that does not understand one stops there (machine.ts), so
 * none may be written before every member can read it. A command says since which **feature level** it exists; a release
 * supports all levels up to its own; the cluster's level is in the meta register, rises when every member supports more, and
 * never falls (`META.LEVEL`). A leader proposes no command above it.
 *
 * A release that adds a command that is written to the log, or lets one be written in another form, raises
 * `supportedLevel` by one and gives the command that number as its `since`. Level 1 is all that the first release had,
 * 2 added STREAM.BATCH, 3 the rest of Redis's commands on keys, and the slots of partitions in the catalogue of
 * streams.
 */
export const supportedLevel = 3

export interface Release {
  /** It understands all that was ever written at this level and below. */
  readonly level: number
  readonly commands: CommandTable
}

export const thisRelease: Release = { level: supportedLevel, commands }

/** From this level on element names may be long, values over 1 MiB, arguments over 20,001, and entries are judged by `wideLimits`. */
export const wideLevel = 3

/** The level that an entry of these commands needs, where their arguments are given with those. */
export function levelOf(
  operations: readonly { readonly command: string; readonly args?: readonly Bytes[] }[],
  table: CommandTable,
): number {
  let level = 1
  for (const { command: name, args = [] } of operations) {
    const command = table.get(name)
    level = Math.max(level, command?.since ?? 1, command?.sinceOf?.(args) ?? 1)
    if (level >= wideLevel) return level
    const isWide =
      args.length > limits.firstArgumentsMax ||
      args.some(arg => arg.length > limits.valueBytesMax && command?.isPacked !== true) ||
      command?.names?.(args).some(name => name.length > shortNameBytesMax)
    if (isWide) return wideLevel
  }
  return level
}
