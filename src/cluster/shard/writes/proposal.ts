import { RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Command, Reply } from '../../../core/commands/command.ts'
import type { Operation } from '../../../core/commands/machine/envelope.ts'
import type { EntryResult } from '../../../core/commands/shared/entry-result.ts'
import type { AnyPieceRequest } from '../../../core/commands/transactions/messages.ts'
import type { SessionUse } from '../../../core/keyspace/sessions.ts'
import type { SpanSink } from '../loop/delays.ts'

/** A write request to a replica. Every request is settled exactly once, and `settle` must not throw. */

export interface Write {
  readonly operations: readonly Operation[]
  readonly session: SessionUse | null
  /** See `Envelope`. Absent: `levelMin`. */
  readonly level?: number
  readonly writeMebibytes?: number | undefined
  readonly isIndependent?: boolean
  readonly database?: number | undefined
  /** No other copy of the request has been sent, and none will be once this one has a response. */
  readonly isOnlyCopy?: boolean
  /** The request of a transaction's step, if the node has already decoded it. */
  readonly request?: AnyPieceRequest | null | undefined
  /** The `session` object of the next write of a forwarded bundle. If the bundle's response is lost, both writes are sent again. */
  readonly successor?: SessionUse | null
  /** Returns true once an earlier write that this one must not overtake was rejected. */
  readonly isWithdrawn?: (() => boolean) | undefined
  /**
   * Set if the writes behind this one depend on its result, so that the leader computes the result by itself if it can. `mustStop` means
   * that this write will be sent again, so the writes behind it must be withdrawn.
   */
  readonly onComputed?: ((resultBytes: number, mustStop: boolean) => void) | undefined
  /** The only operation is a read, whose reply the session stores. It needs `onComputed`. */
  readonly isRead?: boolean
  /** Shared by the writes of one client, which keep their order. Writes without it keep their order among themselves. */
  readonly orderKey?: object | undefined
  /** On the node's monotonic clock. */
  readonly deadline: number
  /** The request is dropped instead of being started once this returns 0, even while its shard suspends deadlines. */
  readonly startLeftMs?: (() => number) | null
  readonly trace?: SpanSink | undefined
  settle(result: Settled): void
}

/** Returns the error of a request that must not start anymore, or null. */
export function latenessOf({ startLeftMs }: Read | Write): RoundhouseError | null {
  if (startLeftMs?.() !== 0) return null
  return new RoundhouseError('NOT_READY', { why: "the script did not start before its caller's deadline" })
}

export function mustWithdraw(write: Write): boolean {
  return write.isWithdrawn?.() === true || write.startLeftMs?.() === 0
}

/** Rejects the write if it is withdrawn or late, and returns whether it was. */
export function withdraw(write: Write): boolean {
  if (!mustWithdraw(write)) return false
  const error =
    latenessOf(write) ?? new RoundhouseError('NOT_READY', { why: 'an earlier write was rejected' })
  write.settle({ ok: false, error, isDefinite: true })
  return true
}

/** Fails writes that will never be applied. */
export function reject(writes: readonly (Write | null)[], error: RoundhouseError): void {
  for (const write of writes) write?.settle({ ok: false, error, isDefinite: true })
}

/** The claim on its keys that a read holds once it has passed the lock gate (node/transactions/lock-gate.ts). */
export interface ReadClaim {
  /** Lets transactions lock the read's keys again. */
  release(): void
  /** Calls `run` once: as soon as the keys are not locked, which may be now, or when the wait has failed. */
  whenUnlocked(run: () => void): void
}

export interface Read {
  readonly command: Command
  readonly args: readonly Bytes[]
  readonly database?: number | undefined
  /** A follower may serve the read. If it cannot, it rejects the read with NOT_LEADER. */
  readonly mayFollow?: boolean
  /** Called when the read is about to run. If it returns true, the read is rejected with NOT_LEADER. */
  readonly mustWaitAtLeader?: (() => boolean) | undefined
  /** The same object for all reads of one pipeline or stream. */
  readonly client?: object | undefined
  readonly claim?: ReadClaim | undefined
  /** Only a long read uses the caller's signal, so a protocol may create the signal on demand. */
  readonly caller?: { readonly signal?: AbortSignal | undefined }
  readonly startLeftMs?: (() => number) | null
  readonly deadline: number
  readonly trace?: SpanSink | undefined
  settle(result: Settled): void
}

export type Settled =
  /** One reply per operation. `index` is the write's entry, or the applied index that the read saw. */
  | {
      readonly ok: true
      readonly replies: readonly Reply[]
      readonly index: number
      readonly isDuplicate?: boolean
    }
  /** `isDefinite` means that the request was not and will not be applied, so it may be retried elsewhere. */
  | { readonly ok: false; readonly error: Error; readonly isDefinite: boolean }

export function settledOf(result: EntryResult & { readonly isDuplicate?: boolean }): Settled {
  if (result.kind === 'rejected') return { ok: false, error: result.error, isDefinite: true }
  if (result.isDuplicate === true)
    return { ok: true, replies: result.replies, index: result.revision, isDuplicate: true }
  return { ok: true, replies: result.replies, index: result.revision }
}

/** The limit on uncommitted proposal bytes across all groups of a node. */
export const nodeUncommittedBytesMax = 256 * 1024 * 1024

/** The unused part of that limit, shared by all groups. */
export interface UncommittedBudget {
  bytesLeft: number
}
