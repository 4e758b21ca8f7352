import { toLatin1 } from '../../../base/lib/bytes.ts'
import type { CommandTable } from '../../../core/commands/command.ts'
import { addsData } from '../../../core/commands/eviction/rules.ts'
import type { Operation } from '../../../core/commands/machine/envelope.ts'
import { commit, prepare } from '../../../core/commands/transactions/commands.ts'
import { decodeCommit, decodePrepare } from '../../../core/commands/transactions/messages.ts'
import { putKey } from '../../../core/commands/transactions/transfer.ts'

/** The size limits of the databases, as the writes of one replica see them. node/eviction implements it. */
export interface SizeLimits {
  /** Whether the database is above its limit, and nothing may be evicted. */
  isFull(database: number): boolean
  /** Whether a write that adds data must wait: for an entry in flight to be applied, or for `Writes.resume`. */
  mustWait(database: number, inFlightBytes: number): boolean
}

/**
 * Scripts and packed writes are checked when they run (commands/effects/runner.ts). FINISH must never be rejected.
 * `skipsChecked` leaves out the pieces for which the coordinator has decided OOM (node/eviction/size-check.ts).
 */
export function growsDatabase(
  operations: readonly Operation[],
  table: CommandTable,
  skipsChecked = false,
): boolean {
  return operations.some(({ command: name, args }) => {
    // Its second argument is the event, and RENAME adds nothing.
    if (name === putKey.name) return args.length > 2 && toLatin1(args[1]!) !== 'rename_to'
    if (name !== prepare.name && name !== commit.name) return table.has(name) && addsData(table.get(name)!)
    const { isDry, piece } = name === prepare.name ? decodePrepare(args) : decodeCommit(args)
    if (skipsChecked && piece.isTried === true) return false
    return !isDry && growsDatabase(piece.operations, table)
  })
}
