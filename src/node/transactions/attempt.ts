import { commit, prepare } from '../../commands/transactions/commands.ts'
import {
  type Commit,
  committedIn,
  committedReply,
  encodeCommit,
  encodePrepare,
  type Prepare,
  readResponse,
} from '../../commands/transactions/messages.ts'
import type { Piece } from '../../commands/transactions/piece.ts'
import { hasCode, RoundhouseError } from '../../errors.ts'
import { transactionLimits } from '../../keyspace/transactions/limits.ts'
import type { KeyLocks, Participants } from '../../keyspace/transactions/rows.ts'
import { type Bytes, emptyBytes, toLatin1 } from '../../lib/bytes.ts'
import type { CallResult, Session } from '../ports.ts'
import { isRejectedEarly, isUnknown } from '../routing/failed-calls.ts'
import { Rejected, type Steps } from './steps.ts'

/** The points between the steps of the protocol. `committed` is before any FINISH. */
export type Stage = 'locked' | 'prepared' | 'committed' | 'finished'

/** What the attempts of one transaction share. */
export interface Progress {
  /** On the node's monotonic clock. */
  readonly deadline: number
  /** A time that home's log clock is known to have reached, in ms since 1970. */
  homeClockMs: number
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
  readonly unless?: Prepare['unless']
}

/** A shard has applied its part of the call outside of a transaction (level-switch.ts). */
export class AppliedInPart extends Error {
  override readonly name = 'AppliedInPart'
}

const noLocks: KeyLocks = new Map()

/**
 * One run of two-phase commit, under its own transaction ID (commands/transactions/participant.ts).
 *
 * Invariant: a piece is dropped only if COMMIT was never sent or home has recorded the outcome. A COMMIT that is still
 * on its way can therefore never commit a transaction that has lost a piece.
 */
export class Attempt {
  readonly id: string
  readonly home: number
  readonly progress: Progress
  /** The revision of each prepared piece. */
  readonly prepared = new Map<number, number>()
  /** The shards that may hold locks. */
  private readonly contacted = new Set<number>()
  private readonly steps: Steps
  private isDecided = false

  constructor(steps: Steps, progress: Progress, home: number) {
    this.steps = steps
    this.progress = progress
    this.home = home
    const id = Buffer.alloc(16)
    id.writeUIntBE(Math.max(steps.timeMs, progress.homeClockMs) + transactionLimits.attemptMs, 0, 6)
    id.set(steps.options.random.bytes(10), 6)
    this.id = toLatin1(id)
  }

  /**
   * Prepares pieces, given in ascending order of shards, and returns their encoded replies. Throws Rejected, CONFLICT, or
   * the error of a shard that is unavailable.
   *
   * The pieces are first tried in parallel. If a key is locked, the attempt releases the higher shards, waits at that
   * shard, and then tries the rest again. It thus waits only while it holds lower shards, which rules out deadlocks.
   */
  async prepare(pieces: readonly ShardPiece[], options: PrepareOptions): Promise<Map<number, Bytes>> {
    const replies = new Map<number, Bytes>()
    const send = async (each: ShardPiece, mayWait: boolean) =>
      void replies.set(each.shard, await this.prepareOne(each, options, mayWait))
    for (let rest = pieces; rest.length > 0; ) {
      const mayWait = options.mayWait && rest.length === 1
      const results = await Promise.allSettled(rest.map(each => send(each, mayWait)))
      const errors = results.flatMap(result => (result.status === 'rejected' ? [result.reason as Error] : []))
      const fatal = errors.find(error => !hasCode(error, 'CONFLICT'))
      if (errors.length === 0) break
      if (fatal !== undefined || !options.mayWait || mayWait) throw fatal ?? errors[0]!
      const busy = results.findIndex(({ status }) => status === 'rejected')
      const higher = rest.slice(busy + 1)
      await Promise.all(higher.map(({ shard }) => this.release(shard)))
      await send(rest[busy]!, true)
      rest = higher
    }
    await this.progress.onStage(options.step === 0 ? 'locked' : 'prepared')
    return replies
  }

