import { isError, RoundhouseError } from '../../errors.ts'
import type { MovementRing } from '../../keyspace/geo/movements.ts'
import { Keyspace } from '../../keyspace/keyspace.ts'
import { largeLimitsLevel, limits } from '../../keyspace/limits.ts'
import { databaseOfRow, markDatabaseUsed, namespaceOfRow } from '../../keyspace/rows/database-rows.ts'
import { Overlay } from '../../keyspace/rows/overlay.ts'
import type { RowStore } from '../../keyspace/rows/row-store.ts'
import {
  prefixes,
  readCount,
  readNumber,
  systemRows,
  writeCount,
  writeNumber,
} from '../../keyspace/rows/rows.ts'
import type { SessionUsage } from '../../keyspace/sessions.ts'
import type { Locks } from '../../keyspace/transactions/locks.ts'
import type { ChangeRing } from '../../keyspace/watch/changes.ts'
import { assert, BrokenInvariant } from '../../lib/assert.ts'
import type { Bytes } from '../../lib/bytes.ts'
import type { Command, CommandTable, Reply } from '../command.ts'
import { nestedBytes } from '../redis/nested.ts'
import { clock } from '../server/clock.ts'
import { rejectedReply } from '../server/exec.ts'
import { isLimitError, limitsRejectAllLevel } from '../server/limit-errors.ts'
import { skipLockedLevel, sweep } from '../server/sweep.ts'
import { verify } from '../server/verify.ts'
import { decodeResult, type EntryResult, encodeResult } from '../shared/entry-result.ts'
import { integerBytes } from '../shared/integer.ts'
import { Participant } from '../transactions/participant.ts'
import { isContention, isRejection } from '../transactions/piece.ts'
import { decodeEntry, type Envelope, type Operation } from './envelope.ts'
import { InnerCalls, Withdrawal } from './inner-calls.ts'
import { KeyEvents } from './key-events.ts'

/**
 * `isDuplicate` means that the session had already applied this sequence: nothing changed, and the result is the
 * original.
 */
export type Applied = EntryResult & { readonly isDuplicate: boolean; readonly isWithdrawn?: true }

export type ReadResult =
  | { readonly kind: 'reply'; readonly reply: Reply; readonly revision: number }
  | { readonly kind: 'rejected'; readonly error: RoundhouseError; readonly revision: number }
  /** The result depends on an expiry between the log clock and the wall clock. Commit a clock entry and read again. */
  | { readonly kind: 'clock-wanted' }

export interface ReadOptions {
  readonly wallNowMs: number | null
  readonly nowMs?: number
  readonly database?: number | undefined
}

/** Namespaces of the rows that determine when a sweep has work. */
const expiryCodes = [prefixes.due, prefixes.garbage, prefixes.receipt, prefixes.fence, prefixes.prepared].map(
  prefix => prefix.charCodeAt(0),
)

const noOperation = [null] as const

/** Commands that replicas propose themselves. Every state machine supports them. */
const internalCommands: CommandTable = new Map([sweep, clock, verify].map(command => [command.name, command]))

/**
 * The replicated state machine of one shard (Raft §2). It is deterministic: its only clock is the entries' timestamps,
 * it has no outside randomness, and its only state is its rows.
 *
 * Invariants: an envelope is applied atomically and has a revision of its own, and the log clock never decreases. An
 * envelope that this release does not understand throws and changes nothing. The replica must then stop, because skipping
 * it would make the replica diverge. It must not checkpoint either, because its rows may hold the first part of a batch.
 */
export class StateMachine {
  private readonly base: RowStore
  private readonly rows: Overlay
  /** Records key changes for watches, if not null. */
  private readonly changes: ChangeRing | null
  private readonly events = new KeyEvents()
  private readonly inner: InnerCalls
  /** Records geo object changes for watches, if not null. */
  private readonly movements: MovementRing | null
  private readonly keyspace: Keyspace
  private readonly table: CommandTable
  private readonly participant: Participant
  /** Raft index of the last entry applied. */
  private lastIndex = 0
  /** How far revisions are ahead of Raft indexes, because of batches and restores (keyspace/keys.ts). */
  private raised = 0
  private markedIndex = 0
  private clockMs = 0
  private isInBatch = false
  /**
   * A database that is known to be marked as used in the rows, or 0. It stays valid when a snapshot replaces them, because
   * a snapshot is a later state and no mark is ever removed.
   */
  private usedDatabase = 0
  /** Cache for `nextExpiry`. Undefined after a write to one of `expiryCodes`. */
  private knownExpiry: number | null | undefined
  /** An upper bound on the sweeping that the writes applied so far can cause, in rows (shard/sweep-debt.ts). */
  rowsWritten = 0
  private readonly beforeCommit = (row: string, value: Bytes | null) => this.noteWrite(row, value)

