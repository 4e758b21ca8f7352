import { hasCode, outcomeUnknown, RoundhouseError } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, emptyBytes } from '../../../base/lib/bytes.ts'
import { sleep } from '../../../base/lib/clock.ts'
import { commit, prepare } from '../../../core/commands/transactions/commands.ts'
import {
  type Commit,
  committedIn,
  committedReply,
  encodeCommit,
  encodePrepare,
  type Read,
  readResponse,
  withShardEpoch,
} from '../../../core/commands/transactions/messages.ts'
import { conflict } from '../../../core/commands/transactions/participant.ts'
import type { Piece } from '../../../core/commands/transactions/piece.ts'
import { transactionLimits } from '../../../core/keyspace/transactions/limits.ts'
import {
  aborted,
  type KeyLocks,
  noLocks,
  noShards,
  type Participants,
  pieceSteps,
} from '../../../core/keyspace/transactions/rows.ts'
import type { CallResult, Session } from '../ports.ts'
import { applied, type CallOutcome, failureOf } from '../routing/call-outcome.ts'
import type { Trace } from '../slow-log/trace.ts'
import type { Finisher } from './finisher.ts'
import type { Lease } from './leases.ts'
import { isOnStream } from './lock-gate.ts'
import {
  type Facts,
  type Finish,
  isPending,
  mayAbort,
  nextSteps,
  type Pending,
  type State,
  startPreparing,
  type Verdict,
} from './next-steps.ts'
import { Rejected, type Resolution, type StepScope, type Steps } from './steps.ts'
import { newTransactionId } from './transaction-ids.ts'
import { argumentsOf, extendDeadline, widthOf } from './width.ts'

/** The points between the steps of the protocol. `prepared` is before COMMIT, and `committed` before any FINISH. */
export type Stage = 'locked' | 'prepared' | 'committed' | 'finished'

/** What the attempts of one transaction share. */
export interface TransactionState extends StepScope {
  /** A trial extends it, and so does each piece of a large transaction (`extendDeadline`). */
  deadline: number
  /** The most pieces that one attempt has prepared. */
  preparedCount: number
  /** For each shard that a trial has read at its leader, the revision and log clock there. */
  leaderStates?: Map<number, Pick<Read, 'sinceRevision' | 'sinceMs'>>
  /** The highest log clock of any shard that has aborted an earlier attempt, in ms since 1970. */
  decidingClockMs: number
  /** The current attempt has committed its writes, or may have. */
  mayBeApplied: boolean
  /** For each shard, a revision that it is known to have reached. */
  readonly revisions: Map<number, number>
  readonly onStage: (stage: Stage) => void | Promise<void>
}

export interface ShardPiece {
  readonly shard: number
  readonly piece: Piece
  readonly locks?: KeyLocks
  /** In a parallel commit, the encoded replies that the piece must give. */
  readonly expected?: Bytes
}

export interface PrepareOptions {
  readonly step: (typeof pieceSteps)[keyof typeof pieceSteps]
  readonly mayWait: boolean
  readonly isDry: boolean
  readonly frees: boolean
  /** Gets the size of the participants' replies so far. The error that it may return rejects the transaction. */
  readonly checkReplies?: ((bytes: number) => RoundhouseError | null) | undefined
}

/** With less time than this, another attempt is pointless. */
const retryMsMin = 200

/** The longest wait before the next shards get FINISH: this multiple of the time that a round took to prepare, and at least `msMin`. */
const finishWait = { factor: 4, msMin: 2_000 } as const

/** Sends the requests of a state. */
type Send = (state: Pending) => Promise<CallOutcome<Verdict>>[]

/**
 * One run of the commit protocol, under its own transaction ID. It sends the requests and keeps their responses. next-steps.ts
 * makes every decision, and commands/transactions/participant.ts is the shards' side.
 */
