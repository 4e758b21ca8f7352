import { shardOfSlot, slotOf } from '../../../base/api/slot.ts'
import { hasCode, notReady, outcomeUnknown, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, emptyBytes, equalBytes, toLatin1 } from '../../../base/lib/bytes.ts'
import { sleep } from '../../../base/lib/clock.ts'
import { incrementItems, type Pausable } from '../../../base/lib/pausable.ts'
import type { Reply } from '../../../core/commands/command.ts'
import { rejectedReply } from '../../../core/commands/server/exec.ts'
import { checkNoLimitError } from '../../../core/commands/server/limit-errors.ts'
import { nil } from '../../../core/commands/shared/replies.ts'
import { ResolvedCall } from '../../../core/commands/shared/resolved-call.ts'
import { isHeavyWrite } from '../../../core/commands/shared/work.ts'
import { committedIn, unwrapCommitted } from '../../../core/commands/transactions/messages.ts'
import { conflict } from '../../../core/commands/transactions/participant.ts'
import {
  addLocksOf,
  decodeReplies,
  emptyPiece,
  encodeReplies,
  isWriting,
  type Piece,
} from '../../../core/commands/transactions/piece.ts'
import { Split } from '../../../core/commands/transactions/split.ts'
import { limits, readLimits } from '../../../core/keyspace/limits.ts'
import { transactionLimits } from '../../../core/keyspace/transactions/limits.ts'
import { pieceSteps } from '../../../core/keyspace/transactions/rows.ts'
import { stalledError } from '../../shard/jobs/stalls.ts'
import { spanOf } from '../../shard/loop/delays.ts'
import { Component } from '../part.ts'
import type { CallResult, Session } from '../ports.ts'
import { applied, type CallOutcome, failureOf, notSent, retryReserveMs } from '../routing/call-outcome.ts'
import { Pause } from '../routing/pause.ts'
import { Attempt, isSmall, type ShardPiece, type Stage, type TransactionState } from './attempt.ts'
import { withDraws } from './draws.ts'
import type { Finisher } from './finisher.ts'
import { HotKeys } from './hot-keys.ts'
import { RecentWrites } from './recent-writes.ts'
import { readSnapshot } from './snapshot.ts'
import { Rejected, type StepScope, type StepsOptions } from './steps.ts'
import { usableReplica } from './trial/local-shard.ts'
import type { Procedure } from './trial/ports.ts'
import { TrialScope } from './trial/scope.ts'
import { TrialRun } from './trial/trial.ts'
import { argumentsOf } from './width.ts'

export interface SplitRun extends StepScope {
  readonly split: Split
  readonly isIndependent: boolean
  readonly session: Session | null
  /** The caller may send the transaction again, so its session must store the result, even a rejection. */
  readonly isRetried: boolean
  /** Rebuilds the replies from what the session has stored for an earlier attempt (stored-replies.ts). */
  readonly repliesIn?: ((stored: Reply) => readonly Reply[] | null) | undefined
  /** The session stores the replies in full. */
  readonly takes: boolean
  /** See `BatchForm`. */
  readonly steps?: readonly number[] | undefined
}

export interface SplitResult {
  /** Null if the transaction was applied but its replies were too long for the session to store. */
  readonly replies: readonly Reply[] | null
  readonly revision: number
  /** For each shard, the revision at which its piece ran. Absent from a result that a session has stored. */
  readonly revisions?: ReadonlyMap<number, number>
}

export interface ProcedureRun extends StepScope {
  readonly procedure: Procedure
  /** The keys that the caller has declared. */
  readonly keys: readonly Bytes[]
  /** The session of a caller that may send the transaction again, and the shard that checks it. */
  readonly retried: { readonly session: Session; readonly primary: number } | null
  /** Like `SplitRun.repliesIn`. Without it, the session has the procedure's result as it is. */
  readonly replyIn?: ((stored: Reply) => Reply) | undefined
}

/** The locks that an interactive transaction takes before its trial, by shard. */
type Footprint = Map<number, Map<string, boolean>>

