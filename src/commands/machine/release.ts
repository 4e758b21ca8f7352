import { largeLimitsLevel, largestLimitsLevel, limits } from '../../keyspace/limits.ts'
import { shortNameBytesMax } from '../../keyspace/rows/element-names.ts'
import type { Bytes } from '../../lib/bytes.ts'
import type { CommandTable } from '../command.ts'
import { commands } from '../table.ts'
import { isLargeWrite } from './large-writes.ts'

/**
 * Feature levels. Log entries are permanent, and a replica stops at an entry that it does not understand (machine.ts), so
 * nothing new may be written before every member can read it. A release supports all levels up to its own. The cluster's
 * level is in the cluster metadata, rises when every member supports a higher one, and never falls (`META.LEVEL`).
 *
 * There are four ways to depend on a level:
 * - A new command sets `since: 5`. Below that level the leader rejects it with LEVEL_TOO_LOW and proposes nothing.
 * - A new option of an existing command sets `sinceOf`, with the same effect.
 * - A change in how an existing command is applied tests `keyspace.level >= 5`. That is the level recorded in the entry,
 *   so all replicas decide alike, also on replay. Entries that a replica proposes by itself (sweeps, clock, verification)
 *   record level 1; reads always run at the newest level. The piece of a transaction carries a level of its own.
 * - Code outside the state machine tests `metadata.level >= 5`. A stale copy reports a lower level, never a higher one.
 *
 * | level | adds |
 * |---|---|
 * | 1 | everything in the first release |
 * | 2 | STREAM.BATCH |
 * | 3 | the remaining Redis commands, larger limits, partition slots in the stream catalog |
 * | 4 | the level recorded in each entry, and whatever depends on level 4 in one of the ways above |
 * | 5 | the level recorded in each piece of a transaction, a limit rejects a whole MULTI or script, sweeps that skip locked keys, GROUP.START, GROUP.KAFKA.*, partitioners, record extensions, STREAM.PRODUCE, stream group counters, COUNT of scans, long keys in scripts, effects entries, long commands, redis.REDIS_VERSION 7.4.0, larger commands, transactions and replies, adopted receipts count toward a session's limit |
 * | 6 | a flag for the level in each entry, stalls extend the timeouts of Kafka groups, the paged stream catalog, Kafka configs, added partitions, GROUP.EXTEND, GROUP.KAFKA.UNCOMMIT, larger groups, eviction of empty groups and idle producers, compressed batches in partitions, STREAM.COMPRESSED, STREAM.COPY.COMPRESSED, VERIFY and TXN.RESOLVE keep the chunks of effects, stalled shards reject steps, flushes in one entry, image entries, changes of the replication factor, pins, recorded sizes and targets, the event log |
 */
export const supportedLevel = 6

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
  let level = operations.length > limits.firstOperationsMax ? 4 : 1
  if (isLargeWrite(isWrapped ? operations.slice(1) : operations)) level = largestLimitsLevel
  for (const { command: name, args = [] } of operations) {
    const command = table.get(name)
    level = Math.max(level, command?.since ?? 1, command?.sinceOf?.(args) ?? 1)
    if (level >= largeLimitsLevel) continue
    const hasLevel3Limits =
      args.length > limits.firstArgumentsMax ||
      args.some(arg => arg.length > limits.valueBytesMax && command?.isPacked !== true) ||
      command?.names?.(args).some(name => name.length > shortNameBytesMax)
    if (hasLevel3Limits) level = largeLimitsLevel
  }
  return level
}