  private async prepareOne(
    { shard, piece, locks = noLocks }: ShardPiece,
    { step, isDry, frees, unless }: PrepareOptions,
    mayWait: boolean,
  ): Promise<Bytes> {
    const { id, home, progress } = this
    const args = encodePrepare({ id, mayWait, isDry, frees, takes: false, piece, home, step, locks, unless })
    this.contacted.add(shard)
    const { reply, revision } = await this.steps.send(shard, prepare, args, progress.deadline)
    progress.revisions.set(shard, revision)
    const response = readResponse(reply, 1)
    if (response instanceof Error) throw new Rejected(response)
    if (response.numbers[0] === 0) throw new AppliedInPart()
    this.prepared.set(shard, response.numbers[0]!)
    return response.bytes
  }

  /** Names the revision, so that a late copy of this request cannot drop the piece that is prepared next. */
  private async release(shard: number): Promise<void> {
    const revision = this.prepared.get(shard)
    if (revision === undefined) return
    this.prepared.delete(shard)
    await this.steps.finish(shard, { id: this.id, verdict: 'release', revision }, this.progress.deadline)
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
    const { id, home, steps, progress } = this
    const participants = new Map(shards.map(shard => [shard, this.prepared.get(shard)!]))
    const args = encodeCommit(Object.assign({ id, participants }, request))
    this.isDecided = true
    const send = () => steps.send(home, commit, args, progress.deadline, session)
    let result: CallResult
    try {
      result = await send()
    } catch (error) {
      const recovered = await this.recover(error as Error, request.note, session)
      if (recovered === null || session === null || request.expected.length > 0) return recovered
      // The outcome lacks the replies of the home piece. The session has stored them.
      return send().catch(unknownOutcome)
    }
    if (committedIn(result.reply)?.id !== id) this.resolveInBackground()
    else {
      await progress.onStage('committed')
      this.contacted.delete(home)
      this.finish(participants)
    }
    return result
  }

  private async recover(error: Error, note: Bytes, session: Session | null): Promise<CallResult | null> {
    const { progress } = this
    const isConflict = hasCode(error, 'CONFLICT')
    // No copy of COMMIT can take effect, so the pieces are dropped without a record at home, which may be unavailable.
    if (isRejectedEarly(error) && !isConflict) {
      this.finish(new Map())
      throw error
    }
    const hasTime = this.steps.options.clock.now() + retryMsMin < progress.deadline
    // Unless a session has stored the rejection of the home piece, a delayed copy of COMMIT could still succeed.
    const isUnstored = session === null && !isUnknown(error) && !isRejectedEarly(error)
    if (!isConflict && !isUnstored && !(isUnknown(error) && hasTime)) {
      this.resolveInBackground()
      throw error
    }
    const outcome = await this.steps.resolve(this.home, this.id).catch(unknownOutcome)
    this.finish(outcome.participants)
    progress.homeClockMs = outcome.logClockMs
    progress.revisions.set(this.home, outcome.revision)
    const { revision } = outcome
    if (outcome.isCommitted)
      return { reply: committedReply({ id: this.id, note, replies: emptyBytes }), revision, lagMs: 0 }
    if (isUnstored || (outcome.isForgotten && !isConflict)) throw error
    return null
  }

  private resolveInBackground(): void {
    if (this.contacted.size === 0) return
    this.steps
      .resolve(this.home, this.id)
      .then(({ participants }) => this.finish(participants), leaveToResolver)
  }

  /** Releases the locks unless `commit` has been called, which takes care of them. */
  abandon(): void {
    if (!this.isDecided) this.finish(new Map())
    this.isDecided = true
  }

  /** The client does not wait for this, because a read that arrives before FINISH waits for the lock. */
  private finish(committed: Participants): void {
    const finished = [...this.contacted].map(shard => {
      const revision = committed.get(shard) ?? 0
      return this.steps.finish(shard, { id: this.id, verdict: revision > 0 ? 'commit' : 'abort', revision })
    })
    Promise.all(finished).then(() => this.progress.onStage('finished'), leaveToResolver)
  }
}

/** With less time than this, another attempt is pointless. */
const retryMsMin = 200

function unknownOutcome(cause: Error): never {
  throw new RoundhouseError('OUTCOME_UNKNOWN', { why: cause.message })
}

/** The leader that holds a piece resolves it when it has become old (resolver.ts). */
function leaveToResolver(): void {}