/** How long a trial waits for a local replica to reach a known revision before it reads at the leader. */
const catchUpMsMax = 20
const pauseMsMax = 100
/** The attempts of an interactive transaction before it locks its keys first. */
const optimisticAttemptsMax = 2
/** A transaction with more arguments locks all its keys after its first attempt, because the next would probably fail too. */
const optimisticArgumentsMax = 16_384
/** The attempts of an interactive transaction that lock only its first key. */
const firstKeyAttemptsMax = 2
/** The most declared keys that such an attempt reads before its trial. */
const readKeysMax = 32
/** The attempts that commit in the shard of a hot key. They cannot wait for a lock there, and so could starve. */
const hotKeyAttemptsMax = 3
/** The attempts of a connection's batch before it locks its keys first. Until then, it fails at the lock of a later transaction. */
const parallelAttemptsMax = 3
/** How long the node counts as contended after a transaction has run out of attempts without locks. */
const contendedMs = 10_000

/** Drives transactions across shards until they commit, are rejected, or run out of time. */
export class Coordinator extends Component<StepsOptions & { readonly finisher: Finisher }> {
  /** Awaited between the steps of the protocol. Tests stop the coordinator here. */
  onStage: (stage: Stage) => void | Promise<void> = () => {}
  readonly recent = new RecentWrites(this.options.recentWritesBytesMax)
  /** An interactive transaction with such a first key locks it before its trial, so that nodes take turns instead of aborting each other. */
  readonly contention = new HotKeys()
  /** The keys at which a parallel commit has met a lock. A transaction makes such a key's shard primary, so it never locks the key. */
  readonly hotKeys = new HotKeys()
  readonly counters = { committed: 0, conflicts: 0, lockingReads: 0 }
  /** Lets a backup's barrier pause the attempts (backup/shard-copies.ts). */
  readonly pause = new Pause(this.options.clock)
  /** The attempts that are running. The FINISH requests of others may still be in flight. */
  attempts = 0
  private contendedUntilMs = Number.NEGATIVE_INFINITY
  private readonly steps = this.options.steps
  private readonly finisher = this.options.finisher

  get isContended(): boolean {
    return this.options.clock.now() < this.contendedUntilMs
  }

  private noteContended(): void {
    this.contendedUntilMs = this.options.clock.now() + contendedMs
  }

  // --- Transactions whose pieces are known in advance -------------------------------------------------------------------

  /** Reads without locks. Returns null if the keys keep changing. */
  async readSplit(run: SplitRun): Promise<CallOutcome<SplitResult> | null> {
    const { split, isIndependent } = run
    const state = this.progressOf(run)
    try {
      const pieces = this.piecesOf(split, isIndependent)
      const drawing = withDraws(this.steps, pieces, state)
      const replies = await readSnapshot(this.steps, state, drawing === null ? pieces : await drawing)
      if (replies === null) {
        this.counters.lockingReads++
        run.deadline = state.deadline
        return null
      }
      checkTotal(replies, readLimits.replyBytesMax)
      const { revisions } = state
      return applied({
        replies: await this.steps.pass(combine(split, replies)),
        revision: Math.max(...revisions.values()),
        revisions,
      })
    } catch (error) {
      return failureOf(error instanceof Rejected ? error.error : (error as Error), true)
    }
  }

