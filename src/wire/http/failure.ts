/**
 * Converts errors to responses. The kind determines the status. The code and facts are in the body, so clients need not
 * match on text.
 */
import { type ErrorCode, type ErrorKind, invalid, RoundhouseError } from '../../base/errors.ts'
import { factsOf } from '../../base/net/grpc/status.ts'
import { type HttpResponse, json } from './exchange.ts'

const statusOfKind = {
  invalid: 400,
  unauthenticated: 401,
  denied: 403,
  precondition: 409,
  out_of_range: 404,
  exhausted: 429,
  data_loss: 500,
  unavailable: 503,
  // The write may have been applied.
  outcome_unknown: 504,
} as const satisfies Record<ErrorKind, number>

/** Codes for which HTTP has a more specific status. */
const statusOfCode: Partial<Record<ErrorCode, number>> = {
  NO_SUCH_KEY: 404,
  NO_SUCH_STREAM: 404,
  NO_SUCH_PARTITION: 404,
  NO_SUCH_GROUP: 404,
  CONDITION_NOT_MET: 412,
  TOO_LARGE: 413,
  DISK_FULL: 507,
  OOM: 507,
}

/** `more` adds fields to the body, such as what succeeded before the error. */
export function failure(error: unknown, more: object = {}): HttpResponse {
  const { code, text: message, leader } = factsOf(error)
  if (code === '') return json({ error: { code: 'INTERNAL', message }, ...more }, 500)
  const known = error as { readonly code: ErrorCode; readonly kind: ErrorKind }
  const facts = error instanceof RoundhouseError ? (error.facts as object) : {}
  const status = statusOfCode[known.code] ?? statusOfKind[known.kind]
  const retry: Record<string, string> = status === 503 || status === 429 ? { 'retry-after': '1' } : {}
  return json(
    { error: { ...facts, code, message, ...(leader === '' ? {} : { leader }) }, ...more },
    status,
    retry,
  )
}

export const truncatedBody = () => invalid('request', 'a complete body, but this one was truncated')

/** Builds the response for an HTTP-level error that has no RoundhouseError. */
export function errorResponse(
  status: number,
  code: string,
  message: string,
  headers?: Record<string, string>,
): HttpResponse {
  return json({ error: { code, message } }, status, headers)
}
