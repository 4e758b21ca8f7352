/**
 * What became of one attempt that brought no reply, and what that means for the call. A node's own refusal carries its code;
 * a status made by gRPC itself says that a call broke off, at an unknown point.
 */
import { type ServiceError, status } from '@grpc/grpc-js'
import { isErrorCode, kindOf } from '../../errors.ts'
import type { CommandResponse } from '../../gen/clusterpb/cluster.ts'
import { errorInfoOf } from '../../net/grpc/error-info.ts'
import type { CallErrorCode } from './call-error.ts'

export interface Failure {
  readonly code: CallErrorCode
  readonly text: string
  /** Empty: not named. */
  readonly leader: string
  /** refused: certainly not applied by this attempt. */
  readonly outcome: 'refused' | 'unknown'
  /**
   * never: the same call would be refused again. now: elsewhere, at once. later: after a pause.
   */
  readonly retry: 'never' | 'now' | 'later'
  /** The replicated state has answered, so what became of earlier attempts is known by it, too. */
  readonly isAnswer: boolean
  /** The node itself said so. */
  readonly isHeard: boolean
}

/** How one attempt came out. */
export type Attempt<Answer> =
  | { readonly ok: true; readonly answer: Answer }
  | { readonly ok: false; readonly failure: Failure }

/** A failure that no node reported, worth a retry unless `facts` say otherwise. */
export function failureOf(code: CallErrorCode, text: string, facts: Partial<Failure> = {}): Failure {
  const usual = { leader: '', outcome: 'refused', retry: 'later', isAnswer: false, isHeard: false } as const
  return { code, text, ...usual, ...facts }
}

/** Nothing was sent. */
export function unreachable(address: string, why: string): Failure {
  return failureOf('UNREACHABLE', `cannot reach ${address}: ${why}`)
}

/** Sent, with an unknown outcome. */
export function brokenOff(address: string, why: string): Failure {
  return failureOf('UNREACHABLE', `the call to ${address} broke off (${why})`, { outcome: 'unknown' })
}

export function inBandFailure({ code, error, leader }: CommandResponse): Failure {
  return refusal(code, error, leader)
}

/** What the logs that Roundhouse replaces answer for an offset that they do not have; gRPC knows no such status. */
const plainLogOutOfRange: number = 404

export function statusFailure(error: ServiceError, address: string): Failure {
  const info = errorInfoOf(error.metadata)
  if (info !== null) return refusal(info.reason, error.details, info.leader)
  switch (error.code) {
    case status.UNIMPLEMENTED:
      return final(
        'INVALID_ARGUMENT',
        `${address} does not know this call: it is no Roundhouse node, or of another version`,
      )
    case status.RESOURCE_EXHAUSTED:
      return final('TOO_LARGE', error.details)
    case status.OUT_OF_RANGE:
    case plainLogOutOfRange:
      return final('OFFSET_OUT_OF_RANGE', error.details)
    case status.INVALID_ARGUMENT:
    case status.UNAUTHENTICATED:
    case status.PERMISSION_DENIED:
      return final(status[error.code] ?? 'INVALID_ARGUMENT', error.details)
    default:
      return brokenOff(address, `${status[error.code]}: ${error.details}`)
  }
}

/** Refused for its session alone: nothing was applied by this attempt. */
export function isOfSession({ code }: Pick<Failure, 'code'>): boolean {
  return code === 'SESSION_FULL' || code === 'SESSION_STALE'
}

function final(code: CallErrorCode, text: string): Failure {
  return failureOf(code, text, { retry: 'never', isHeard: true })
}

function refusal(code: string, text: string, leader: string): Failure {
  const failure = { code, text, leader, isAnswer: false, isHeard: true } as const
  // INTERNAL: a fault of the node, at an unknown point of the call.
  if (!isErrorCode(code))
    return { ...failure, outcome: code === 'INTERNAL' ? 'unknown' : 'refused', retry: 'never' }
  switch (code) {
    case 'NOT_LEADER':
    case 'HOP_LIMIT':
      return { ...failure, outcome: 'refused', retry: leader === '' ? 'later' : 'now' }
    case 'NO_LEADER':
    case 'NO_META_LEADER':
    case 'NOT_READY':
    case 'UNREACHABLE':
    case 'SHUTTING_DOWN':
    case 'QUARANTINED':
    case 'OVERLOADED':
      return { ...failure, outcome: 'refused', retry: 'later' }
    // The node failed or gave up, and the write may still be committed. The answer of another node to the same session and
    // sequence decides.
    case 'STORAGE_FAILED':
    case 'OUTCOME_UNKNOWN':
    case 'DEADLINE':
      return { ...failure, outcome: 'unknown', retry: 'later' }
    // Below the mark nothing is applied any more; what an earlier attempt did is forgotten.
    case 'SESSION_STALE':
      return { ...failure, outcome: 'refused', retry: 'never' }
    default: {
      const kind = kindOf(code)
      const isAnswer = kind === 'invalid' || kind === 'precondition' || kind === 'out_of_range'
      return { ...failure, outcome: 'refused', retry: 'never', isAnswer }
    }
  }
}