  runSplit(run: SplitRun): Promise<CallOutcome<SplitResult>> {
    const state = this.progressOf(run)
    const { split } = run
    // A transaction is free to choose its primary shard unless it may be retried: a retry needs the same one, whose session must store the
    // other shards' replies. A read gets here only if its keys keep changing.
    const isFree = !run.isRetried && split.statements.some(({ command }) => isWriting(command))
    // Such a batch never sends COMMIT, which would keep its keys locked for as long as the primary shard is down.
    const staysParallel = isFree && run.batch !== undefined
    const mayChoose =
      isFree && !staysParallel && split.statements.length <= transactionLimits.unpausedArgumentsMax
    return this.repeat(state, async count => {
      const locksFirst = staysParallel && count >= parallelAttemptsMax
      if (locksFirst) this.noteContended()
      if (locksFirst && run.isNodeWide === true) throw notReady('a key is locked')
      const hot = mayChoose && count < hotKeyAttemptsMax ? this.hotKeys.use(split.statements) : null
      const primary = hot === null ? split.primaryShard : shardOfSlot(hot, this.options.sharding().shardCount)
      const attempt = new Attempt(this.steps, this.finisher, state, primary)
      try {
        if (locksFirst) await this.lock(attempt, this.footprintOf(split))
        return await this.attemptSplit(run, attempt, staysParallel || (isFree && count === 0 && hot === null))
      } catch (error) {
        if (!(error instanceof Rejected)) throw error
        attempt.abandon()
        const session = run.isRetried ? run.session : null
        const stored = await this.reject(error.error, session && { session, primary }, state)
        return stored && storedResultOf(run, stored)
      } finally {
        attempt.abandon()
        for (const { shard, piece } of attempt.conflicting)
          if (staysParallel) run.batch?.locked.add(shard)
          else this.hotKeys.note(addLocksOf(piece.operations, this.options.commands).keys())
      }
    })
  }

  private footprintOf({ pieces }: Split): Footprint {
    const { commands } = this.options
    return new Map([...pieces].map(([shard, operations]) => [shard, addLocksOf(operations, commands)]))
  }

  private async attemptSplit(
    run: SplitRun,
    attempt: Attempt,
    mayBeParallel: boolean,
  ): Promise<SplitResult | null> {
    const { split, session, takes } = run
    // Claiming its keys in the queue was a pass of its own.
    if (split.statements.length > transactionLimits.unpausedArgumentsMax) await this.steps.pause()
    const planned = this.piecesOf(split, run.isIndependent, run.batch?.isStepwise, run.steps)
    const drawing = withDraws(this.steps, planned, attempt.transactionState)
    const pieces = drawing === null ? planned : await drawing
    const others = pieces.filter(({ shard }) => shard !== attempt.primary)
    const frees = this.frees(pieces)
    // COMMIT cannot be undone, so if the replies of its piece can fail the transaction, they must be known beforehand. In a batch, a reply
    // fails only its own command, unless that command is in a MULTI. A node-wide commit has no batch with such a MULTI.
    const hasMulti = run.steps !== undefined && run.isNodeWide !== true
    const mayFail = split.mayOverflow && (run.isRetried || run.batch === undefined || hasMulti)
    const isChecked = mayFail && (run.isRetried || split.statements.some(({ command }) => isWriting(command)))
    if (mayBeParallel && !isChecked && this.fitsParallel(run, pieces)) {
      const replies = await attempt.commitInParallel(pieces, { frees, checkReplies: tooLargeError })
      if (replies === null) return null
      const revision = attempt.prepared.get(attempt.primary)!
      this.noteCommitted(attempt, pieces, revision)
      const { revisions } = attempt.transactionState
      return { replies: await this.steps.pass(combine(split, replies)), revision, revisions }
    }
    const replies = await attempt.prepare(isChecked ? pieces : others, {
      step: pieceSteps.piece,
      mayWait: true,
      isDry: false,
      frees,
    })
    try {
      checkTotal(replies)
      if (isChecked)
        for (const reply of await this.steps.pass(combine(split, replies))) checkNoLimitError(reply)
    } catch (error) {
      throw new Rejected(error as RoundhouseError)
    }
    const shards = others.map(({ shard }) => shard)
    const value = run.isRetried ? Buffer.concat(shards.map(shard => replies.get(shard)!)) : null
    const isStored = value !== null && (takes || value.length <= limits.sessionReplyBytesMax)
    const note = isStored ? encodeReplies([{ kind: 'value', value }]) : emptyBytes
    const { piece } = pieces.find(({ shard }) => shard === attempt.primary)!
    // Only the highest shard may wait without breaking the order of locking.
    const mayWait = attempt.primary === split.primaryShard
    const request = { piece, mayWait, isDry: false, frees, takes, expected: emptyBytes, note }
    const result = await attempt.commit(request, shards, session)
    if (result === null) return null
    const committed = committedIn(result.reply)
    if (committed?.id !== attempt.id) return storedResultOf(run, result)
    // A read whose reply was lost can simply be repeated.
    if (committed.replies.length === 0 && pieces.every(each => this.writesOf(each.piece).length === 0))
      return null
    this.noteCommitted(attempt, pieces, result.revision)
    if (committed.replies.length === 0) throw outcomeUnknown('the reply of the transaction was lost')
    return {
      replies: await this.steps.pass(combine(split, replies.set(attempt.primary, committed.replies))),
      revision: result.revision,
      revisions: attempt.transactionState.revisions.set(attempt.primary, result.revision),
    }
  }

