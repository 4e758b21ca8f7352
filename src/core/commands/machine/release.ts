import { supportedLevel } from '../../../base/feature-levels.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { type CommandTable, given } from '../command.ts'
import { commands } from '../table.ts'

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
  let level = 1
  for (const { command: name, args = [] } of operations)
    level = Math.max(level, given(table.get(name)?.since, args) ?? 1)
  return level
}
