import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, emptyBytes, toLatin1 } from '../../../base/lib/bytes.ts'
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
} from '../../../core/commands/transactions/messages.ts'
import type { Piece } from '../../../core/commands/transactions/piece.ts'
import { transactionLimits } from '../../../core/keyspace/transactions/limits.ts'
import { type KeyLocks, noLocks, type Participants } from '../../../core/keyspace/transactions/rows.ts'
import type { CallResult, Session } from '../ports.ts'
import { applied, type CallOutcome } from '../routing/call-outcome.ts'
import type { Lease } from './leases.ts'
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
import type { StepScope } from './steps.ts'
import { Rejected, type Steps } from './steps.ts'
import { argumentsOf, extendDeadline, widthOf } from './width.ts'

/** The points between the steps of the protocol. `committed` is before any FINISH. */
export type Stage = 'locked' | 'prepared' | 'committed' | 'finished'

/** What the attempts of one transaction share. */
export interface TransactionState extends StepScope {
  /** A trial extends it, and so does each piece of a large transaction (`extendDeadline`). */
  deadline: number
  /** The most pieces that one attempt has prepared. */
  preparedCount: number
  /** For each shard that a trial has read at its leader, the revision and log clock there. */
  leaderStates?: Map<number, Pick<Read, 'sinceRevision' | 'sinceMs'>>
  /** A time that the primary shard's log clock is known to have reached, in ms since 1970. */
  primaryClockMs: number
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
}

export interface PrepareOptions {
  /** 0 only locks, and 1 stores the pieces. */
  readonly step: 0 | 1
  readonly mayWait: boolean
  readonly isDry: boolean
  readonly frees: boolean
}

/** With less time than this, another attempt is pointless. */
const retryMsMin = 200

/** The next shards get FINISH after this multiple of the time that as many took to prepare, but not before `msMin`. */
const finishWait = { factor: 4, msMin: 2_000 } as const

/** Sends the requests of a state. */
type Send = (state: Pending) => Promise<CallOutcome<Verdict>>[]

/**
 * One run of two-phase commit, under its own transaction ID. It sends the requests and keeps their responses. next-steps.ts
 * makes every decision, and commands/transactions/participant.ts is the shards' side.
 */
export class Attempt {
  readonly id: string
  /** The shard that decides the outcome. */
  readonly primary: number
  readonly transactionState: TransactionState
  /** The revision of each prepared piece. */
  readonly prepared = new Map<number, number>()
  /** The shards that may hold locks. */
  private readonly contacted = new Set<number>()
  private readonly steps: Steps
  private readonly lease: Lease
  /** When its ID expires, on the monotonic clock. */
  private readonly expiresMs: number
  private state: State = { name: 'open' }
  /** The most shards that prepare or finish at a time. */
  private width = Number.POSITIVE_INFINITY
  /** Its pieces are encoded in separate increments, however small each is. */
  private isLarge = false
  /** The pieces that a commit applies. */
  private participants: Participants = new Map()
  /** The latest result from the primary shard. */
  private result: CallResult | null = null

  constructor(steps: Steps, state: TransactionState, primary: number) {
    this.steps = steps
    this.transactionState = state
    this.primary = primary
    const id = Buffer.alloc(16)
    const { clock, timeoutMsMax } = steps.options
    // A large transaction has more time than a call, and its attempts must last as long.
    const addedMs = Math.max(0, Math.floor(state.deadline - clock.now() - timeoutMsMax))
    id.writeUIntBE(Math.max(steps.timeMs, state.primaryClockMs) + transactionLimits.attemptMs + addedMs, 0, 6)
    id.set(steps.options.random.bytes(10), 6)
    this.id = toLatin1(id)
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
    const byShard = new Map(pieces.map(each => [each.shard, each]))
    const shards = [...byShard.keys()]
    // A transaction that cannot commit must not lock keys in healthy shards, not even briefly.
    this.steps.requireQuorums([...shards, this.primary])
    const { held } = this.steps.leases
    held.add(this.lease)
    const replies = new Map<number, Bytes>()
    const facts = { hasSession: false, needsReplies: false }
    const count = argumentsOf(pieces)
    this.width = Math.min(this.width, widthOf(this.steps.options, shards.length, count))
    this.isLarge = count > transactionLimits.unpausedArgumentsMax
    const first = startPreparing(shards, options.mayWait, Math.min(this.width, shards.length))
    const state = await this.run(first, facts, state => {
      if (state.name === 'releasing') return state.shards.map(shard => this.release(shard))
      assert(state.name === 'preparing', 'nothing is committed while preparing')
      const mayWait = state.mayWait && state.shards.length === 1
      return state.shards.map(shard => this.prepareOne(byShard.get(shard)!, options, mayWait, replies))
    })
    if (state.name === 'aborted') throw state.error
    if (state.name === 'failed') throw state.failure.error
    const stopped = this.transactionState.onStage(options.step === 0 ? 'locked' : 'prepared')
    if (stopped !== undefined) {
      // A coordinator that has stopped renews nothing.
      held.delete(this.lease)
      await stopped
      held.add(this.lease)
    }
    return replies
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
    const args = encodeCommit(Object.assign({ id, participants }, request))
    const facts = { hasSession: session !== null, needsReplies: request.expected.length === 0 }
    transactionState.mayBeApplied = !request.isDry
    const state = await this.run({ name: 'committing' }, facts, ({ name }) => [
      name === 'resolving' ? this.resolve(request.note) : this.sendCommit(args, session),
    ])
    if (state.name === 'done') return this.result
    transactionState.mayBeApplied &&= state.name === 'failed' && state.failure.status === 'unknown'
    if (state.name === 'failed') throw state.failure.error
    return null
  }