  private fitsParallel(scope: StepScope, pieces: readonly ShardPiece[]): boolean {
    const isLarge = argumentsOf(pieces) > transactionLimits.unpausedArgumentsMax
    return pieces.length > 1 && isSmall(scope, isLarge)
  }

  private piecesOf(
    split: Split,
    isIndependent: boolean,
    isStepwise = false,
    steps?: readonly number[],
  ): ShardPiece[] {
    const seed = this.options.random.below(2 ** 32)
    const { level, writeMebibytes } = this.steps
    return [...split.pieces].map(([shard, operations]) => ({
      shard,
      piece: {
        timeMs: 0,
        seed,
        level,
        writeMebibytes,
        isIndependent,
        isTried: false,
        isStepwise,
        operations: steps ? operations.map(each => ({ ...each, step: steps[each.position] })) : operations,
      },
    }))
  }

  // --- Interactive transactions -----------------------------------------------------------------------------------------

  /**
   * Runs the procedure as a trial and commits its commands if every leader repeats their replies. After a conflict it queues
   * behind other nodes (`contention`). If that does not help, it locks all keys that the trials so far have used before
   * it runs the procedure again, so that it cannot starve.
   */
  runProcedure(run: ProcedureRun): Promise<CallOutcome> {
    const state = this.progressOf(run)
    const scope = new TrialScope(this.steps, this.recent, state)
    const footprint: Footprint = new Map()
    // A script may also declare names that no key can have.
    const keys = run.keys
      .slice(0, readKeysMax)
      .filter(({ length }) => length > 0 && length <= limits.keyBytesMax)
    const [first] = keys
    let firstKeyAttempts = 0
    let isLocking = false
    let trial: TrialRun | null = null
    return this.repeat(state, async count => {
      for (const [shard, { operations }] of trial?.pieces ?? [])
        if (operations.length > 0)
          footprint.set(shard, addLocksOf(operations, this.options.commands, footprint.get(shard)))
      trial = null
      const isLarge = scope.argumentCount > optimisticArgumentsMax
      let attempt: Attempt | null = null
      const start = (shards: Iterable<number>) => {
        attempt ??= new Attempt(this.steps, this.finisher, state, run.retried?.primary ?? Math.max(...shards))
        return attempt
      }
      try {
        const isContended = isLocking || isLarge || count >= optimisticAttemptsMax
        if (count >= optimisticAttemptsMax) this.noteContended()
        if (first !== undefined && isContended) this.contention.note([toLatin1(first)])
        const locksFirstKey =
          first !== undefined &&
          !isLarge &&
          (isContended || this.contention.has(first)) &&
          firstKeyAttempts++ < firstKeyAttemptsMax
        const holder = locksFirstKey || (isContended && footprint.size > 0)
        if (locksFirstKey) await this.lockFirstKey(keys, start)
        else if (holder) await this.lock(start(footprint.keys()), footprint)
        if (count > 0 || locksFirstKey) await this.catchUp(state)
        trial = new TrialRun(scope, holder ? start([]).id : null)
        const result = await trial.run(run.procedure, run.keys)
        return await this.commitTrial(run, trial, result, state, start, holder)
      } catch (error) {
        // A locked key means that other nodes compete for these keys. Stale replies only mean that a replica lags.
        isLocking ||= hasCode(error, 'CONFLICT')
        if (!(error instanceof Rejected)) throw error
        ;(attempt as Attempt | null)?.abandon()
        const stored = await this.reject(error.error, run.retried, state)
        return stored && storedReplyOf(run, stored)
      } finally {
        ;(attempt as Attempt | null)?.abandon()
      }
    })
  }