  constructor(
    rows: RowStore,
    table: CommandTable,
    changes: ChangeRing | null = null,
    movements: MovementRing | null = null,
  ) {
    this.base = rows
    this.rows = new Overlay(rows)
    this.inner = new InnerCalls(this.rows, this.events)
    this.changes = changes
    this.movements = movements
    this.keyspace = new Keyspace(this.rows)
    this.table = table
    this.participant = new Participant(this.keyspace, this.rows, table, this.events)
    if (changes !== null)
      this.keyspace.keys.onKey = (row, kind, events) => this.events.note(row, kind, events)
    this.reload()
  }

  /** Discards cached state after a snapshot has replaced the rows. */
  reload(): void {
    this.rows.forgetGaps()
    this.keyspace.sessions.store.clear()
    const bytes = this.rows.get(systemRows.clock)
    this.clockMs = bytes === undefined ? 0 : readNumber(bytes, 0)
    this.lastIndex = bytes === undefined ? 0 : readNumber(bytes, 8)
    this.raised = readCount(this.rows, systemRows.raised)
    this.knownExpiry = undefined
    this.keyspace.geoObjects.reload()
    this.participant.reload(this.revision)
    this.changes?.reset(this.revision)
    this.movements?.reset(this.revision)
  }

  /** The revision of the last applied write. It increases with each write and is never below the Raft index. */
  get revision(): number {
    return this.lastIndex + this.raised
  }

  get locks(): Locks {
    return this.participant.locks
  }

  /** Raft index of the last VERIFY entry applied by this instance, or 0. */
  get marked(): number {
    return this.markedIndex
  }

  /** The highest timestamp applied, in ms since 1970, or 0. New entries are stamped with at least this. */
  get logClockMs(): number {
    return this.clockMs
  }

  /**
   * Applies one entry, whose index must be above all earlier ones, and returns the result of its last write. Empty bytes
   * are Raft's no-op. Throws UNSUPPORTED_ENTRY or CORRUPT.
   */
  apply(index: number, bytes: Bytes, term = 0): Applied {
    const results = this.applyInBatch(index, bytes, term)
    this.flush()
    return results.at(-1)!
  }

  /**
   * Like `apply`, but returns the result of each write, and defers the clock row to `endBatch` and the rows of sessions to
   * `flush`. The rows must not be checkpointed until then.
   */
  applyInBatch(index: number, bytes: Bytes, term: number): readonly Applied[] {
    // Not `assert`: this is a hot path, and the message closure would be allocated on every call.
    if (index <= this.lastIndex) throw new BrokenInvariant(`entry ${index} applied after ${this.lastIndex}`)
    const envelopes = bytes.length === 0 ? noOperation : decodeEntry(bytes)
    const results = new Array<Applied>(envelopes.length)
    for (let i = 0; i < envelopes.length; i++)
      results[i] = this.applyWrite(index, index + this.raised + i, term, envelopes[i]!)
    if (envelopes.length > 1) {
      // The next entry must start above the revisions of this one, also after a restart and in a snapshot.
      this.raised += envelopes.length - 1
      writeCount(this.base, systemRows.raised, this.raised)
    }
    this.lastIndex = index
    this.isInBatch = true
    return results
  }

  private applyWrite(index: number, revision: number, term: number, envelope: Envelope | null): Applied {
    const nowMs = Math.max(this.clockMs, envelope?.timestampMs ?? 0)
    this.keyspace.startEntry(revision, nowMs, term, envelope?.level)
    this.events.start()
    const isSweep = envelope?.operations[0]?.command === sweep.name
    this.participant.start(isSweep ? 'sweep' : 'entry')
    const applied: Applied =
      envelope === null
        ? { kind: 'replies', replies: [], revision, isDuplicate: false }
        : this.applyEnvelope(index, revision, envelope, nowMs)
    this.changes?.startOperation(revision, nowMs, isSweep, this.events)
    this.movements?.startOperation(revision, nowMs, isSweep)
    const { rowsWritten } = this
    this.rows.commit(this.beforeCommit)
    // Otherwise sweeps would cause further sweeps.
    if (isSweep) this.rowsWritten = rowsWritten
    this.clockMs = nowMs
    return applied
  }

  endBatch(): void {
    if (!this.isInBatch) return
    this.isInBatch = false
    // No command reads or writes this row, so it can bypass the overlay.
    const row = new Uint8Array(16)
    writeNumber(row, 0, this.clockMs)
    writeNumber(row, 8, this.lastIndex)
    this.base.put(systemRows.clock, row)
  }

