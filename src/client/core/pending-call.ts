/**
 * Sends a request as a unary call: first to the leader of its key, then to other nodes, until its timeout. Nodes
 * forward requests as needed. A write without a session is not retried after an interrupted call, and its outcome is
 * then unknown.
 */

import { Metadata } from '@grpc/grpc-js'
import { type SequenceNumber, sessionHeader, sessionText } from '../../base/api/sessions.ts'
import { Aborts } from './aborts.ts'
import { type AttemptResult, aborted, destroyedError, givenUp } from './call.ts'
import { CallError } from './call-error.ts'
import { publishRetry, traced } from './diagnostics.ts'
import type { Engine } from './engine.ts'
import { type Attempt, type Failure, isOfSession, unreachable } from './failure.ts'
import type { Stub, UnaryMethod } from './node-connection.ts'
import type { NodeLink } from './node-link.ts'
import {
  hasTimeForAttempt,
  isTooLateToWrite,
  mayRetry,
  nextAttemptMs,
  recordFailure,
  retryPauseMs,
} from './retry.ts'

type Send<Response> = (
  link: NodeLink,
  timeoutMs: number,
  signal: AbortSignal,
  number?: SequenceNumber | null,
) => Promise<Attempt<Response>>

export interface PendingCall<Response> {
  /** The name in errors, in uppercase. It may be empty. */
  readonly name: string
  /** The key, or the number of the database, whose leader is tried first. Null for any node. */
  readonly key: Buffer | number | null
  readonly access: 'read' | 'write'
  readonly isRepeatable: boolean
  /** How long to wait for a node before trying another one. The default is the client's setting. */
  readonly attemptMs?: number | undefined
  readonly deadlineMs: number
  readonly signal: AbortSignal
  readonly send: Send<Response>
}

/** The result of a call, for callers that build their own errors. */
export type Outcome<Response> =
  | { readonly ok: true; readonly response: Response }
  | { readonly ok: false; readonly tried: AttemptResult }

/** Rejects only if `send` throws. An aborted call ends soon after the abort, with whatever is known by then. */
export async function deliver<Response>(
  engine: Engine,
  {
    name,
    key,
    access,
    isRepeatable,
    deadlineMs,
    signal,
    send,
    attemptMs = engine.retry.attemptMs,
  }: PendingCall<Response>,
): Promise<Outcome<Response>> {
  const tried = {
    command: name,
    startedMs: performance.now(),
    attempts: 0,
    last: null as Failure | null,
    undecided: null as Failure | null,
  }
  let address: string | null = null
  let limitMs = attemptMs
  for (let tries = 1; ; tries++) {
    const link: NodeLink | null = await engine.nodes.nodeFor(key, address)
    const sentMs = performance.now()
    const leftMs = deadlineMs - sentMs
    if (signal.aborted || (tries > 1 && !hasTimeForAttempt(deadlineMs))) return { ok: false, tried }
    let failure = unreachable('any node', 'no connection')
    if (link !== null) {
      if (access === 'write' && isTooLateToWrite(tried, tried.startedMs, deadlineMs))
        return { ok: false, tried }
      address = link.address
      tried.attempts++
      // A call that cannot be retried gets the whole timeout, because an election outlasts one attempt.
      const waitMs = isRepeatable ? Math.min(limitMs, leftMs) : leftMs
      const attempt = await send(link, Math.max(1, waitMs), signal)
      if (attempt.ok) {
        link.noteContact()
        return attempt
      }
      failure = attempt.failure
      limitMs = nextAttemptMs(limitMs, sentMs)
      if (failure.isFromNode) link.noteContact()
      else {
        link.timedOut(sentMs)
        link.suspect()
      }
      engine.nodes.doubt(key, address)
    }
    recordFailure(tried, access, failure)
    const pauseMs = retryPauseMs(engine.retry, tries, failure, deadlineMs)
    if (pauseMs === null || !mayRetry(tried, isRepeatable)) return { ok: false, tried }
    publishRetry(name, link?.address ?? null, failure)
    if (pauseMs > 0) await new Promise(resolve => setTimeout(resolve, pauseMs))
  }
}

export interface Deadline {
  readonly timeoutMs: number
  readonly signal: AbortSignal | null
  /** See `CallSpec`. */
  readonly isContinuation?: boolean | undefined
}