  private async lock(attempt: Attempt, footprint: Footprint): Promise<void> {
    const pieces = [...footprint].map(([shard, locks]) => ({ shard, piece: emptyPiece, locks }))
    const options = { step: pieceSteps.locks, mayWait: true, isDry: false, frees: true } as const
    await attempt.prepare(pieces.sort(byShard), options)
  }

  /** Locks the first key, and then learns which revisions the trial must wait for to see what the previous holder of the lock wrote. */
  private async lockFirstKey(
    keys: readonly Bytes[],
    start: (shards: Iterable<number>) => Attempt,
  ): Promise<void> {
    const { shardCount } = this.options.sharding()
    const shard = shardOfSlot(slotOf(keys[0]!), shardCount)
    const attempt = start([shard])
    await this.lock(attempt, new Map([[shard, new Map([[toLatin1(keys[0]!), true]])]]))
    const command = this.options.commands.get('EXISTS')!
    const others = this.piecesOf(new Split([new ResolvedCall(command, keys, keys)], shardCount), true).filter(
      each => each.shard !== shard,
    )
    const state = attempt.transactionState
    // These reads wait for transactions that are being finished, but not for other locks, which are left for the pieces to meet.
    const reads = others.map(async ({ shard, piece }) => {
      try {
        state.revisions.set(shard, (await this.steps.read(shard, { piece, isDry: true }, state)).revision)
      } catch (error) {
        if (!hasCode(error, 'CONFLICT')) throw error
      }
    })
    await Promise.all(reads)
  }

  private async catchUp({ revisions }: TransactionState): Promise<void> {
    const { clock } = this.options
    const isBehind = ([shard, revision]: readonly [number, number]) =>
      (usableReplica(this.steps, shard)?.revision ?? revision) < revision
    const untilMs = clock.now() + catchUpMsMax
    while ([...revisions].some(isBehind) && clock.now() < untilMs) await sleep(clock, 1)
  }

