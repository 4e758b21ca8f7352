/**
 * The coordinator's side of the commit protocol, as a pure function from a state and the outcomes of its requests to the next
 * steps. attempt.ts sends the requests, and docs/internals/transactions.md explains the protocol.
 *
 * Invariant: a piece is dropped only if the transaction cannot commit, because some piece was never sent or because a shard
 * has recorded its abort. A piece that is still on its way can therefore never commit a transaction that has lost another.
 */

import { hasCode, outcomeUnknown, reasonIn } from '../../../base/errors.ts'
import { assert } from '../../../base/lib/assert.ts'
import { conflict } from '../../../core/commands/transactions/participant.ts'
import type { CallOutcome, Failure } from '../routing/call-outcome.ts'

/** A state that waits for the outcomes of its requests. Shards are in ascending order. */
export type Pending =
  /** PREPARE at each of `shards`. `later` follow once these are prepared. */
  | {
      readonly name: 'preparing'
      readonly shards: readonly number[]
      readonly later: readonly number[]
      readonly mayWait: boolean
      /** The most shards that prepare at a time. */
      readonly width: number
    }
  /** FINISH at each of `shards`, so that the attempt can wait for a lock at a lower shard, where it continues with `next`. */
  | { readonly name: 'releasing'; readonly shards: readonly number[]; readonly next: State }
  /** COMMIT at the primary shard. */
  | { readonly name: 'committing' }
  /** PREPARE at the remaining shards of a parallel commit, of which the primary shard is the last. */
  | { readonly name: 'completing' }
  /** RESOLVE at the primary shard, or DECIDE at any shard of a parallel commit, after the last step has ended with `cause`. */
  | { readonly name: 'resolving'; readonly cause: Failure }
  /** COMMIT again, to get the replies that the session has stored. */
  | { readonly name: 'fetching' }

export type State =
  | Pending
  /** No request is in flight. The attempt may prepare more, commit, or abort. */
  | { readonly name: 'open' }
  /** The primary shard has returned a result: that of this attempt, or the one that the session had stored. */
  | { readonly name: 'done' }
  /** Nothing was applied, and another attempt may succeed. */
  | { readonly name: 'aborted'; readonly error: Error }
  | { readonly name: 'failed'; readonly failure: Failure }

/** What a shard reports when it has applied a request. */
export type Verdict =
  /** PREPARE and FINISH. */
  | 'ok'
  /** COMMIT and RESOLVE: this attempt has committed. */
  | 'committed'
  /** COMMIT: the session holds the result of another attempt. */
  | 'superseded'
  /** RESOLVE: this attempt has not committed and never will. */
  | 'aborted'
  /** RESOLVE: the outcome may have been removed. No piece remains to apply, but the attempt may have committed. */
  | 'forgotten'

/**
 * How the pieces are finished. The client does not wait for this, because a read that arrives earlier waits for the lock.
 * - `commit`: apply them.
 * - `abort`: drop them.
 * - `resolve`: get the outcome from the primary shard first.
 */
export type Finish = 'commit' | 'abort' | 'resolve'

export interface NextSteps {
  readonly state: State
  /** If no transition names one, the leaders that hold the pieces resolve them (resolver.ts). */
  readonly finish?: Finish
}

export interface Facts {
  readonly hasSession: boolean
  /** The result includes replies that only COMMIT returns. */
  readonly needsReplies: boolean
  /** Enough time remains to find the outcome. */
  readonly hasTime: boolean
}

type Outcomes = readonly CallOutcome<Verdict>[]

export function startPreparing(shards: readonly number[], mayWait: boolean, width = shards.length): State {
  if (shards.length === 0) return { name: 'open' }
  return { name: 'preparing', shards: shards.slice(0, width), later: shards.slice(width), mayWait, width }
}

/** `outcomes` has one item for each request of the state. */
export function nextSteps(state: Pending, outcomes: Outcomes, facts: Facts): NextSteps {
  switch (state.name) {
    case 'preparing':
      return afterPrepare(state, outcomes)
    case 'releasing': {
      const failure = outcomes.find(isFailure)
      if (failure !== undefined) return abortBeforeCommit(failure)
      return { state: state.next }
    }
    case 'committing':
      return afterCommit(outcomes[0]!, facts)
    case 'completing':
      return afterCompleting(outcomes, facts)
    case 'resolving':
      return afterResolve(state.cause, outcomes[0]!, facts)
    case 'fetching':
      return { state: isFailure(outcomes[0]!) ? inDoubt(outcomes[0]) : { name: 'done' } }
  }
}

