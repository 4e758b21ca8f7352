/**
 * A request that travels alone, in a call of its own: to the leader of its key first, then to nodes that answer, until its
 * time is up. Nodes pass on what is not theirs. What may not be sent twice (it is neither a read, nor under a session) is
 * given up as unknown when a call breaks off.
 */

import type { SequenceNumber } from '../../api/sessions.ts'
import { Aborts } from './aborts.ts'
import { type AttemptResult, aborted, cutOff, givenUp } from './call.ts'
import { CallError } from './call-error.ts'
import type { Engine } from './engine.ts'
import { type Attempt, type Failure, isOfSession, unreachable } from './failure.ts'
import type { NodeLink } from './node-link.ts'
import { hasTimeForAttempt, mayRetry, recordFailure, retryPauseMs } from './retry.ts'
import type { Stub, UnaryMethod } from './wire.ts'

type Send<Answer> = (link: NodeLink, timeoutMs: number, signal: AbortSignal) => Promise<Attempt<Answer>>

export interface PendingCall<Answer> {
  /** For errors, upper case; empty: none. */
  readonly name: string
  /** Whose leader is asked first. null: any node is as good. */
  readonly key: Buffer | null
  readonly access: 'read' | 'write'
  readonly isRepeatable: boolean
  /** When a node that does not answer is given up; that of the client by default. */
  readonly attemptMs?: number
  readonly deadlineMs: number
  readonly signal: AbortSignal
  readonly send: Send<Answer>
}

/** How a call came out, for those who decide what that means. */
export type Outcome<Answer> =
  | { readonly ok: true; readonly answer: Answer }
  | { readonly ok: false; readonly tried: AttemptResult }

/** Rejects with what `send` throws alone. An aborted one ends soon after, whatever was learnt. */
export async function deliver<Answer>(
  engine: Engine,
  { name, key, access, isRepeatable, deadlineMs, signal, send, ...options }: PendingCall<Answer>,
): Promise<Outcome<Answer>> {
  const { attemptMs = engine.retry.attemptMs } = options
  const tried = {
    command: name,
    startedMs: performance.now(),
    attempts: 0,
    last: null as Failure | null,
    undecided: null as Failure | null,
  }
  let address: string | null = null
  for (let tries = 1; ; tries++) {
    const link = await engine.nodes.nodeFor(key, address)
    const askedMs = performance.now()
    const leftMs = deadlineMs - askedMs
    if (signal.aborted || (tries > 1 && !hasTimeForAttempt(deadlineMs))) return { ok: false, tried }
    let failure = unreachable('any node', 'no connection')
    if (link !== null) {
      address = link.address
      tried.attempts++
      // What can't be tried again is waited for: an election takes longer than one attempt.
      const waitMs = isRepeatable ? Math.min(attemptMs, leftMs) : leftMs
      const attempt = await send(link, Math.max(1, waitMs), signal)
      if (attempt.ok) {
        link.heard()
        return attempt
      }
      failure = attempt.failure
      if (failure.isHeard) link.heard()
      else {
        link.timedOut(askedMs)
        link.suspect()
      }
      engine.nodes.doubt(key, address)
    }
    recordFailure(tried, access, failure)
    const pauseMs = retryPauseMs(engine.retry, tries, failure, deadlineMs)
    if (pauseMs === null || !mayRetry(tried, isRepeatable)) return { ok: false, tried }
    if (pauseMs > 0) await new Promise(resolve => setTimeout(resolve, pauseMs))
  }
}

export interface Deadline {
  readonly timeoutMs: number
  readonly signal: AbortSignal | null
}

export interface AskFacts extends Deadline, Pick<PendingCall<unknown>, 'name' | 'access' | 'attemptMs'> {
  readonly key?: Buffer | null
  /** Of a write: twice is as good as once. */
  readonly isRepeatable?: boolean
  readonly bytes?: number
}

/** Of all clients: a signal may be given to several. */
const aborts = new Aborts()

/** One call of one caller. Rejects with CallError. */
export async function ask<Answer>(
  engine: Engine,
  { key = null, isRepeatable = true, bytes = 0, timeoutMs, signal, ...facts }: AskFacts,
  send: Send<Answer>,
): Promise<Answer> {
  const { name, access } = facts
  const end = new AbortController()
  let isDestroyed = false
  const call = {
    destroy: () => {
      isDestroyed = true
      end.abort()
    },
  }
  const refusal = engine.enter(call, { name, bytes, signal })
  if (refusal !== null) throw refusal
  const unlisten = signal === null ? null : aborts.listen(signal, () => end.abort())
  try {
    const outcome = await deliver(engine, {
      ...{ ...facts, key, isRepeatable, signal: end.signal, send },
      deadlineMs: performance.now() + timeoutMs,
    })
    if (outcome.ok) return outcome.answer
    const { tried } = outcome
    const ending = { access, isSent: false, ...tried }
    // What it was refused with for good is known, whatever came meanwhile.
    const isRefused = tried.last?.retry === 'never' && tried.undecided === null
    if (isDestroyed && !isRefused) throw cutOff(ending)
    if (signal?.aborted && !isRefused) throw aborted(name, signal, ending)
    throw givenUp(tried)
  } finally {
    unlisten?.()
    engine.leave(call, bytes)
  }
}

/** For `ask`: a call as it is, to whichever node. */
export function unary<Service, Request, Answer>(
  service: Stub<Service>,
  method: (service: Service) => UnaryMethod<Request, Answer>,
  request: Request,
): Send<Answer> {
  return (link, timeoutMs, signal) => link.call(service, method, request, timeoutMs, signal)
}

/**
 * A write to one shard under a session, so that it may be repeated. Where it is refused for its session alone it was not
 * applied, and goes without one: once.
 */
export async function askOnce<Answer>(
  engine: Engine,
  facts: Omit<AskFacts, 'access' | 'isRepeatable'>,
  send: (number: SequenceNumber | null) => Send<Answer>,
): Promise<Answer> {
  const number = await engine.sequence(facts.signal)
  if (number === null) throw aborted(facts.name, facts.signal!)
  try {
    return await ask(engine, { ...facts, access: 'write' }, send(number))
  } catch (error) {
    if (!(error instanceof CallError && error.outcome === 'refused' && isOfSession(error))) throw error
  } finally {
    number.settle()
  }
  return await ask(engine, { ...facts, access: 'write', isRepeatable: false }, send(null))
}
