/** The commands that the help, the completion and the reference list. */
import type { Command } from './command.ts'
import { commands } from './table.ts'

/**
 * Nodes, the CLI and the protocols use these to implement other features. They travel like any call, so they cannot be
 * `isInternal`, and programs that call them keep working.
 */
const buildingBlocks = new Set([
  'DATABASE.SIZES',
  'KEY.EXPIRING',
  'KEY.EXEC',
  'KEY.MATCH',
  'KEY.LOAD',
  'KEY.MARK',
  'KEY.MARKED',
  'KEY.RAISE',
  'KEY.STEPWISE',
  'KEY.TAIL',
  'GEO.MATCH',
  'FENCE.SET',
  'SHARD.CHECK',
  'GROUP.LOAD',
])
/** Users reach Kafka groups through the Kafka protocol, and images through a restore. */
const buildingBlockPrefixes = ['GROUP.KAFKA.', 'IMAGE.']

export const userCommands: readonly Command[] = [...commands.values()].filter(
  ({ name, dataKind, isInternal }) =>
    isInternal !== true &&
    // Users reach streams by name through the Log and Streams services.
    dataKind !== 'stream' &&
    !buildingBlocks.has(name) &&
    !buildingBlockPrefixes.some(prefix => name.startsWith(prefix)),
)
