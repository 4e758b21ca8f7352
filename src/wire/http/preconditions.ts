/**
 * Conditional requests (RFC 9110, section 13). Keys have entity tags; no resource has a modification date or supports ranges,
 * so If-Modified-Since, If-Unmodified-Since and If-Range are ignored, as sections 13.1.3 to 13.1.5 require.
 */
import { invalid } from '../../base/errors.ts'
import type { HttpResponse, IncomingRequest } from './exchange.ts'
import { errorResponse } from './failure.ts'

/** `*`, or the opaque parts of the listed tags that can match. */
export type Tags = '*' | readonly string[]

export interface Preconditions {
  readonly match: Tags | null
  readonly noneMatch: Tags | null
}

/** Returns null for an unconditional request. Throws INVALID_ARGUMENT. */
export function preconditionsOf(request: Pick<IncomingRequest, 'header'>): Preconditions | null {
  const match = request.header('if-match')
  const noneMatch = request.header('if-none-match')
  if (match === undefined && noneMatch === undefined) return null
  return {
    match: match === undefined ? null : parseTags('If-Match', match),
    noneMatch: noneMatch === undefined ? null : parseTags('If-None-Match', noneMatch),
  }
}

/** If-Match compares strongly, so its weak tags match nothing. A revision without quotes is accepted too. */
function parseTags(name: 'If-Match' | 'If-None-Match', text: string): Tags {
  if (text.trim() === '*') return '*'
  const element = /[ \t]*(?:(?:(W\/)?"([\x21\x23-\x7e\x80-\xff]*)"|(\d+))[ \t]*)?(?:,|$)/y
  const tags: string[] = []
  while (element.lastIndex < text.length) {
    const found = element.exec(text)
    if (found === null) throw invalid(name, '* or a list of quoted ETags')
    const [, weak, quoted, bare] = found
    const tag = quoted ?? bare
    if (tag !== undefined && (weak === undefined || name === 'If-None-Match')) tags.push(tag)
  }
  return tags
}

/** The state of a resource that decides its preconditions. */
export interface Validator {
  readonly exists: boolean
  readonly etag?: string | undefined
}

/** Returns the header whose condition is false, in the order of section 13.2.2, or null if the request may proceed. */
export function failedCondition(
  { match, noneMatch }: Preconditions,
  { exists, etag }: Validator,
): 'If-Match' | 'If-None-Match' | null {
  const matches = (tags: Tags) => exists && (tags === '*' || tags.some(tag => `"${tag}"` === etag))
  if (match !== null && !matches(match)) return 'If-Match'
  return noneMatch !== null && matches(noneMatch) ? 'If-None-Match' : null
}

/** Applies the conditions of a GET or HEAD to the response that it would get without them. */
export function conditionalRead(conditions: Preconditions, response: HttpResponse): HttpResponse {
  // Errors and redirects take precedence (section 13.2.1).
  if (response.status >= 300) return response
  const { 'content-type': _type, 'content-encoding': _encoding, ...headers } = response.headers ?? {}
  const failed = failedCondition(conditions, { exists: true, etag: headers.etag })
  if (failed === null) return response
  return failed === 'If-Match' ? preconditionFailed() : { status: 304, headers }
}

export function preconditionFailed(): HttpResponse {
  return errorResponse(412, 'CONDITION_NOT_MET', 'the condition is not met: nothing was changed')
}
