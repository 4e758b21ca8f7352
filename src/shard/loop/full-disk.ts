import type { CommandTable } from '../../commands/command.ts'
import { isFreeing } from '../../commands/command.ts'
import { headOf } from '../../commands/effects/entry.ts'
import { decodeEntry } from '../../commands/machine/envelope.ts'
import type { Entry, Message } from '../../raft/types.ts'

/**
 * Whether a message for a user group would store more data. A node with a full disk drops such messages without
 * acknowledging them, and the leader resends them until there is space. Heartbeats and votes pass, so the replica still
 * follows, votes and confirms reads. Entries that only free space pass too and use the reserve, because they are the
 * only way out if a majority is full.
 */
export function storesData({ kind, entries }: Message, table: CommandTable): boolean {
  return kind === 'MsgSnap' || (kind === 'MsgApp' && entries.some(entry => !freesSpace(entry, table)))
}

function freesSpace({ kind, data }: Entry, table: CommandTable): boolean {
  // A new leader's empty entry passes, because reads wait until it is committed.
  if (data.length === 0) return true
  if (kind !== 'normal') return false
  const effects = headOf(data)
  if (effects !== null) return effects.isFreeing
  try {
    return decodeEntry(data).every(({ operations }) =>
      operations.every(({ command, args }) => isFreeing(table.get(command), args)),
    )
  } catch {
    return false
  }
}