  /** Writes all state that is only in memory to the rows. */
  flush(): void {
    this.endBatch()
    this.keyspace.sessions.store.flush()
  }

  /** The memory that `flush` moves to the rows. */
  get unwrittenBytes(): number {
    return this.keyspace.sessions.store.unwrittenBytes
  }

  private applyEnvelope(index: number, revision: number, envelope: Envelope, nowMs: number): Applied {
    const { operations, session, isIndependent = false, level = 1, database = 0 } = envelope
    const keyspace = this.keyspace.inDatabase(database)
    const commands = new Array<Command>(operations.length)
    for (let i = 0; i < commands.length; i++) commands[i] = this.commandOf(operations[i]!.command)
    if (commands.includes(verify)) this.markedIndex = index
    if (session === null) return this.run(keyspace, revision, commands, operations, isIndependent)
    const check = this.keyspace.sessions.check(session, nowMs, level)
    switch (check.kind) {
      case 'rejected':
        return { kind: 'rejected', error: check.error, operation: 0, revision, isDuplicate: false }
      case 'repeated':
        return { ...decodeResult(check.result), isDuplicate: true }
      case 'new': {
        const applied = this.run(keyspace, revision, commands, operations, isIndependent)
        // The write will be proposed again under the same sequence.
        if (applied.kind === 'rejected' && isContention(applied.error)) return applied
        if (applied.isWithdrawn === true) return applied
        // A reply with removed data is its only copy, so store it in full. It is no larger than it was in the keyspace.
        const isTaken =
          level >= largeLimitsLevel &&
          commands.some(({ takes, takesOf }, i) => takes === true || takesOf?.(operations[i]!.args) === true)
        const response = encodeResult(
          applied,
          isTaken ? Number.POSITIVE_INFINITY : limits.sessionReplyBytesMax,
        )
        this.keyspace.sessions.keep(session, nowMs, level, response)
        return applied
      }
    }
  }

  private commandOf(name: string): Command {
    const command = this.table.get(name) ?? internalCommands.get(name)
    if (command === undefined) throw new RoundhouseError('UNSUPPORTED_ENTRY', { what: `command ${name}` })
    return command
  }

  /**
   * Runs the operations atomically: a rejection discards all their writes. Independent operations fail individually.
   */
  private run(
    keyspace: Keyspace,
    revision: number,
    commands: readonly Command[],
    operations: readonly Operation[],
    isIndependent: boolean,
  ): Applied {
    const replies = new Array<Reply>(commands.length)
    let done = 0
    try {
      let bytes = 0
      for (let i = 0; i < commands.length; i++) {
        const command = commands[i]!
        if (command.mayBeAtomic === false && (commands.length > 1 || command.access === 'read'))
          throw new RoundhouseError('INVALID_ARGUMENT', {
            what: `${command.name} in an entry`,
            accepted: 'it alone, as a call',
          })
        const reply = isIndependent
          ? this.runAlone(keyspace, command, operations[i]!.args)
          : command.run(keyspace, operations[i]!.args, this.inner)
        this.participant.checkUnlocked()
        this.events.applied(command, operations[i]!.args)
        // In a multi-operation entry, an unmet condition aborts the other operations.
        const isUnmet = reply.kind === 'success' && !reply.success && reply.integer === undefined
        if (commands.length > 1 && isUnmet && !isIndependent)
          throw new RoundhouseError('CONDITION_NOT_MET', { operation: i + 1, command: command.name })
        replies[done++] = reply
        // Each command limits its own reply. This limits their total.
        if (commands.length === 1) continue
        bytes += bytesOf(reply)
        if (bytes > limits.replyBytesMax)
          throw new RoundhouseError('REPLY_TOO_LARGE', {
            max: limits.replyBytesMax,
            hint: 'read outside of it',
          })
      }
    } catch (error) {
      this.rows.discard()
      if (error instanceof Withdrawal)
        return { kind: 'replies', replies: [error.reply], revision, isDuplicate: false, isWithdrawn: true }
      if (!(isRejection(error) || isContention(error)) || isOfLaterRelease(error)) throw error
      return {
        kind: 'rejected',
        error: this.participant.met ?? error,
        operation: done,
        revision,
        isDuplicate: false,
      }
    } finally {
      this.inner.budget = null
    }
    return { kind: 'replies', replies, revision, isDuplicate: false }
  }