export class Attempt {
  readonly id: string
  /** The shard that decides the outcome. */
  readonly primary: number
  readonly transactionState: TransactionState
  /** The revision of each prepared piece. */
  readonly prepared = new Map<number, number>()
  /** The pieces of a parallel commit that have met a lock. */
  readonly conflicting: ShardPiece[] = []
  /** The shards that may hold locks. */
  private readonly contacted = new Set<number>()
  private readonly steps: Steps
  private readonly finisher: Finisher
  private readonly lease: Lease
  /** When its ID expires, on the monotonic clock. */
  private readonly expiresMs: number
  /** The shards whose PREPARE is in flight, and those that have responded to one of a parallel commit. */
  private readonly preparing = new Set<number>()
  private readonly responsive = new Set<number>()
  /** The pieces are being dropped, and so must be any that is prepared later. */
  private isDropped = false
  private state: State = { name: 'open' }
  /** The most shards that prepare or finish at a time. */
  private width = Number.POSITIVE_INFINITY
  /** Its pieces are encoded in separate increments, however small each is. */
  private isLarge = false
  /** The pieces that a commit applies. */
  private participants: Participants = new Map()
  /** The participants' shards if this is a parallel commit. */
  private parallelShards: readonly number[] | null = null
  /** Whether a piece appends to a stream, for which a consumer may be waiting. */
  private hasRecords = false
  private replyBytes = 0
  /** The latest result from the primary shard. */
  private result: CallResult | null = null

  constructor(steps: Steps, finisher: Finisher, state: TransactionState, primary: number) {
    this.steps = steps
    this.finisher = finisher
    this.transactionState = state
    this.primary = primary
    const { clock, timeoutMsMax, nodeId, random } = steps.options
    // A large transaction has more time than a call, and its attempts must last as long. Rounding to whole seconds leaves the deadlines,
    // and so the ranks, of all other transactions unchanged.
    const addedMs = 1_000 * Math.max(0, Math.floor((state.deadline - clock.now() - timeoutMsMax) / 1_000))
    const startMs = Math.max(steps.timeMs, state.decidingClockMs)
    this.id = newTransactionId(startMs + transactionLimits.attemptMs + addedMs, nodeId, random)
    this.expiresMs = clock.now() + transactionLimits.attemptMs + addedMs
    this.lease = {
      id: this.id,
      shards: this.contacted,
      startedMs: clock.now(),
      deadline: state.deadline,
    }
  }

  /**
   * Prepares pieces, given in ascending order of shards, and returns their encoded replies. Throws Rejected, CONFLICT, or
   * the error of a shard that is unavailable.
   */
  async prepare(pieces: readonly ShardPiece[], options: PrepareOptions): Promise<Map<number, Bytes>> {
    this.begin(pieces)
    const replies = new Map<number, Bytes>()
    await this.prepareAll(pieces, options, replies)
    const stopped = this.transactionState.onStage(options.step === pieceSteps.locks ? 'locked' : 'prepared')
    if (stopped !== undefined) {
      // A coordinator that has stopped renews nothing.
      const { held } = this.steps.leases
      held.delete(this.lease)
      await stopped
      held.add(this.lease)
    }
    return replies
  }

  /**
   * Commits the pieces by preparing them all, and returns their encoded replies. Returns null if the attempt was aborted and
   * another may succeed. A piece waits only for earlier parallel commits (lock-gate.ts), so there is no order to keep. Throws like `prepare`.
   */
  async commitInParallel(
    pieces: readonly ShardPiece[],
    { frees, checkReplies }: Pick<PrepareOptions, 'frees' | 'checkReplies'>,
  ): Promise<Map<number, Bytes> | null> {
    const { primary, transactionState } = this
    const others = pieces.filter(({ shard }) => shard !== primary)
    const own = pieces.find(({ shard }) => shard === primary)!
    const options = { step: pieceSteps.parallel, mayWait: false, isDry: false, frees, checkReplies }
    const replies = new Map<number, Bytes>()
    this.begin(pieces)
    this.parallelShards = others.map(({ shard }) => shard)
    // Pieces beyond the width are prepared first. They commit nothing, because the primary piece is not among them.
    const earlier = others.splice(0, Math.max(0, pieces.length - this.width))
    if (earlier.length > 0) await this.prepareAll(earlier, options, replies)
    transactionState.mayBeApplied = true
    let sent: ReturnType<Send> = []
    const state = await this.run({ name: 'completing' }, withoutSession, ({ name }) => {
      if (name === 'resolving') return [this.resolve(emptyBytes)]
      sent = [...others, own].map(each => this.prepareOne(each, options, false, replies))
      return sent
    })
    if (state.name !== 'done') return this.withoutResult(state)
    if (replies.size === pieces.length) return replies
    // A resolver committed the attempt before it could be aborted. A trial knows its replies, and otherwise they may still be in flight.
    if (own.expected === undefined) await Promise.all(sent)
    for (const { shard, expected } of pieces) {
      const revision = this.participants.get(shard)!
      if (expected !== undefined) {
        replies.set(shard, expected)
        this.prepared.set(shard, revision)
      }
      // A late copy of a PREPARE has another revision, and other replies.
      if (!replies.has(shard) || this.prepared.get(shard) !== revision)
        throw outcomeUnknown('the reply of the transaction was lost')
    }
    return replies
  }

