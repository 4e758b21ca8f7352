/** The errors for bytes that are not a gRPC request, with the statuses that gRPC prescribes for them. */
import { status } from '@grpc/grpc-js'
import { invalid, RoundhouseError } from '../../base/errors.ts'
import type { Unreadable } from '../../base/net/grpc/reader.ts'
import { withStatus } from '../../base/net/grpc/status.ts'

/** A method that takes one request has received none, or more than one. */
export function notOneMessage(): RoundhouseError {
  return withStatus(status.UNIMPLEMENTED, invalid('request', 'one gRPC message'))
}

export function truncatedMessage(): RoundhouseError {
  const accepted = 'a whole gRPC message: a zero byte, a 4-byte length and the payload'
  return withStatus(status.INTERNAL, invalid('request', accepted))
}

export function unparsable(type: string): RoundhouseError {
  const accepted = `the protobuf message of ${type}, with valid UTF-8 strings`
  return withStatus(status.INTERNAL, invalid('request', accepted))
}

export function unreadable(reason: Unreadable): RoundhouseError {
  if (reason === 'compressed') {
    const accepted = '0, or 1 in a call with the header grpc-encoding'
    return withStatus(status.INTERNAL, invalid('Compressed-Flag of a message', accepted))
  }
  const error = new RoundhouseError('TOO_LARGE', { what: 'request', ...reason })
  return withStatus(status.RESOURCE_EXHAUSTED, error)
}

export function notDecompressed(error: RoundhouseError): RoundhouseError {
  return withStatus(error.code === 'TOO_LARGE' ? status.RESOURCE_EXHAUSTED : status.INTERNAL, error)
}