  /**
   * Runs an independent operation. If it is rejected, only its own writes are rolled back and the error becomes its
   * reply. The rejection of a guard or by a limit is rethrown.
   */
  private runAlone(keyspace: Keyspace, command: Command, args: readonly Bytes[]): Reply {
    const savepoint = this.rows.savepoint()
    const { position } = this.events
    try {
      return command.run(keyspace, args, this.inner)
    } catch (error) {
      if (!(isRejection(error) || isContention(error)) || command.isGuard === true) throw error
      if (keyspace.level >= limitsRejectAllLevel && isLimitError(error)) throw error
      this.rows.rollBack(savepoint)
      this.events.discard(position)
      return rejectedReply(error)
    }
  }

  private noteWrite(row: string, value: Bytes | null): void {
    const namespace = namespaceOfRow(row)
    const database = databaseOfRow(row)
    // No command writes this row, so it can bypass the overlay.
    if (database !== 0 && database !== this.usedDatabase) {
      markDatabaseUsed(this.base, database)
      this.usedDatabase = database
    }
    // A large row counts as several, because a sweep also stops at `sweepBytesMax`.
    if (value !== null) this.rowsWritten += 1 + (value.length >> 12)
    if (expiryCodes.includes(namespace)) this.knownExpiry = undefined
    if (row === systemRows.raised) this.raised = readNumber(value!, 0)
    this.participant.noteWrite(row, value)
    this.changes?.note(row, value, this.base)
    this.movements?.note(row, value, this.base)
  }

  /**
   * Runs a read against the current state. `wallNowMs` is the leader's wall clock for a linearizable read (after
   * ReadIndex is confirmed and applied), or null for a stale one. Data that has expired by `nowMs` is hidden even if
   * the log clock is behind. Only a stale read has a `nowMs`, and it ignores locks.
   */
  read(
    command: Command,
    args: readonly Bytes[],
    { wallNowMs, nowMs, database = 0 }: ReadOptions,
  ): ReadResult {
    assert(command.access === 'read', () => `${command.name} run as a read`)
    this.keyspace.startRead(this.revision, Math.max(this.clockMs, nowMs ?? 0), wallNowMs)
    this.participant.start(wallNowMs === null || nowMs !== undefined ? 'stale read' : 'read')
    const keyspace = this.keyspace.inDatabase(database)
    const result = this.runRead(keyspace, command, args)
    return keyspace.clockWanted ? { kind: 'clock-wanted' } : result
  }

  private runRead(keyspace: Keyspace, command: Command, args: readonly Bytes[]): ReadResult {
    try {
      const reply = command.run(keyspace, args, this.inner)
      this.participant.checkUnlocked()
      return { kind: 'reply', reply, revision: this.revision }
    } catch (error) {
      if (error instanceof Withdrawal) return { kind: 'reply', reply: error.reply, revision: this.revision }
      if (!isError(error)) throw error
      return { kind: 'rejected', error: this.participant.met ?? error, revision: this.revision }
    } finally {
      this.inner.budget = null
    }
  }

  sessionUsage(level: number): SessionUsage {
    return this.keyspace.sessions.usage(level)
  }

  /** Returns the log time at which a sweep next has work (0 for now), or null if nothing will expire. */
  nextExpiry(): number | null {
    if (this.knownExpiry === undefined) this.knownExpiry = this.keyspace.nextDueMs()
    return this.knownExpiry
  }
}

/** A transaction's piece has an unknown command. Other replicas apply it, so this one must stop instead of rejecting it. */
function isOfLaterRelease(error: unknown): boolean {
  return isError(error, 'UNSUPPORTED_ENTRY') && error.facts.what.startsWith('command ')
}

/** Approximate size of a reply. */
function bytesOf(reply: Reply): number {
  if (reply.kind === 'value') return reply.value.length
  if (reply.kind === 'nested') return nestedBytes(reply.value)
  if (reply.kind !== 'list') return 0
  return reply.items.reduce((sum, { key, value }) => sum + 8 + (key?.length ?? 0) + (value?.length ?? 0), 0)
}

/** The entry to propose when `nextExpiry()` has passed. */
export function sweepEnvelope(timestampMs: number, rows: number = limits.sweepRowsMax, level = 1): Envelope {
  const args = (level >= skipLockedLevel ? [rows, 1] : [rows]).map(each => integerBytes(each))
  return { timestampMs, session: null, operations: [{ command: sweep.name, args }] }
}

/** The entry to propose when a read returns `clock-wanted`. */
export function clockEnvelope(timestampMs: number): Envelope {
  return { timestampMs, session: null, operations: [{ command: clock.name, args: [] }] }
}

/** The entry that makes replicas compute a digest of their rows for comparison. */
export function verifyEnvelope(timestampMs: number): Envelope {
  return { timestampMs, session: null, operations: [{ command: verify.name, args: [] }] }
}