  private begin(pieces: readonly ShardPiece[]): void {
    // A transaction that cannot commit must not lock keys in healthy shards, not even briefly.
    for (const shard of [...pieces.map(each => each.shard), this.primary])
      if (this.steps.isUnreachable(shard)) throw new RoundhouseError('NO_LEADER', { shard })
    this.steps.leases.held.add(this.lease)
    const count = argumentsOf(pieces)
    this.width = Math.min(this.width, widthOf(this.steps.options, pieces.length, count))
    this.isLarge = count > transactionLimits.unpausedArgumentsMax
    this.hasRecords ||= pieces.some(({ piece }) =>
      piece.operations.some(({ command }) => isOnStream(this.steps.options.commands.get(command)!)),
    )
  }

  private async prepareAll(
    pieces: readonly ShardPiece[],
    options: PrepareOptions,
    replies: Map<number, Bytes>,
  ): Promise<void> {
    const byShard = new Map(pieces.map(each => [each.shard, each]))
    const first = startPreparing([...byShard.keys()], options.mayWait, Math.min(this.width, pieces.length))
    const state = await this.run(first, withoutSession, state => {
      if (state.name === 'releasing') return state.shards.map(shard => this.release(shard))
      assert(state.name === 'preparing', 'nothing is committed while preparing')
      const mayWait = state.mayWait && state.shards.length === 1
      return state.shards.map(shard => this.prepareOne(byShard.get(shard)!, options, mayWait, replies))
    })
    if (state.name === 'aborted') throw state.error
    if (state.name === 'failed') throw state.failure.error
  }

  /**
   * Commits the pieces of the given shards and releases all locks. Returns null if the attempt was aborted and another may
   * succeed. With a session, the result may be that of an earlier attempt, and this one is then aborted.
   */
  async commit(
    request: Omit<Commit, 'id' | 'participants'>,
    shards: readonly number[],
    session: Session | null,
  ): Promise<CallResult | null> {
    const { id, transactionState } = this
    const participants = new Map(shards.map(shard => [shard, this.prepared.get(shard)!]))
    this.participants = participants
    const note = withShardEpoch(request.note, this.steps.options.sharding().shardEpoch)
    const args = encodeCommit(Object.assign({ id, participants }, request, { note }))
    const facts = { hasSession: session !== null, needsReplies: request.expected.length === 0 }
    transactionState.mayBeApplied = !request.isDry
    const state = await this.run({ name: 'committing' }, facts, ({ name }) => [
      name === 'resolving' ? this.resolve(note) : this.sendCommit(args, session),
    ])
    return state.name === 'done' ? this.result : this.withoutResult(state)
  }

  /** Throws unless another attempt may succeed. */
  private withoutResult(state: State): null {
    this.transactionState.mayBeApplied &&= state.name === 'failed' && state.failure.status === 'unknown'
    if (state.name === 'failed') throw state.failure.error
    return null
  }

