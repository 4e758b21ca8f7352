import { invalid, LimitError, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, quote } from '../../../base/lib/bytes.ts'

/** Errors that several commands share. */

export function rejectNoSuchKey(key: Bytes): never {
  throw new RoundhouseError('NO_SUCH_KEY', { key: quote(key) })
}

export function rejectIndex(index: number): never {
  throw new RoundhouseError('INDEX_OUT_OF_RANGE', { index })
}

export function rejectSameKey(key: Bytes): never {
  throw new RoundhouseError('SAME_KEY', { key: quote(key) })
}

export function rejectFloat(text: Bytes): never {
  throw new RoundhouseError('NOT_FLOAT', { what: quote(text) })
}

export function rejectScoreBound(text: Bytes): never {
  throw new RoundhouseError('NOT_SCORE_BOUND', { what: quote(text) })
}

export function rejectMemberBound(text: Bytes): never {
  throw new RoundhouseError('NOT_MEMBER_BOUND', { what: quote(text) })
}

export function rejectNotANumber(member: Bytes): never {
  throw new RoundhouseError('NOT_A_NUMBER', { what: quote(member) })
}

export function rejectNotPositive(text: Bytes): never {
  throw new RoundhouseError('NOT_POSITIVE', { what: quote(text) })
}

export function rejectHashValue(text: Bytes): never {
  throw new RoundhouseError('HASH_VALUE_NOT_INTEGER', { what: quote(text) })
}

export function rejectCursor(text: Bytes): never {
  throw invalid('cursor', `0 or the cursor of the previous page, not ${quote(text)}`)
}

export function rejectSyntax(detail: string): never {
  throw new RoundhouseError('SYNTAX', { detail })
}

/** Throws an error with Redis's exact message, which clients may match on. */
export function rejectOptions(words: string): never {
  throw new RoundhouseError('SYNTAX', { words })
}

/** Like `rejectOptions`, for a limit that Redis also has, but at a higher value. */
export function rejectOverLimit(words: string): never {
  throw new LimitError('SYNTAX', { words })
}
