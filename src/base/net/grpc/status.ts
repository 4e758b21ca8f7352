/**
 * Converts errors to gRPC statuses. The error's kind selects the status code, and its text is passed through.
 * A google.rpc.ErrorInfo carries the error code (`reason`) and the leader's address (`metadata.leader`), so clients
 * never have to match on text. Two plain trailers have the code and the outcome, for clients without Google's protos.
 */
import { Metadata, status } from '@grpc/grpc-js'
import {
  type ErrorCode,
  type ErrorKind,
  hasCode,
  isError,
  kindOf,
  RemoteError,
  type RoundhouseError,
  unexpectedErrorText,
} from '../../errors.ts'
import { statusDetailsKey } from './error-info.ts'
import { encodeRichStatus } from './rich-status.ts'

export const codeOfKind = {
  invalid: status.INVALID_ARGUMENT,
  precondition: status.FAILED_PRECONDITION,
  out_of_range: status.OUT_OF_RANGE,
  unavailable: status.UNAVAILABLE,
  outcome_unknown: status.DEADLINE_EXCEEDED,
  exhausted: status.RESOURCE_EXHAUSTED,
  unauthenticated: status.UNAUTHENTICATED,
  denied: status.PERMISSION_DENIED,
  data_loss: status.DATA_LOSS,
} as const satisfies Record<ErrorKind, status>

export const errorTrailer = 'roundhouse-error'
/** `unknown` if the request may have been applied, and otherwise `rejected`. */
export const outcomeTrailer = 'roundhouse-outcome'

const ownStatuses = new WeakMap<Error, status>()

/** Overrides the status of an error's kind, where gRPC prescribes one (https://github.com/grpc/grpc/blob/master/doc/statuscodes.md). */
export function withStatus(code: status, error: RoundhouseError): RoundhouseError {
  ownStatuses.set(error, code)
  return error
}

/** An error text may quote client input. */
const textCharsMax = 1024
/** Many clients accept 8 KiB of trailers. The trailers hold the text percent-encoded, and once or twice more in base64. */
const encodedTextBytesMax = 2560
const cursorCharsMax = 2048

export interface ErrorFacts {
  /** Empty for an unexpected error, which indicates a bug. */
  readonly code: string
  readonly text: string
  /** The leader's host:port, or empty if it is unknown or irrelevant. */
  readonly leader: string
  readonly status: status
}

/** Extracts the fields from which every protocol builds its error. The text of an unexpected error is not exposed. */
export function factsOf(error: unknown): ErrorFacts {
  if (!hasCode(error)) {
    return {
      code: '',
      text: unexpectedErrorText,
      leader: '',
      status: status.INTERNAL,
    }
  }
  return {
    code: error.code,
    text: wellFormed(error.message),
    leader: leaderOf(error),
    status: ownStatuses.get(error) ?? codeOfKind[error.kind],
  }
}

export function isExpected(error: unknown): boolean {
  return hasCode(error)
}

export interface GrpcStatus {
  readonly code: status
  readonly details: string
  readonly metadata: Metadata
}

export function statusOf(error: unknown): GrpcStatus {
  const facts = factsOf(error)
  const text = forTrailers(facts.text)
  const metadata = hasCode(error) ? plainTrailers(error.code) : plainTrailers('INTERNAL')
  if (facts.code !== '') {
    const details = {
      reason: facts.code,
      metadata: {
        ...(facts.leader === '' ? {} : { leader: facts.leader }),
        ...rangeOf(error),
        ...cursorOf(error),
      },
      ...(facts.code === 'OFFSET_OUT_OF_RANGE' ? { localized: text } : {}),
    }
    metadata.set(statusDetailsKey, encodeRichStatus(facts.status, text, details))
  }
  return { code: facts.status, details: text, metadata }
}

export function plainTrailers(code: ErrorCode | 'INTERNAL'): Metadata {
  const isUnknown = code === 'INTERNAL' || code === 'STORAGE_FAILED' || kindOf(code) === 'outcome_unknown'
  const metadata = new Metadata()
  metadata.set(errorTrailer, code)
  metadata.set(outcomeTrailer, isUnknown ? 'unknown' : 'rejected')
  return metadata
}

function forTrailers(text: string): string {
  let end = 0
  let bytes = 0
  for (const character of text) {
    bytes += encodeURI(character).length
    if (bytes > encodedTextBytesMax) return `${text.slice(0, end)}…`
    end += character.length
  }
  return text
}

/** The requested offset and the available range, for an OFFSET_OUT_OF_RANGE error. */
function rangeOf(error: unknown): Readonly<Record<string, string>> {
  if (!isError(error, 'OFFSET_OUT_OF_RANGE')) return {}
  const { offset, start, end } = error.facts
  return { offset: String(offset), start: String(start), end: String(end) }
}

/** The cursor at which a watch can resume. A cursor too long for a trailer is sent only in the call's last message. */
function cursorOf(error: unknown): Readonly<Record<string, string>> {
  if (!isError(error, 'COMPACTED') || error.facts.cursor.length > cursorCharsMax) return {}
  return { cursor: error.facts.cursor }
}

function leaderOf(error: RoundhouseError | RemoteError): string {
  if (error instanceof RemoteError) return error.leaderAddress ?? ''
  return isError(error, 'NOT_LEADER') ? (error.facts.address ?? '') : ''
}

/** Truncates the text and replaces lone surrogates, on which the percent-encoding in grpc-js would throw. */
function wellFormed(text: string): string {
  const short = text.length > textCharsMax ? `${text.slice(0, textCharsMax)}…` : text
  return Buffer.from(short, 'utf8').toString('utf8')
}