  /** Must be called at the end of every attempt. Releases the locks, unless the attempt has ended or has sent COMMIT. */
  abandon(): void {
    this.steps.leases.held.delete(this.lease)
    if (!mayAbort(this.state)) return
    this.state = { name: 'aborted', error: abandoned }
    this.finish('abort')
  }

  /** Follows next-steps.ts until no request is in flight. */
  private async run(first: State, facts: Omit<Facts, 'hasTime'>, send: Send): Promise<State> {
    assert(this.state.name === 'open', 'an attempt that has ended sends nothing')
    const { hasSession, needsReplies } = facts
    for (this.state = first; isPending(this.state); ) {
      const outcomes = await this.outcomesOf(send(this.state))
      // A withdrawal takes one round at a shard that has just responded, and spares the client an unknown outcome.
      const mayWithdraw = this.state.name === 'completing' && this.responsive.size > 0
      const hasTime =
        mayWithdraw || this.steps.options.clock.now() + retryMsMin < this.transactionState.deadline
      const { state, finish } = nextSteps(this.state, outcomes, { hasSession, needsReplies, hasTime })
      const isParallel = this.state.name === 'completing'
      const isCommitPoint = (isParallel || this.state.name === 'committing') && finish === 'commit'
      if (isCommitPoint && isParallel)
        this.participants = new Map(
          [...this.parallelShards!, this.primary].map(shard => [shard, this.prepared.get(shard)!]),
        )
      this.state = state
      if (finish !== undefined) this.steps.leases.held.delete(this.lease)
      if (isCommitPoint) await this.transactionState.onStage('committed')
      if (finish !== undefined) this.finish(finish, !isParallel)
    }
    return this.state
  }

  /** A PREPARE that outlasts the transaction's patience counts as one with an unknown outcome, which aborts the attempt. */
  private outcomesOf(sent: readonly Promise<CallOutcome<Verdict>>[]): Promise<CallOutcome<Verdict>[]> {
    const { patienceMs, batch } = this.transactionState
    const isPreparing = this.state.name === 'preparing' || this.state.name === 'completing'
    if (patienceMs === undefined || !isPreparing) return Promise.all(sent)
    return new Promise((resolve, reject) => {
      const outcomes = sent.map((): CallOutcome<Verdict> => tooLate)
      let left = sent.length
      const cancel = this.steps.options.clock.after(patienceMs, () => {
        for (const shard of this.preparing) batch?.late.add(shard)
        resolve([...outcomes])
      })
      for (const [i, each] of sent.entries())
        each.then(outcome => {
          outcomes[i] = outcome
          if (--left > 0) return
          cancel()
          resolve(outcomes)
        }, reject)
    })
  }

  private async prepareOne(
    given: ShardPiece,
    { step, isDry, frees, checkReplies }: PrepareOptions,
    mayWait: boolean,
    replies: Map<number, Bytes>,
  ): Promise<CallOutcome<Verdict>> {
    const { shard, piece, locks = noLocks, expected = emptyBytes } = given
    const { id, primary: primaryShard, transactionState } = this
    this.preparing.add(shard)
    if (this.isLarge) await this.steps.pause()
    const args = encodePrepare({
      id,
      mayWait,
      isDry,
      frees,
      takes: false,
      piece,
      primaryShard,
      step,
      locks,
      shards: (shard === primaryShard && this.parallelShards) || noShards,
      expected,
      mayBeWithdrawn: step === pieceSteps.parallel && shard !== primaryShard,
    })
    this.contacted.add(shard)
    const outcome = await this.steps.call(shard, prepare, args, transactionState)
    this.preparing.delete(shard)
    if (this.isDropped) void this.steps.finish(shard, { id, verdict: 'abort', revision: 0 })
    if (outcome.status === 'applied' && step === pieceSteps.parallel) this.responsive.add(shard)
    if (outcome.status === 'rejected' && step === pieceSteps.parallel && hasCode(outcome.error, 'CONFLICT'))
      this.conflicting.push(given)
    if (outcome.status !== 'applied') return outcome
    transactionState.revisions.set(shard, outcome.result.revision)
    const response = readResponse(outcome.result.reply, 1)
    if (response instanceof Error) return { status: 'rejected', error: new Rejected(response) }
    if (response.numbers[0] === 0) return { status: 'rejected', error: conflict('what it read has changed') }
    this.prepared.set(shard, response.numbers[0]!)
    if (shard !== primaryShard) this.replyBytes += response.bytes.length
    const error = checkReplies?.(this.replyBytes)
    if (error != null) return { status: 'rejected', error: new Rejected(error) }
    replies.set(shard, response.bytes)
    if (transactionState.renewedDeadline !== undefined) this.noteProgress()
    return ok
  }