  /** An error is validated like a reply, because the trial may have read a state that never existed. */
  private async commitTrial(
    run: ProcedureRun,
    trial: TrialRun,
    result: Reply | RoundhouseError,
    state: TransactionState,
    start: (shards: Iterable<number>) => Attempt,
    isLocked: boolean,
  ): Promise<CallResult | null> {
    const { retried } = run
    const note = retried === null ? emptyBytes : noteOf(result)
    // The note must fit in the entry of COMMIT.
    if (note.length > transactionLimits.pieceBytesMax) {
      const hint = 'read less in a transaction across shards'
      throw new Rejected(new RoundhouseError('REPLY_TOO_LARGE', { max: limits.replyBytesMax, hint }))
    }
    const isDry = result instanceof Error
    const pieces = [...trial.pieces].map(([shard, each]) => ({ shard, piece: each.toPiece() })).sort(byShard)
    const isRepeated = (replies: ReadonlyMap<number, Bytes>) =>
      [...replies].every(([shard, bytes]) => equalBytes(bytes, trial.pieces.get(shard)!.expected))
    const isSnapshotRepeated = async (read: readonly ShardPiece[], mayWait: boolean) => {
      const replies = await readSnapshot(this.steps, state, read, mayWait)
      if (replies === null) throw conflict('what it read keeps changing')
      return isRepeated(replies)
    }
    const writing = pieces.filter(({ shard }) => trial.pieces.get(shard)!.writtenKeys.size > 0)
    const isReadOnly = isDry || writing.length === 0
    if (isReadOnly && retried === null && !isLocked) {
      if (!(await isSnapshotRepeated(pieces, true))) return null
      if (isDry) throw result
      return { reply: result, revision: Math.max(0, ...state.revisions.values()), lagMs: 0 }
    }
    const attempt = start((writing.length > 0 ? writing : pieces).map(({ shard }) => shard))
    const frees = isDry || this.frees(pieces)
    const expectedOf = (shard: number) => trial.pieces.get(shard)!.expected
    const mayBeParallel =
      retried === null &&
      !isReadOnly &&
      pieces.some(({ shard }) => shard === attempt.primary) &&
      // The expected replies of a parallel commit are written to the log, so they must be small.
      pieces.every(({ shard }) => expectedOf(shard).length < transactionLimits.largePieceBytes)
    if (mayBeParallel && this.fitsParallel(state, pieces)) {
      const expecting = pieces.map(({ shard, piece }) => ({ shard, piece, expected: expectedOf(shard) }))
      const replies = await attempt.commitInParallel(expecting, { frees })
      if (replies === null && attempt.conflicting.length > 0) throw conflict('a key is locked')
      if (replies === null) return null
      const revision = attempt.prepared.get(attempt.primary)!
      this.noteCommitted(attempt, pieces, revision)
      return { reply: result, revision, lagMs: 0 }
    }
    const reading = pieces.filter(each => each.shard !== attempt.primary && !writing.includes(each))
    const checked = isLocked || isDry || reading.length < transactionLimits.checkedPiecesMin ? [] : reading
    const others = pieces.filter(each => each.shard !== attempt.primary && !checked.includes(each))
    const prepared = checked.length === 0 ? others : pieces.filter(each => !checked.includes(each))
    const replies = await attempt.prepare(prepared, { step: pieceSteps.piece, mayWait: false, isDry, frees })
    if (!isRepeated(replies)) return null
    // All other keys, also those at the primary shard, are locked from before this snapshot until the transaction ends. It can
    // therefore take effect at the instant of the snapshot, whatever happens to these keys afterward (as in Silo).
    if (checked.length > 0 && !(await isSnapshotRepeated(checked, false))) return null
    const own = trial.pieces.get(attempt.primary)
    const request = {
      piece: own?.toPiece() ?? emptyPiece,
      mayWait: !isLocked && checked.length === 0 && others.every(({ shard }) => shard < attempt.primary),
      isDry,
      frees,
      takes: true,
      expected: own?.expected ?? emptyBytes,
      note,
    }
    const shards = others.map(({ shard }) => shard)
    const stored = await attempt.commit(request, shards, retried?.session ?? null)
    if (stored === null) return null
    const committed = committedIn(stored.reply)
    if (committed?.id !== attempt.id) return storedReplyOf(run, stored)
    if (isDry) throw result
    this.noteCommitted(attempt, pieces, stored.revision)
    return { ...stored, reply: result }
  }

  // --- Both ---------------------------------------------------------------------------------------------------------------

  /**
   * Reports a rejection. If the caller may have sent the transaction before, the session decides: an earlier attempt may
   * have committed, which can be the very reason for the rejection, and one that is still running must not commit later.
   */
  private reject(
    error: RoundhouseError,
    retried: ProcedureRun['retried'],
    state: TransactionState,
  ): Promise<CallResult | null> {
    if (retried === null) throw error
    const flags = { mayWait: false, isDry: true, frees: true, takes: true }
    const request = { ...flags, piece: emptyPiece, expected: emptyBytes, note: noteOf(error) }
    return new Attempt(this.steps, this.finisher, state, retried.primary).commit(request, [], retried.session)
  }

  /** Repeats an attempt that returns null or throws CONFLICT. */
  private async repeat<Result>(
    state: TransactionState,
    attempt: (count: number) => Promise<Result | null>,
  ): Promise<CallOutcome<Result>> {
    const { clock, random } = this.options
    const reserveMs = retryReserveMs(state.deadline - clock.now())
    for (let count = 0; ; count++) {
      state.mayBeApplied = false
      const startedMs = clock.now()
      if (this.pause.isOn) {
        await this.pause.released()
        state.trace?.add(spanOf('backup', null, startedMs, clock.now()))
      }
      this.attempts++
      try {
        const result = await attempt(count)
        if (result !== null) return applied(result)
      } catch (error) {
        if (state.mayBeApplied || !hasCode(error, 'CONFLICT'))
          return failureOf(error as Error, !state.mayBeApplied)
      } finally {
        this.attempts--
      }
      const [late] = state.batch?.late ?? []
      if (late !== undefined) return notSent(stalledError(late))
      this.counters.conflicts++
      const pauseMs = count < optimisticAttemptsMax ? 0 : Math.min(pauseMsMax, 2 ** count) * random.next()
      // The whole attempt was lost to another transaction.
      state.trace?.add(spanOf('lock', null, startedMs, clock.now() + pauseMs))
      if (clock.now() + pauseMs + reserveMs >= state.deadline)
        return notSent(notReady('the transaction timed out waiting for other transactions'))
      if (pauseMs > 0) await sleep(clock, pauseMs)
    }
  }