export interface RequestOptions
  extends Deadline,
    Pick<PendingCall<unknown>, 'name' | 'access' | 'attemptMs'> {
  readonly key?: Buffer | number | null
  /** For a write: true if it is idempotent. */
  readonly isRepeatable?: boolean
  /** If true, the request is sent under a session, so it can be retried and takes effect only once. */
  readonly isAdministrative?: boolean
  readonly bytes?: number
}

/** Shared by all clients, because one signal may be passed to several. */
const aborts = new Aborts()

/** Sends one request within the client's limits. Rejects with CallError. */
export function sendRequest<Response>(
  engine: Engine,
  options: RequestOptions,
  send: Send<Response>,
): Promise<Response> {
  return traced({ command: options.name }, () => runRequest(engine, options, send))
}

async function runRequest<Response>(
  engine: Engine,
  {
    name,
    access,
    attemptMs,
    key = null,
    isRepeatable = true,
    isAdministrative = false,
    bytes = 0,
    timeoutMs,
    signal,
    isContinuation,
  }: RequestOptions,
  send: Send<Response>,
): Promise<Response> {
  const end = new AbortController()
  let isDestroyed = false
  const call = {
    destroy: () => {
      isDestroyed = true
      end.abort()
    },
  }
  const rejection = engine.enter(call, { name, bytes, signal, isContinuation })
  if (rejection !== null) throw rejection
  const unlisten = signal === null ? null : aborts.listen(signal, () => end.abort())
  let taken: SequenceNumber | null = null
  try {
    const deadlineMs = performance.now() + timeoutMs
    const sendWith = (number: SequenceNumber | null) =>
      deliver(engine, {
        name,
        key,
        access,
        isRepeatable: isRepeatable || number !== null,
        attemptMs,
        deadlineMs,
        signal: end.signal,
        send: (link, timeoutMs, signal) => send(link, timeoutMs, signal, number),
      })
    if (isAdministrative) taken = await engine.sequence(end.signal)
    let outcome = await sendWith(taken)
    if (taken !== null && !outcome.ok && isRejectedForSession(outcome.tried)) outcome = await sendWith(null)
    if (outcome.ok) return outcome.response
    const { tried } = outcome
    const ending = { access, isSent: false, ...tried }
    // A final error is reported even if the call was aborted meanwhile.
    const isRejected = tried.last?.retry === 'never' && tried.undecided === null
    if (isDestroyed && !isRejected) throw destroyedError(ending)
    if (signal?.aborted && !isRejected) throw aborted(name, signal, ending)
    throw givenUp(tried)
  } finally {
    taken?.settle()
    unlisten?.()
    engine.leave(call, bytes)
  }
}

const isRejectedForSession = ({ last, undecided }: AttemptResult) =>
  last !== null && isOfSession(last) && undecided === null

/** For `sendRequest`: sends the same request to whichever node is selected. */
export function unary<Service, Request, Response>(
  service: Stub<Service>,
  method: (service: Service) => UnaryMethod<Request, Response>,
  request: Request,
): Send<Response> {
  return (link, timeoutMs, signal, number) => {
    const metadata = new Metadata()
    if (number != null) metadata.set(sessionHeader, sessionText(number))
    return link.call(service, method, request, timeoutMs, signal, undefined, metadata)
  }
}

/**
 * Sends a write to one shard under a session, so that it can be retried. If it is rejected only because of the session,
 * it was not applied, and it is sent once more without a session.
 */
export async function sendWrite<Response>(
  engine: Engine,
  facts: Omit<RequestOptions, 'access' | 'isRepeatable'>,
  send: (number: SequenceNumber | null) => Send<Response>,
): Promise<Response> {
  const number = await engine.sequence(facts.signal)
  if (number === null) throw aborted(facts.name, facts.signal!)
  try {
    return await sendRequest(engine, { access: 'write', ...facts }, send(number))
  } catch (error) {
    if (!(error instanceof CallError && error.outcome === 'refused' && isOfSession(error))) throw error
  } finally {
    number.settle()
  }
  return await sendRequest(engine, { ...facts, access: 'write', isRepeatable: false }, send(null))
}
