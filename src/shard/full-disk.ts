import { decodeEnvelope } from '../commands/machine/envelope.ts'
import type { CommandTable } from '../commands/machine/machine.ts'
import type { Entry, Message } from '../raft/types.ts'

/**
 * Whether a message of a user's group would store more data. On a full disk such messages are dropped and so never
 * acknowledged: the leader repeats them until there is room. Heartbeats and votes pass, so the replica still follows, votes and
 * confirms reads. Entries that only free space pass too, into the reserve: where a majority is full, nothing else helps.
 */
export function storesData({ kind, entries }: Message, table: CommandTable): boolean {
  return kind === 'MsgSnap' || (kind === 'MsgApp' && entries.some(entry => !freesSpace(entry, table)))
}

function freesSpace({ kind, data }: Entry, table: CommandTable): boolean {
  // A new leader's empty entry passes: nobody could read before it is committed.
  if (data.length === 0) return true
  if (kind !== 'normal') return false
  try {
    return decodeEnvelope(data).operations.every(({ command }) => table.get(command)?.frees === true)
  } catch {
    return false
  }
}
