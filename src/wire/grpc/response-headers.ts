/** The header blocks of gRPC responses. They use no HPACK state, so the same bytes work on every connection. */

import type { GrpcStatus } from '../../base/net/grpc/status.ts'
import { encodeHeaders, type HeaderList } from '../../base/net/http2/hpack.ts'

const responseFields = [':status', '200', 'content-type', 'application/grpc+proto']

export const responseHeaders = encodeHeaders(responseFields)
export const okTrailers = encodeHeaders(['grpc-status', '0', 'grpc-message', 'OK'])

/** The trailers that end a call with an error. */
export function statusTrailers(status: GrpcStatus): Buffer {
  return encodeHeaders(statusFields(status))
}

/** A trailers-only response, for an error that comes before any other output. */
export function statusAlone(status: GrpcStatus): Buffer {
  return encodeHeaders([...responseFields, ...statusFields(status)])
}

function statusFields({ code, details, metadata }: GrpcStatus): HeaderList {
  const more = Object.entries(metadata.toHttp2Headers()).flatMap(([name, value]) =>
    [value].flat().flatMap(each => [name, String(each)]),
  )
  return ['grpc-status', String(code), 'grpc-message', encodeURI(details), ...more]
}