  private progressOf({ deadline, renewedDeadline, trace, batch, patienceMs }: StepScope): TransactionState {
    return {
      deadline,
      renewedDeadline,
      preparedCount: 0,
      trace,
      batch,
      patienceMs,
      decidingClockMs: 0,
      mayBeApplied: false,
      revisions: new Map(),
      onStage: this.onStage,
    }
  }

  private frees(pieces: readonly ShardPiece[]): boolean {
    return pieces.every(({ piece }) =>
      this.writesOf(piece).every(({ command }) => this.options.commands.get(command)!.frees !== undefined),
    )
  }

  private writesOf({ operations }: Piece): Piece['operations'] {
    return operations.filter(({ command }) => isWriting(this.options.commands.get(command)!))
  }

  private noteCommitted(attempt: Attempt, pieces: readonly ShardPiece[], committed: number): void {
    const { id, primary, prepared } = attempt
    this.counters.committed++
    for (const { shard, piece } of pieces) {
      const operations = this.writesOf(piece)
      if (operations.length === 0 || this.options.host.group(shard) === undefined) continue
      // A heavy write is not remembered, because the next trial would replay it without a pause.
      if (isHeavyWrite(operations, this.options.commands)) continue
      const revision = shard === primary ? committed : prepared.get(shard)!
      const timeMs = piece.timeMs || this.steps.timeMs
      const { seed, level, writeMebibytes = 0, isTried = false } = piece
      this.recent.add(shard, {
        id,
        revision,
        piece: { timeMs, seed, level, writeMebibytes, isIndependent: true, isTried, operations },
      })
    }
  }
}

const byShard = (a: ShardPiece, b: ShardPiece) => a.shard - b.shard

/** Encodes a result for `unwrapCommitted`. */
function noteOf(result: Reply | RoundhouseError): Bytes {
  return encodeReplies(result instanceof Error ? [nil, rejectedReply(result)] : [result])
}

/** The margin covers the framing of a reply that is within the limit. */
function tooLargeError(bytes: number, max: number = limits.replyBytesMax): RoundhouseError | null {
  if (bytes <= max + 512 * 1024) return null
  return new RoundhouseError('REPLY_TOO_LARGE', { max, hint: 'ask for fewer keys at once' })
}

/** Throws REPLY_TOO_LARGE. */
function checkTotal(replies: ReadonlyMap<number, Bytes>, max?: number): void {
  const bytes = [...replies.values()].reduce((sum, { length }) => sum + length, 0)
  const error = tooLargeError(bytes, max)
  if (error !== null) throw error
}

function* combine(split: Split, replies: ReadonlyMap<number, Bytes>): Pausable<Reply[]> {
  const decoded = new Map<number, Reply[]>()
  let unpaused = 0
  for (const [shard, bytes] of replies) {
    if (unpaused > incrementItems) {
      unpaused = 0
      yield
    }
    decoded.set(shard, decodeReplies(bytes))
    unpaused += decoded.get(shard)!.length
  }
  return yield* split.combine(decoded)
}

/** Rebuilds the result of an earlier attempt from its session. Throws its rejection. */
function storedResultOf({ repliesIn }: SplitRun, { reply, revision }: CallResult): SplitResult {
  return { replies: repliesIn?.(reply) ?? null, revision }
}

function storedReplyOf({ replyIn = unwrapCommitted }: ProcedureRun, stored: CallResult): CallResult {
  return { ...stored, reply: replyIn(stored.reply) }
}