  /**
   * Extends the transaction's deadline. Repeating what an earlier attempt has prepared is no progress, so conflicts still end in a timeout.
   * The deadline in the ID is never extended: the primary shard rejects a later COMMIT, because it may have removed the attempt's abort.
   */
  private noteProgress(): void {
    const { transactionState: state, prepared } = this
    if (prepared.size <= state.preparedCount || this.steps.options.clock.now() >= this.expiresMs) return
    state.preparedCount = prepared.size
    extendDeadline(state)
    this.lease.deadline = state.deadline
  }

  /** Names the revision, so that a late copy of this request cannot drop the piece that is prepared next. */
  private async release(shard: number): Promise<CallOutcome<Verdict>> {
    const revision = this.prepared.get(shard)
    if (revision === undefined) return ok
    this.prepared.delete(shard)
    const request = { id: this.id, verdict: 'release', revision } as const
    const outcome = await this.steps.finish(shard, request, this.transactionState)
    return outcome.status === 'applied' ? ok : outcome
  }

  private async sendCommit(args: readonly Bytes[], session: Session | null): Promise<CallOutcome<Verdict>> {
    const outcome = await this.steps.call(this.primary, commit, args, this.transactionState, session)
    if (outcome.status !== 'applied') return outcome
    this.result = outcome.result
    if (committedIn(outcome.result.reply)?.id !== this.id) return applied('superseded')
    // COMMIT has released the locks at the primary shard.
    this.contacted.delete(this.primary)
    return applied('committed')
  }

  private async resolve(note: Bytes): Promise<CallOutcome<Verdict>> {
    const { id, transactionState } = this
    const outcome = await this.abortUnlessCommitted(transactionState.trace)
    if (outcome.status !== 'applied') return outcome
    const { shard, isCommitted, isForgotten, logClockMs, revision } = outcome.result
    transactionState.decidingClockMs = Math.max(transactionState.decidingClockMs, logClockMs)
    transactionState.revisions.set(shard, revision)
    if (!isCommitted) return applied(isForgotten ? 'forgotten' : 'aborted')
    this.result = { reply: committedReply({ id, note, replies: emptyBytes }), revision, lagMs: 0 }
    return applied('committed')
  }

  /** The attempt must not have been acknowledged. */
  private async abortUnlessCommitted(trace?: Trace): Promise<CallOutcome<Resolution>> {
    const { id, primary, steps } = this
    if (this.parallelShards === null) return await steps.resolve(primary, id, trace)
    // The primary shard may be the one that has failed, so a shard whose leader is on this node is preferred. But a shard that has rejected
    // its piece comes first: the ID may have expired by that shard's clock, which the next attempt must know.
    const rejecting = this.conflicting.map(({ shard }) => shard)
    const shards = rejecting.length > 0 ? [Math.max(...rejecting)] : [...this.responsive]
    const shard =
      shards.find(each => steps.leaderOf(each) === steps.options.nodeId) ?? shards.at(-1) ?? primary
    const first = this.withdraw(shard, trace)
    // That shard may have failed since it responded. Any other can record the abort as well.
    const spare = [...this.responsive].find(each => steps.leaderOf(each) !== steps.leaderOf(shard))
    const { patienceMs } = this.transactionState
    const outcome = await new Promise<CallOutcome<Resolution>>((resolve, reject) => {
      const askSpare = () =>
        this.withdraw(spare!, trace).then(each => each.status === 'applied' && resolve(each), reject)
      const mayAsk = shards.length > 0 && spare !== undefined && patienceMs !== undefined
      first.finally(mayAsk ? steps.options.clock.after(patienceMs, askSpare) : null).then(resolve, reject)
    })
    if (outcome.status === 'applied') this.participants = outcome.result.participants
    return outcome
  }

