/**
 * Sends requests to the meta shard, across elections. An administrative call acts once, in the same way as a data command: the
 * one entry that decides it carries a session, which stores the reply for every later copy (keyspace/sessions.ts).
 *
 * The session is the client's, so a retry at another node and a copy that was delayed on its way here find the same reply. For
 * a caller without one, this node creates a session that covers its own attempts.
 */
import { hasCode, isErrorCode, isTransient, outcomeUnknown, RemoteError } from '../../../base/errors.ts'
import { type Clock, sleep } from '../../../base/lib/clock.ts'
import type { Random } from '../../../base/lib/prng.ts'
import { metaCommands } from '../../../core/metadata/commands.ts'
import type { Settlement } from '../../../core/metadata/settlements.ts'
import { Component } from '../part.ts'
import type { Pauses } from '../pauses.ts'
import type { Session } from '../ports.ts'
import { afterUnknown, type Failure, failureOf, withDoubtShown } from '../routing/call-outcome.ts'
import type { Decision, MetaPlan, Once } from './ports.ts'

export interface MetaRequestsOptions {
  readonly clock: Clock
  readonly random: Random
  readonly pauses: Pick<Pauses, 'count'>
  readonly timeoutMsMax: number
  /** The cluster time in ms since 1970, or 0 while it is unknown. */
  readonly timeMs: () => number
  /** Makes one attempt (`Controller.execute`). With `once`, it resolves with a `Decision`. */
  readonly send: <Response>(command: string, request: unknown, once?: Once) => Promise<Response>
}

/** An attempt fails only if a conflicting change has succeeded. */
const attemptsMax = 1_024
const retryPauseMs = 100
/** A leader accepts an attempt only for this long, so that an attempt which its sender has abandoned cannot take effect much later. */
const validMs = 5_000

export class MetaRequests extends Component<MetaRequestsOptions> {
  /** For a read, or a write that does no harm however late it is repeated. */
  execute<Response>(command: string, request: unknown): Promise<Response> {
    const send = () => this.options.send<Response>(command, request)
    return metaCommands.get(command)?.access === 'read' ? this.retry(send) : this.retryWrite(send, false)
  }

  /** Repeats `work` after transient errors, until the timeout. */
  async retry<Response>(work: () => Promise<Response>): Promise<Response> {
    const { clock, timeoutMsMax } = this.options
    const untilMs = clock.now() + timeoutMsMax
    for (;;) {
      try {
        return await work()
      } catch (error) {
        if (!isTransient(error) || clock.now() > untilMs) throw error
        await sleep(clock, retryPauseMs)
        if (clock.now() > untilMs + retryPauseMs) throw error
      }
    }
  }

  /** An attempt whose outcome is unknown may still commit, so a later error such as NO_META_LEADER must not be reported in its place. */
  private async retryWrite<Response>(send: () => Promise<Response>, hasSession: boolean): Promise<Response> {
    let failure: Failure | undefined
    const noteFailure = (error: Error): never => {
      const later = failureOf(error)
      failure = failure?.status === 'unknown' ? afterUnknown(failure, later, hasSession) : later
      throw error
    }
    try {
      return await this.retry(() => send().catch(noteFailure))
    } catch (error) {
      throw failure === undefined ? error : withDoubtShown(failure).error
    }
  }

  /**
   * Runs an administrative call. `plan` reads and checks, and must change nothing. If the decision `isRepeated`, another copy of the call
   * has made it, and the state that this `plan` has read may differ from the state that the decision was about.
   */
  async decide<Response>(
    session: Session | null,
    plan: () => MetaPlan<Response> | Promise<MetaPlan<Response>>,
  ): Promise<Decision<Response>> {
    const pauses = this.options.pauses.count
    for (let attempt = 0; attempt < attemptsMax; attempt++) {
      let planned: MetaPlan<Response>
      try {
        planned = await plan()
      } catch (error) {
        // The caller acts on this error, so no later copy may succeed. The error may also be due to an earlier copy's success.
        if (session === null || !hasCode(error) || isTransient(error)) throw error
        return this.settle(session, { error: { code: error.code, message: error.message } }, error)
      }
      if (!('command' in planned)) {
        if (session === null) return { response: planned.response, isRepeated: false }
        return this.settle(session, { response: planned.response })
      }
      const { command, request, isOutdated } = planned
      const isGivenUp = () => session === null && this.options.pauses.count !== pauses
      const decision = unsettled(
        await this.sendOnce<Response>(session ?? this.newSession(), command, request, isGivenUp),
      )
      if (decision.isRepeated || isOutdated?.(decision.response) !== true) return decision
    }
    throw outcomeUnknown('other requests keep conflicting with this one')
  }

  /** Whether another copy of the call has already been decided. A plan that has to change something itself must check this first. */
  async isDecided(session: Session | null): Promise<boolean> {
    if (session === null) return false
    return (await this.sendOnce(session, 'META.SETTLE', { isProbe: true } satisfies Settlement)).isRepeated
  }

  /** Stores the outcome of a call that has changed nothing, unless its session already has one. */
  private async settle<Response>(
    session: Session,
    outcome: Settlement,
    error?: Error,
  ): Promise<Decision<Response>> {
    const decision = await this.sendOnce<Response>(session, 'META.SETTLE', outcome)
    if (error !== undefined && !decision.isRepeated) throw error
    return unsettled(decision)
  }

  /** Without `isGivenUp`, a node that has been paused would act for a caller that has long since repeated the call elsewhere. */
  private sendOnce<Response>(
    { id, sequence, ackedBelow }: Session,
    command: string,
    request: object,
    isGivenUp = () => false,
  ): Promise<Decision<Response>> {
    const { send, timeMs } = this.options
    const session = Buffer.from(id).toString('hex')
    const attempt = async () => {
      if (isGivenUp()) return null
      const untilMs = timeMs() === 0 ? undefined : Math.ceil(timeMs() + validMs)
      return send<Decision<Response>>(command, request, { session, sequence, ackedBelow, untilMs })
    }
    return this.retryWrite(attempt, true).then(decision => {
      if (decision !== null) return decision
      throw outcomeUnknown('this node was paused during the call')
    })
  }

  /** A session with one write leaves only a receipt. */
  private newSession(): Session {
    const { clock, random, timeMs } = this.options
    const id = Buffer.alloc(16)
    id.writeUIntBE(Math.floor(timeMs() || clock.wall()), 0, 6)
    for (const at of [6, 11]) id.writeUIntBE(random.below(2 ** 40), at, 5)
    return { id, sequence: 1, ackedBelow: 1 }
  }
}

/** Turns the reply of META.SETTLE back into the outcome that it stands for. */
function unsettled<Response>(decision: Decision<Response>): Decision<Response> {
  const { settled } = (decision.response ?? {}) as { readonly settled?: Settlement }
  if (settled === undefined) return decision
  const { error, response } = settled
  if (error === undefined) return { response: response as Response, isRepeated: decision.isRepeated }
  throw new RemoteError(isErrorCode(error.code) ? error.code : 'INVALID_ARGUMENT', error.message)
}
