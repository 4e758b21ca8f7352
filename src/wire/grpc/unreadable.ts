/** The errors for bytes that are not a gRPC request. */
import { RoundhouseError } from '../../errors.ts'
import type { Unreadable } from '../../net/grpc/reader.ts'

export function notOneMessage(): RoundhouseError {
  const accepted = 'one gRPC message: a zero byte, a 4-byte length and the payload'
  return new RoundhouseError('INVALID_ARGUMENT', { what: 'request', accepted })
}

export function unreadable(reason: Unreadable): RoundhouseError {
  return reason === 'compressed'
    ? notOneMessage()
    : new RoundhouseError('TOO_LARGE', { what: 'request', ...reason })
}
