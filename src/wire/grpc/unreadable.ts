/** The errors for bytes that are not a gRPC request. */
import { invalid, RoundhouseError } from '../../base/errors.ts'
import type { Unreadable } from '../../base/net/grpc/reader.ts'

export function notOneMessage(): RoundhouseError {
  const accepted = 'one gRPC message: a zero byte, a 4-byte length and the payload'
  return invalid('request', accepted)
}

export function unreadable(reason: Unreadable): RoundhouseError {
  return reason === 'compressed'
    ? notOneMessage()
    : new RoundhouseError('TOO_LARGE', { what: 'request', ...reason })
}