export function isPending(state: State): state is Pending {
  return state.name !== 'open' && state.name !== 'done' && state.name !== 'aborted' && state.name !== 'failed'
}

/** Whether a coordinator that stops in this state may drop the pieces by itself. */
export function mayAbort({ name }: State): boolean {
  return name === 'open' || name === 'preparing' || name === 'releasing'
}

/**
 * The pieces are first tried in parallel, without waiting. If a key is locked, the attempt releases the higher shards, waits
 * at that shard, and then tries the rest again. It thus waits only while it holds lower shards, which rules out deadlocks.
 */
function afterPrepare(state: Pending & { name: 'preparing' }, outcomes: Outcomes): NextSteps {
  const { shards, later, mayWait, width } = state
  const failures = outcomes.filter(isFailure)
  if (failures.length === 0) return { state: startPreparing(later, mayWait, width) }
  const fatal = failures.find(failure => !isConflict(failure))
  if (fatal !== undefined || !mayWait || shards.length === 1) return abortBeforeCommit(fatal ?? failures[0]!)
  const locked = outcomes.findIndex(isFailure)
  const higher = shards.slice(locked + 1)
  const next = { ...state, shards: [shards[locked]!], later: [...higher, ...later] }
  return { state: { name: 'releasing', shards: higher, next } }
}

/** Before COMMIT is sent, nothing can have been applied, whatever became of a request. */
function abortBeforeCommit(failure: Failure): NextSteps {
  if (failure.status === 'unknown')
    return { state: { name: 'aborted', error: conflict(failure.error.message) }, finish: 'abort' }
  const state: State = isConflict(failure) ? { name: 'aborted', error: failure.error } : failed(failure)
  return { state, finish: 'abort' }
}

function afterCommit(outcome: CallOutcome<Verdict>, { hasSession, hasTime }: Facts): NextSteps {
  switch (outcome.status) {
    case 'applied':
      return { state: { name: 'done' }, finish: outcome.result === 'committed' ? 'commit' : 'resolve' }
    case 'notSent':
      // The primary shard may have no quorum. Asking it would keep the keys of healthy shards locked until it is back.
      return { state: failed(outcome), finish: 'abort' }
    case 'rejected':
      // A rejection is final once a session has stored it. Otherwise the recorded abort makes it final.
      if (hasSession && !isConflict(outcome)) return { state: failed(outcome), finish: 'resolve' }
      return { state: { name: 'resolving', cause: outcome } }
    case 'unknown':
      return hasTime
        ? { state: { name: 'resolving', cause: outcome } }
        : { state: failed(outcome), finish: 'resolve' }
  }
}

function afterCompleting(outcomes: Outcomes, { hasTime }: Facts): NextSteps {
  const failures = outcomes.filter(isFailure)
  if (failures.length === 0) return { state: { name: 'done' }, finish: 'commit' }
  const unsent = failures.find(({ status }) => status === 'notSent')
  if (unsent !== undefined) return { state: failed(unsent), finish: 'abort' }
  const primary = outcomes.at(-1)!
  if (primary.status === 'unknown' && !hasTime) return { state: failed(primary), finish: 'resolve' }
  // Another copy of a rejected PREPARE may still succeed, so only a recorded abort makes a failure final.
  const cause =
    failures.find(failure => failure.status === 'rejected' && !isConflict(failure)) ?? failures[0]!
  return { state: { name: 'resolving', cause } }
}

function afterResolve(cause: Failure, outcome: CallOutcome<Verdict>, facts: Facts): NextSteps {
  if (isFailure(outcome)) return { state: inDoubt(outcome) }
  if (outcome.result === 'committed')
    return { state: { name: facts.hasSession && facts.needsReplies ? 'fetching' : 'done' }, finish: 'commit' }
  assert(outcome.result === 'aborted' || outcome.result === 'forgotten', 'RESOLVE returns an outcome')
  const mayRetry = isConflict(cause) || (cause.status === 'unknown' && outcome.result === 'aborted')
  const state: State = mayRetry ? { name: 'aborted', error: cause.error } : failed(cause)
  return { state, finish: 'abort' }
}

const failed = (failure: Failure): State => ({ name: 'failed', failure })

function inDoubt({ error }: Failure): State {
  return failed({ status: 'unknown', error: outcomeUnknown(reasonIn(error)) })
}

const isFailure = (outcome: CallOutcome<Verdict>): outcome is Failure => outcome.status !== 'applied'

const isConflict = ({ status, error }: Failure) => status === 'rejected' && hasCode(error, 'CONFLICT')
