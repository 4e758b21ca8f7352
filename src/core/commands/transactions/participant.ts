import { invalid, RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { ByteReader } from '../../../base/lib/byte-reader.ts'
import { ByteWriter } from '../../../base/lib/byte-writer.ts'
import { type Bytes, emptyBytes, equalBytes } from '../../../base/lib/bytes.ts'
import { ChurnMap } from '../../../base/lib/churn-map.ts'
import { type Pausable, runToEnd } from '../../../base/lib/pausable.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { readLimits } from '../../keyspace/limits.ts'
import type { Overlay } from '../../keyspace/rows/overlay.ts'
import { prefixes, systemRows, writeCount } from '../../keyspace/rows/rows.ts'
import { ExpiryWindow } from '../../keyspace/transactions/expiry-window.ts'
import { transactionLimits } from '../../keyspace/transactions/limits.ts'
import { Locks } from '../../keyspace/transactions/locks.ts'
import {
  aborted,
  deadlineOf,
  decodePrepared,
  encodeOutcome,
  encodePrepared,
  type KeyLocks,
  noShards,
  type Outcome,
  outcomeIn,
  type PreparedPiece,
  pieceSteps,
  transactionArena,
  withdrawals,
  withoutLocks,
  writeShards,
} from '../../keyspace/transactions/rows.ts'
import {
  expiresWithin,
  type HeaderRows,
  Removals,
  withLastHeader,
} from '../../keyspace/transactions/versions.ts'
import type { CommandTable, Reply } from '../command.ts'
import type { KeyEvents } from '../machine/key-events.ts'
import { rejectedReply } from '../server/exec.ts'
import { done } from '../shared/replies.ts'
import {
  type AnyPieceRequest,
  type Commit,
  committedReply,
  drawnReply,
  type Finish,
  type Prepare,
  type Read,
  responseOf,
  standings,
} from './messages.ts'
import {
  addLock,
  addLocksOf,
  encodeReplies,
  hasDrawn,
  isBlind,
  isRejection,
  isWriting,
  type Piece,
  PieceRunner,
  readPiece,
  writePiece,
} from './piece.ts'

const participants = new WeakMap<Keyspace, Participant>()

/** Returns the participant of the state machine that owns the keyspace. */
export function participantOf(keyspace: Keyspace): Participant {
  const participant = participants.get(keyspace)
  if (participant !== undefined) return participant
  throw invalid('step of a transaction', 'it alone, in database 0')
}

/** The small pieces that a replica retains in decoded form from PREPARE to FINISH. */
const decodedPiecesMax = 64

const headerCode = prefixes.header.charCodeAt(0)
const preparedCode = prefixes.prepared.charCodeAt(0)

/**
 * A shard's side of the commit protocol (docs/internals/transactions.md). A transaction has one piece per shard, and commits when
 * the last of them is in its log. One shard is its *primary shard*, whose record of the outcome is final.
 *
 * - PREPARE runs a piece without applying it, locks the keys that it accessed, and stores it.
 * - The primary piece is either prepared with the others and lists their shards, in a *parallel commit*, or follows them as
 *   COMMIT, which applies it and records the outcome at once.
 * - FINISH applies a stored piece, or drops it, and releases its locks.
 *
 * RESOLVE asks a shard for the outcome, and records an abort if it has none and lacks its piece. DECIDE records what all shards of a
 * parallel commit have responded. Any node can therefore end a transaction, and the coordinator has no state that matters. The
 * coordinator can also *withdraw* a parallel commit: DECIDE records its abort at any shard that RESOLVE has not asked yet.
 *
 * Invariant: from PREPARE to FINISH, nothing changes a locked key and no linearizable read sees an exclusively locked
 * one. The whole transaction therefore appears to happen at its commit point.
 */
export class Participant {
  readonly locks = new Locks()
  /** The LOCKED error that the current entry or read has met. It overrides whatever the command made of it. */
  met: RoundhouseError | null = null
  /** The request of the current write, if this node has decoded the same bytes before it proposed them. */
  proposed: AnyPieceRequest | null = null
  readonly removals = new Removals()
  private readonly keyspace: Keyspace
  private readonly rows: Overlay
  private readonly table: CommandTable
  private readonly events: KeyEvents
  /** A cache of `storedPiece`. An entry counts only if the holder has its revision and step, because its PREPARE may have been undone. */
  private readonly decoded = new ChurnMap<string, { revision: number; step: number; piece: Piece }>()
  /** The row that the last PREPARE has written, which `noteWrite` then need not decode. */
  private written: { readonly row: Bytes; readonly prepared: PreparedPiece } | null = null
  private isEntry = false
  private isSweep = false
  private readonly checkAccess = (key: string) => {
    if (!this.locks.keys.excludes(key, this.isEntry)) return
    this.met = new RoundhouseError('LOCKED', { key, isExclusive: this.isEntry })
    throw this.met
  }

  constructor(keyspace: Keyspace, rows: Overlay, table: CommandTable, events: KeyEvents) {
    this.keyspace = keyspace
    this.rows = rows
    this.table = table
    this.events = events
    keyspace.keys.isLocked = key => this.locks.keys.has(key)
    participants.set(keyspace, this)
  }

  // --- Calls from the state machine -------------------------------------------------------------------------------------

  reload(revision: number): void {
    this.locks.reload(this.rows)
    this.removals.reset(revision)
    this.decoded.clear()
  }

  /** Makes the next entry or read respect the locks. An entry waits for any lock, and a read for an exclusive one. */
  start(access: 'entry' | 'sweep' | 'read' | 'stale read'): void {
    this.isSweep = access === 'sweep'
    this.isEntry = this.isSweep || access === 'entry'
    this.met = this.proposed = null
    this.keyspace.keys.onAccess = this.locks.size === 0 || access === 'stale read' ? null : this.checkAccess
  }

  /** Throws LOCKED if a locked key was accessed since `start`. */
  checkUnlocked(): void {
    if (this.met !== null) throw this.met
  }

  /** Follows a committed row. `value` is null for a deletion. */
  noteWrite(row: string, value: Bytes | null): void {
    const namespace = row.charCodeAt(0)
    if (namespace === preparedCode) {
      const id = row.slice(1)
      this.locks.note(id, value, value === this.written?.row ? this.written.prepared : undefined)
      this.written = null
      if (value === null) this.decoded.delete(id)
    } else if (namespace === headerCode && (value === null || this.isSweep))
      this.removals.note(row, this.keyspace.revision)
    else if (row === systemRows.flushed && !this.isSweep) this.removals.reset(this.keyspace.revision)
  }

  /** Returns the request of the current write, whose arguments these must be. */
  requestIn<Request extends AnyPieceRequest>(
    args: readonly Bytes[],
    decode: (args: readonly Bytes[]) => Request,
  ): Request {
    const { proposed } = this
    this.proposed = null
    return (proposed as Request | null) ?? decode(args)
  }

  // --- The protocol -----------------------------------------------------------------------------------------------------

  /** Responds with the piece's revision and replies, or with its rejection. The revision is 0 if it has stored nothing. Throws LOCKED, CONFLICT, OVERLOADED. */
  *prepare(request: Prepare): Pausable<Reply> {
    const { id, primaryShard, step, shards = noShards, expected = emptyBytes, isDry, unless } = request
    if (unless !== undefined && this.hasApplied(unless)) return responseOf([0], emptyBytes)
    // This piece could complete the transaction, which RESOLVE has ruled out if it has found the piece missing.
    if (step === pieceSteps.parallel && this.hasEnded(id)) throw conflict('it was aborted')
    const held = this.locks.holders.get(id)
    if (held !== undefined && held.step > step) throw conflict('a later step has been prepared')
    const isRepeated = held?.step === step
    // A duplicate must give the replies of the piece that is stored, so it runs at the same time.
    const storedMs = isRepeated && held.writeBytes > 0 ? this.storedPiece(id).timeMs : 0
    const piece = this.timed(request.piece, storedMs)
    for (const [key, isExclusive] of request.locks) this.locks.check(key, isExclusive, id)
    let replies: Bytes
    let accessed: KeyLocks
    if (isBlind(request.piece, this.table)) {
      accessed = addLocksOf(piece.operations, this.table)
      for (const key of accessed.keys()) this.locks.check(key, !isDry, id)
      replies = encodeReplies(piece.operations.map(() => done))
    } else
      try {
        const runner = this.guarded(this.dryRunner(), id, isDry, isRepeated ? null : piece)
        replies = yield* runner.runAll(piece)
        accessed = runner.locks
      } catch (error) {
        return replyOf(error)
      }
    // The coordinator of a parallel commit cannot check this, because the transaction may commit without it.
    if (expected.length > 0 && !equalBytes(expected, replies)) return responseOf([0], emptyBytes)
    if (expected.length > 0) replies = emptyBytes
    // The coordinator may already have reported the stored revision to the primary shard, so a duplicate must not change it.
    if (isRepeated) return responseOf([held.revision], replies)
    const locks = locksAfter(request, held?.locks, accessed)
    this.checkCapacity(locks.size)
    const { revision } = this.keyspace
    const writing = isDry ? null : this.writesOf(piece)
    const writes = writing === null ? emptyBytes : encodePiece(writing)
    this.decoded.delete(id)
    if (writes.length >= transactionLimits.largePieceBytes) yield
    // At the first level, the encoding drops `isTried`.
    else if (writing !== null && writing.level > featureLevels.transactions) {
      if (this.decoded.size >= decodedPiecesMax) this.decoded.clear()
      this.decoded.set(id, { revision, step, piece: writing })
    }
    const withdrawal = request.mayBeWithdrawn === true ? withdrawals.open : withdrawals.none
    const prepared = { primaryShard, revision, step, shards, withdrawal, locks, writes }
    this.written = { row: encodePrepared(prepared), prepared }
    this.rows.put(prefixes.prepared + id, this.written.row)
    return responseOf([revision], replies)
  }

  /** Throws LOCKED, CONFLICT and the piece's rejection. None of them decides the outcome. */
  *commit(request: Commit): Pausable<Reply> {
    const { id, note, expected, isDry, participants } = request
    const outcome = outcomeIn(this.rows, id)
    if (outcome?.isCommitted === true) return committedReply({ id, note, replies: emptyBytes })
    // After the deadline an outcome may have been removed, and the log clock never goes back.
    if (outcome !== undefined || this.isOver(id)) throw conflict('it was aborted')
    const piece = this.timed(request.piece, 0)
    const runner = this.guarded(isDry ? this.dryRunner() : this.runner(), id, isDry, piece)
    const replies = yield* runner.runAll(piece)
    if (expected.length > 0 && !equalBytes(replies, expected)) throw conflict('what it read has changed')
    if (!isDry && [...runner.locks.values()].includes(true)) this.noteTransacted()
    if (this.locks.holders.has(id)) this.rows.delete(prefixes.prepared + id)
    this.rows.put(prefixes.outcome + id, encodeOutcome({ isCommitted: true, participants }))
    return committedReply({ id, note, replies: expected.length > 0 ? emptyBytes : replies })
  }

  /**
   * Cannot fail. The piece runs with its own time, seed and level, on keys that have not changed, so it does what it did
   * in PREPARE. The one exception is an append to a stream that was deleted meanwhile, which is dropped with the stream.
   */
  *finish({ id, verdict, revision, participants }: Finish): Pausable<Reply> {
    const held = this.locks.holders.get(id)
    if (held === undefined || (verdict === 'release' && held.revision !== revision)) return done
    // A duplicate of PREPARE that arrives after FINISH has another revision, so it is never applied.
    const isApplied = verdict === 'commit' && held.revision === revision
    // Without this record, RESOLVE would take the piece for one that was never prepared.
    if (isApplied && participants !== undefined)
      this.rows.put(prefixes.outcome + id, encodeOutcome({ isCommitted: true, participants }))
    if (isApplied && held.writeBytes > 0) {
      const piece = this.storedPiece(id)
      const runner = this.runner()
      runner.isCommitted = true
      for (const operation of piece.operations) {
        yield* runner.increments(piece, operation)
        if (runner.endsIncrement(operation)) yield
      }
      this.noteTransacted()
    }
    this.rows.delete(prefixes.prepared + id)
    return done
  }

  /** See `standings` for the response. A parallel commit that has its piece here and no outcome gets `proposed`. */
  resolve(id: string, proposed: Outcome | null = null): Reply {
    const row = prefixes.outcome + id
    const respond = (standing: (typeof standings)[number], bytes: Bytes) =>
      responseOf([this.keyspace.keys.logNowMs, standings.indexOf(standing)], bytes)
    const known = this.rows.get(row)
    if (known !== undefined) return respond('decided', known)
    const held = this.locks.holders.get(id)
    const isParallel = held?.step === pieceSteps.parallel
    if (isParallel && (proposed === null || held.withdrawal === withdrawals.closed)) {
      // Recovery may commit on the strength of this response, so the coordinator must not withdraw the piece afterward.
      if (held.withdrawal === withdrawals.open) this.closeWithdrawal(id)
      const writer = new ByteWriter()
      writer.varint(held.revision)
      writeShards(writer, held.shards)
      return respond('prepared', writer.finish())
    }
    const outcome = encodeOutcome(isParallel ? proposed! : aborted)
    if (!isParallel && this.isOver(id)) return respond('forgotten', outcome)
    // Recording an abort keeps a slow coordinator from committing after a participant has dropped its piece.
    this.rows.put(row, outcome)
    return respond('decided', outcome)
  }

  private closeWithdrawal(id: string): void {
    const row = prefixes.prepared + id
    this.rows.put(
      row,
      encodePrepared({ ...decodePrepared(this.rows.get(row)!), withdrawal: withdrawals.closed }),
    )
  }

  /** The caller has checked that no participant still needs these outcomes. */
  forget(ids: readonly string[]): Reply {
    // A parallel commit that has lost its abort and still has all its pieces would count as committed.
    const isNeeded = (id: string) => this.locks.holders.get(id)?.step === pieceSteps.parallel
    for (const id of ids) if (this.isOver(id) && !isNeeded(id)) this.rows.delete(prefixes.outcome + id)
    return done
  }

  /**
   * Runs a piece without locking. Responds with its time, the log clock, whether any of its keys may have changed since
   * the given state, and its replies; or with its rejection. Throws LOCKED, CONFLICT.
   */
  read(request: Read): Reply {
    const { id, sinceRevision, sinceMs, isDry: isLastOnly } = request
    const headers = withLastHeader(this.rows)
    const { logNowMs, nowMs } = this.keyspace.keys
    const piece = this.timed(request.piece, 0)
    const runner = this.guarded(this.dryRunner(), id, true, piece, headers)
    const guard = runner.onLock!
    let isChanged = false
    runner.onLock = (key, isExclusive, isFirst) => {
      guard(key, isExclusive, isFirst)
      isChanged ||= this.hasChanged(key, sinceRevision, sinceMs, nowMs, headers)
    }
    try {
      const replies = isLastOnly
        ? encodeReplies(piece.operations.map(operation => runner.run(piece, operation)).slice(-1))
        : runToEnd(runner.runAll(piece, readLimits.replyBytesMax))
      return responseOf([piece.timeMs, logNowMs, isChanged ? 1 : 0], replies)
    } catch (error) {
      return replyOf(error)
    }
  }

  /** Responds with names for the draws that have none. It ignores locks, because no client sees them before a piece has checked them. */
  draw(given: Piece): Reply {
    const piece = { ...this.timed(given, 0), isIndependent: true }
    const runner = this.dryRunner()
    const lists = piece.operations.map(operation => {
      const isOpen = this.table.get(operation.command)?.draws !== undefined && !hasDrawn(operation)
      const drawn = isOpen ? runToEnd(runner.draw(piece, operation)) : []
      if (operation !== piece.operations.at(-1))
        runner.run(piece, isOpen ? { ...operation, drawn } : operation)
      return drawn
    })
    return drawnReply(lists)
  }

  /** Whether a key may have changed or expired since an earlier revision and log clock. */
  hasChanged(
    key: string,
    sinceRevision: number,
    sinceMs: number,
    nowMs: number,
    headers: HeaderRows = withLastHeader(this.rows),
  ): boolean {
    return (
      this.removals.lastChange(headers, key) > sinceRevision || expiresWithin(headers, key, sinceMs, nowMs)
    )
  }

  /** Runs a piece regardless of locks, and changes nothing. The encoded replies serve only to estimate those of a real run. */
  tryOut(piece: Piece): Reply {
    return {
      kind: 'value',
      value: runToEnd(this.dryRunner().runAll(this.timed(piece, 0), Number.MAX_SAFE_INTEGER)),
    }
  }

  /** Returns the writes of a prepared piece that has some. */
  private storedPiece(id: string): Piece {
    const held = this.locks.holders.get(id)!
    const known = this.decoded.get(id)
    if (known?.revision === held.revision && known.step === held.step) return known.piece
    return readPiece(new ByteReader(withoutLocks(this.rows.get(prefixes.prepared + id)!).writes))
  }

  private hasApplied(write: NonNullable<Prepare['unless']>): boolean {
    const { sessions, keys, level } = this.keyspace
    return sessions.check({ ...write, ackedBelow: 0 }, keys.logNowMs, level).kind === 'repeated'
  }

  /** After the deadline an outcome may have been removed, and the log clock never goes back. */
  private hasEnded(id: string): boolean {
    return this.isOver(id) || this.rows.get(prefixes.outcome + id) !== undefined
  }

  private isOver(id: string): boolean {
    return this.keyspace.keys.logNowMs > deadlineOf(id)
  }

  private timed(piece: Piece, storedMs: number): Piece {
    const {
      seed,
      level,
      writeMebibytes = 0,
      isIndependent,
      isTried = false,
      isStepwise = false,
      operations,
    } = piece
    return piece.timeMs === 0
      ? {
          timeMs: storedMs || this.keyspace.nowMs,
          seed,
          level,
          writeMebibytes,
          isIndependent,
          isTried,
          isStepwise,
          operations,
        }
      : piece
  }

  private runner(): PieceRunner {
    return new PieceRunner(this.keyspace, this.rows, this.table, this.events)
  }

  private dryRunner(): PieceRunner {
    const { revision, nowMs } = this.keyspace
    return PieceRunner.dry(this.rows, this.table, this.isEntry ? revision : revision + 1, nowMs)
  }

  /** Makes the runner respect the locks of other transactions and, if `piece` is given, the shard's clock. */
  private guarded(
    runner: PieceRunner,
    id: string,
    isDry: boolean,
    piece: Piece | null,
    headers: HeaderRows = this.rows,
  ): PieceRunner {
    const { rows } = this
    const { keys } = this.keyspace
    const { logNowMs, nowMs } = keys
    const timeMs = piece?.timeMs ?? logNowMs
    const afterMs = Math.min(timeMs, logNowMs)
    const untilMs = Math.max(timeMs, logNowMs)
    const isExact = piece !== null && piece.level >= featureLevels.exactConflicts && afterMs < untilMs
    const window = isExact ? new ExpiryWindow(afterMs, untilMs, rejectExpired) : null
    runner.expiryObserver = window
    runner.onLock = (key, isExclusive, isFirst) => {
      this.locks.check(key, isExclusive && !isDry, id)
      if (!isFirst || piece === null) return
      // As for any read, an expiry must be committed before it is reported (keyspace/keys.ts).
      if (expiresWithin(headers, key, logNowMs, nowMs)) keys.clockWanted = true
      // Other clients see this key expire by the log clock. At its own time, the piece would disagree with them.
      else if (expiresWithin(headers, key, afterMs, untilMs)) {
        if (window === null) rejectExpired()
        // A trial runs after its locks are taken, and no client has read an exclusively locked key since then.
        const isUnseen = timeMs < logNowMs && this.locks.holders.get(id)?.locks.get(key) === true
        if (!isUnseen) window.add(rows, key)
      }
    }
    return runner
  }

  /** Returns what FINISH runs, if anything. Guards have passed and conditions are met, so the operations can be independent. */
  private writesOf(piece: Piece): Piece | null {
    const operations = piece.operations.filter(({ command }) => isWriting(this.table.get(command)!))
    if (operations.length === 0) return null
    const { timeMs, seed, level, writeMebibytes = 0, isTried = false, isStepwise = false } = piece
    return { timeMs, seed, level, writeMebibytes, isIndependent: true, isTried, isStepwise, operations }
  }

  private checkCapacity(keys: number): void {
    const { preparedMax, lockedKeysMax } = transactionLimits
    if (this.locks.size >= preparedMax)
      throw new RoundhouseError('OVERLOADED', { what: 'prepared transactions in a shard', max: preparedMax })
    if (this.locks.keys.size + keys > lockedKeysMax)
      throw new RoundhouseError('OVERLOADED', { what: 'locked keys in a shard', max: lockedKeysMax })
  }

  private noteTransacted(): void {
    writeCount(this.rows, systemRows.transacted, this.keyspace.revision)
  }
}

function encodePiece(piece: Piece): Bytes {
  const writer = new ByteWriter()
  writePiece(writer, piece)
  return writer.finish(transactionArena)
}

export function conflict(why: string): RoundhouseError {
  return new RoundhouseError('CONFLICT', { why })
}

/** The locks of a piece: those of its earlier step, those that the request names, and those of the keys that it accessed. */
function locksAfter(
  { locks: named, isDry }: Prepare,
  held: KeyLocks | undefined,
  accessed: KeyLocks,
): KeyLocks {
  if (held === undefined && named.size === 0 && !isDry) return accessed
  const locks = new Map(held)
  for (const [key, isExclusive] of named) addLock(locks, key, isExclusive)
  for (const [key, isExclusive] of accessed) addLock(locks, key, isExclusive && !isDry)
  return locks
}

function rejectExpired(): never {
  throw conflict('a key has expired')
}

function replyOf(error: unknown): Reply {
  if (!isRejection(error) || error.code === 'UNSUPPORTED_ENTRY') throw error
  return rejectedReply(error)
}