  private async withdraw(shard: number, trace?: Trace): Promise<CallOutcome<Resolution>> {
    const { id, primary, steps } = this
    const outcome = await steps.decide(shard, id, aborted, trace)
    if (shard === primary || (outcome.status === 'applied' && outcome.result.prepared === null))
      return outcome
    // Recovery has counted that shard's piece, or the response was lost, so the primary shard must decide. If the first shard did record
    // the abort, nothing can commit anymore, so both shards agree.
    return await steps.decide(primary, id, aborted, trace)
  }

  /** Runs in the background. A piece that it fails to reach is left to the leader that holds it (resolver.ts). */
  private finish(how: Finish, isRecorded = true): void {
    if (how !== 'resolve') void this.finishAll(how === 'commit', isRecorded)
    else if (this.contacted.size > 0)
      void this.abortUnlessCommitted().then(async outcome => {
        if (outcome.status === 'applied') await this.finishAll(outcome.result.isCommitted, true)
      })
  }

  private async finishAll(isCommitted: boolean, isRecorded: boolean): Promise<void> {
    const { id, primary, participants, steps, contacted } = this
    this.isDropped = !isCommitted
    const finishOne = (shard: number) => {
      const revision = (isCommitted && participants.get(shard)) || 0
      return steps.finish(shard, { id, verdict: revision > 0 ? 'commit' : 'abort', revision })
    }
    // Only the finisher can record the outcome, so an unrecorded commit always uses it.
    const isHeld = isCommitted && (!isRecorded || isSmall(this.transactionState, this.isLarge))
    const committed = { id, primary, participants, isRecorded }
    const holding = isHeld
      ? this.finisher.finishAll(committed, this.hasRecords, this.transactionState.batch)
      : true
    const rest = [...contacted].filter(shard => !isHeld || !participants.has(shard))
    // Dropping a piece takes no time.
    const isPaced = isCommitted && !isHeld && contacted.size > this.width
    const outcomes = await (isPaced ? this.paced(finishOne) : Promise.all(rest.map(finishOne)))
    if ((await holding) && outcomes.every(({ status }) => status === 'applied'))
      await this.transactionState.onStage('finished')
  }

  /** Finishes `width` shards at a time. A lease keeps the leaders of the others from finishing them all at once. */
  private async paced(finishOne: (shard: number) => Promise<CallOutcome>): Promise<CallOutcome[]> {
    const { leases, options } = this.steps
    const { clock } = options
    const shards = [...this.contacted]
    const rounds = Math.ceil(shards.length / this.width)
    const preparedMs = (clock.now() - this.lease.startedMs) / rounds
    const waitMs = Math.max(finishWait.msMin, finishWait.factor * preparedMs)
    const lease = { ...this.lease, deadline: clock.now() + rounds * waitMs }
    leases.held.add(lease)
    const outcomes: Promise<CallOutcome>[] = []
    for (let from = 0; from < shards.length; from += this.width) {
      const sent = shards.slice(from, from + this.width).map(finishOne)
      outcomes.push(...sent)
      // A shard that is stalled or unavailable must not keep the keys of the later ones locked.
      await Promise.race([Promise.all(sent), sleep(clock, waitMs)])
    }
    leases.held.delete(lease)
    return await Promise.all(outcomes)
  }
}

/** Whether all pieces may be applied at once. The limits of a batch bound its work. */
export const isSmall = ({ batch }: StepScope, isLarge: boolean): boolean => batch !== undefined || !isLarge

const withoutSession = { hasSession: false, needsReplies: false }
const ok = applied<Verdict>('ok')
const tooLate = failureOf(outcomeUnknown('a shard did not respond in time'))
const abandoned = new Error('the attempt was abandoned')
