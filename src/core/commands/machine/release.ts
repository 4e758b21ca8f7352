import { featureLevels, supportedLevel } from '../../../base/feature-levels.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { limits } from '../../keyspace/limits.ts'
import { shortNameBytesMax } from '../../keyspace/rows/element-names.ts'
import type { CommandTable } from '../command.ts'
import { commands } from '../table.ts'
import { isLargeWrite } from './large-writes.ts'

export interface Release {
  /** The release understands everything written at this level or below. */
  readonly level: number
  readonly commands: CommandTable
}

export const thisRelease: Release = { level: supportedLevel, commands }

/** Returns the feature level that an entry with these operations requires. */
export function levelOf(
  operations: readonly { readonly command: string; readonly args?: readonly Bytes[] }[],
  table: CommandTable,
): number {
  // The call that wraps a transaction may be listed in front of its commands.
  const isWrapped = operations.length > 1 && table.get(operations[0]!.command)?.operations !== undefined
  let level = operations.length > limits.firstOperationsMax ? featureLevels.transactions : 1
  if (isLargeWrite(isWrapped ? operations.slice(1) : operations)) level = featureLevels.largestLimits
  for (const { command: name, args = [] } of operations) {
    const command = table.get(name)
    level = Math.max(level, command?.since ?? 1, command?.sinceOf?.(args) ?? 1)
    if (level >= featureLevels.largeLimits) continue
    const hasLevel3Limits =
      args.length > limits.firstArgumentsMax ||
      args.some(arg => arg.length > limits.valueBytesMax && command?.bundlesValues !== true) ||
      command?.names?.(args).some(name => name.length > shortNameBytesMax)
    if (hasLevel3Limits) level = featureLevels.largeLimits
  }
  return level
}