  /** Must be called at the end of every attempt. Releases the locks, unless it has ended or has sent COMMIT. */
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
      const outcomes = await Promise.all(send(this.state))
      const hasTime = this.steps.options.clock.now() + retryMsMin < this.transactionState.deadline
      const { state, finish } = nextSteps(this.state, outcomes, { hasSession, needsReplies, hasTime })
      const isCommitPoint = this.state.name === 'committing' && finish === 'commit'
      this.state = state
      if (finish !== undefined) this.steps.leases.held.delete(this.lease)
      if (isCommitPoint) await this.transactionState.onStage('committed')
      if (finish !== undefined) this.finish(finish)
    }
    return this.state
  }

  private async prepareOne(
    { shard, piece, locks = noLocks }: ShardPiece,
    { step, isDry, frees }: PrepareOptions,
    mayWait: boolean,
    replies: Map<number, Bytes>,
  ): Promise<CallOutcome<Verdict>> {
    const { id, primary: primaryShard, transactionState } = this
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
    })
    this.contacted.add(shard)
    const outcome = await this.steps.call(shard, prepare, args, transactionState)
    if (outcome.status !== 'applied') return outcome
    transactionState.revisions.set(shard, outcome.result.revision)
    const response = readResponse(outcome.result.reply, 1)
    if (response instanceof Error) return { status: 'rejected', error: new Rejected(response) }
    this.prepared.set(shard, response.numbers[0]!)
    replies.set(shard, response.bytes)
    if (transactionState.renewedDeadline !== undefined) this.noteProgress()
    return ok
  }

  /**
   * Repeating what an earlier attempt has prepared is no progress, so conflicts still end in a timeout. The deadline in the ID is
   * never extended: the primary shard rejects a later COMMIT, because it may have removed the abort of the attempt by then.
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
    const { id, primary, transactionState } = this
    const outcome = await this.steps.resolve(primary, id, transactionState.trace)
    if (outcome.status !== 'applied') return outcome
    const { isCommitted, isForgotten, logClockMs, revision } = outcome.result
    transactionState.primaryClockMs = logClockMs
    transactionState.revisions.set(primary, revision)
    if (!isCommitted) return applied(isForgotten ? 'forgotten' : 'aborted')
    this.result = { reply: committedReply({ id, note, replies: emptyBytes }), revision, lagMs: 0 }
    return applied('committed')
  }

  /** Runs in the background. A piece that it fails to reach is left to the leader that holds it (resolver.ts). */
  private finish(how: Finish): void {
    const { id, steps, contacted } = this
    const finishAll = async (isCommitted: boolean) => {
      const finishOne = (shard: number) => {
        const revision = (isCommitted && this.participants.get(shard)) || 0
        return steps.finish(shard, { id, verdict: revision > 0 ? 'commit' : 'abort', revision })
      }
      // Dropping a piece takes no time.
      const isPaced = isCommitted && contacted.size > this.width
      const outcomes = await (isPaced ? this.paced(finishOne) : Promise.all([...contacted].map(finishOne)))
      if (outcomes.every(({ status }) => status === 'applied'))
        await this.transactionState.onStage('finished')
    }
    if (how !== 'resolve') void finishAll(how === 'commit')
    else if (contacted.size > 0)
      void steps.resolve(this.primary, id).then(async outcome => {
        if (outcome.status === 'applied') await finishAll(outcome.result.isCommitted)
      })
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

const ok = applied<Verdict>('ok')
const abandoned = new Error('the attempt was abandoned')
