import type { Sharding } from '../../../../base/api/slot.ts'
import type { Bytes } from '../../../../base/lib/bytes.ts'
import type { Command, Reply } from '../../../../core/commands/command.ts'
import type { Operation } from '../../../../core/commands/machine/envelope.ts'
import type { CursorSearch, RecallPosition } from '../../../../core/commands/shared/numeric-cursors.ts'
import type { PieceOperation } from '../../../../core/commands/transactions/piece.ts'
import type { RowMeter } from '../../../../core/keyspace/rows/overlay.ts'

/** What one run of an interactive transaction's procedure sees. Whatever a method throws must not be caught. */
export interface Trial {
  /** The transaction's time in ms since 1970. */
  readonly nowMs: number
  /** The feature level at which its commands run. */
  readonly level: number
  readonly sharding: Sharding
  /** False while the paused procedures of this node hold too much memory. */
  readonly mayPause: boolean
  /** The following commands are one call of a stepwise batch (commands/server/stepwise.ts). */
  startStep(): void
  /** Returns the shards of the commands since the last call. */
  takeUsedShards(): ReadonlySet<number>
  /** Runs a command on any keys. The command's own error is a reply (`rejectionIn`). */
  call(name: string, args: readonly Bytes[], cost?: Cost): Reply
  /** Like `call`, but a command that moves many elements between shards lets the node do other work meanwhile. */
  callWithPauses(name: string, args: readonly Bytes[]): Promise<Reply>
  /** Like `call` for KEYS or SCAN. The reply may lack keys that others have created since the transaction started. */
  listKeys(name: string, args: readonly Bytes[], cost: Cost): Reply
  /** Returns the position that `recall` finds, or else the search. The commit does not validate what this reads. */
  findPosition(search: CursorSearch, recall: RecallPosition): Bytes
  /** Lets the node do other work, while the procedure holds this much memory. */
  pause(bytes: number): Promise<void>
}

/**
 * The body of an interactive transaction. It may run several times, also on made-up replies, so it must have no effects other than its
 * calls. Given the same replies, it should make the same calls. A RoundhouseError that it throws is its result.
 */
export type Procedure = (trial: Trial) => Reply | Promise<Reply>

/** The work of a command. `rows` adds to the numbers, and must not throw. */
export interface Cost {
  steps: number
  writtenBytes: number
  readonly rows: RowMeter
}

/** A command that stays in one shard. */
export interface ShardRequest {
  readonly command: Command
  readonly args: readonly Bytes[]
  /** Null if it may access more than the keys in its arguments. */
  readonly keys: readonly string[] | null
  /** Set on a read and on the request for its key's revision just before it. Neither reply may be reused without the other. */
  readonly pair: Operation | null
}

export interface Tried {
  readonly operation: PieceOperation
  readonly reply: Reply
  readonly encoded: Bytes
  /** A key's revision above this one is made up. */
  readonly revisionMax: number
}

/** What the operations of a trial in one shard share. The first one sets the time. */
export interface PieceHeader {
  timeMs: number
  readonly seed: number
  readonly level: number
  readonly writeMebibytes: number
  readonly isIndependent: true
  readonly isTried: true
}
