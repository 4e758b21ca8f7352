/**
 * The rules for shards whose nodes are short of disk space (storage/disk-space.ts).
 *
 * The leader decides before it proposes an entry, so a rejection is definite. Once an entry is in the log, deletions can commit
 * only after it. A full follower therefore drops appends only while the shard can do without it. Both sides go by gossip, so
 * they may disagree for a moment: the reserves hold what the leader accepts meanwhile, and it resends what a follower drops.
 */

import type { Bytes } from '../../../base/lib/bytes.ts'
import { type Part, recordPartPrefix } from '../../../base/transfer/parts.ts'
import { type Command, type CommandTable, isFreeing } from '../../../core/commands/command.ts'
import { headOf } from '../../../core/commands/effects/entry.ts'
import { decodeEntry } from '../../../core/commands/machine/envelope.ts'
import { clock } from '../../../core/commands/server/clock.ts'
import { sweep } from '../../../core/commands/server/sweep.ts'
import { verify } from '../../../core/commands/server/verify.ts'
import type { Entry, Message } from '../../../core/raft/types.ts'
import type { FreeSpace } from '../ports.ts'
import type { Configuration } from '../replica/configuration.ts'

/** A `short` shard accepts only writes that lead to free space, and an `exhausted` one only those that take none first. */
export type ShardSpace = 'enough' | 'short' | 'exhausted'

/** A snapshot is staged and an entry is in the journal, and both are then stored in pages that are not full. */
const spaceFactor = 2.5

export function spaceOf(configuration: Configuration, space: FreeSpace, ownNode: string): ShardSpace {
  if (hasQuorumWithout(configuration, space, node => space.isNearlyFull(node))) return 'enough'
  // The report of this node is the most recent one, and its disk fills at the same rate as the others.
  if (space.isExhausted(ownNode)) return 'exhausted'
  return hasQuorumWithout(configuration, space, node => space.isExhausted(node)) ? 'short' : 'exhausted'
}

/** A quorum that is missing only because of absent voters is no matter of space. */
function hasQuorumWithout(
  { group, members, confState }: Configuration,
  space: FreeSpace,
  lacksSpace: (node: string) => boolean,
): boolean {
  if (!members.some(({ node }) => lacksSpace(node))) return true
  return [confState.voters, confState.votersOutgoing].every(half => {
    const voters = members.filter(({ replica }) => half.includes(replica))
    const withSpace = voters.filter(({ node }) => !lacksSpace(node))
    const present = withSpace.filter(({ node, replica }) => !space.isAbsent(group, replica, node))
    return withSpace.length === voters.length || present.length > half.length / 2
  })
}

export function acceptsWrite(
  space: ShardSpace,
  command: Command | undefined,
  args: readonly Bytes[],
): boolean {
  return space === 'enough' || (isFreeing(command, args) && (space === 'short' || command?.frees !== 'later'))
}

/** Whether a follower with a full disk steps this append. */
export function acceptsAppend(
  { entries, commit }: Message,
  configuration: Configuration,
  { freeSpace, nodeId }: { readonly freeSpace: FreeSpace; readonly nodeId: string },
  table: CommandTable,
): boolean {
  const isNeeded = !hasQuorumWithout(configuration, freeSpace, node => freeSpace.isNearlyFull(node))
  if (isNeeded && !freeSpace.isExhausted(nodeId)) return true
  // A backlog that does not fit would unblock nothing, and leave no space for the deletions of the node's other shards.
  if (isNeeded && spaceFactor * backlogBytesOf(entries, commit) <= freeSpace.freeBytes()) return true
  return !entries.some(entry => storesData(entry, table))
}

/**
 * Estimates the size of the committed entries that a follower lacks from the first ones. Uncommitted entries do not count: they
 * are few, and the leader has decided on their space. Every append is checked again, so a low estimate cannot fill the disk.
 */
function backlogBytesOf(entries: readonly Entry[], commit: number): number {
  const committed = entries.filter(({ index }) => index <= commit)
  if (committed.length === 0) return 0
  const bytes = committed.reduce((sum, { data }) => sum + data.length, 0)
  return (bytes / committed.length) * (commit - committed[0]!.index + 1)
}

/** A snapshot that does not fit would take the space that deletions need. */
export function acceptsSnapshot(
  space: FreeSpace | undefined,
  group: number,
  node: string,
  bytes: number,
): boolean {
  if (space === undefined || !space.isOfUsers(group) || !space.isNearlyFull(node)) return true
  return spaceFactor * bytes < space.freeBytesOf(node)
}

/** The space that downloading and installing a snapshot takes. A replica reuses its records, which are among its `ownBytes`. */
export function spaceForSnapshot(parts: readonly Part[], ownBytes: number): number {
  let [rowBytes, recordBytes] = [0, 0]
  for (const { name, bytes } of parts)
    if (name.startsWith(recordPartPrefix)) recordBytes += bytes
    else rowBytes += bytes
  return spaceFactor * rowBytes + Math.max(0, recordBytes - ownBytes)
}

const ownCommands = [sweep, clock, verify].map(({ name }) => name)

function storesData({ kind, data }: Entry, table: CommandTable): boolean {
  if (data.length === 0 || kind !== 'normal') return false
  const effects = headOf(data)
  if (effects !== null) return !effects.isFreeing
  try {
    return !decodeEntry(data).every(({ operations }) =>
      operations.every(
        ({ command, args }) =>
          ownCommands.includes(command) || acceptsWrite('exhausted', table.get(command), args),
      ),
    )
  } catch {
    return true
  }
}
