/** The header blocks of gRPC responses. They use no HPACK state, so the same bytes work on every connection. */

import type { GrpcStatus } from '../../base/net/grpc/status.ts'
import { encodeHeaders, type HeaderList } from '../../base/net/http2/hpack.ts'

/** The accepted encodings of requests. Responses are never compressed. */
export const encodings = ['identity', 'deflate', 'gzip'] as const
export type Encoding = (typeof encodings)[number]

export function isEncoding(name: string): name is Encoding {
  return encodings.some(each => each === name)
}

const responseFields = [
  [':status', '200'],
  ['grpc-accept-encoding', encodings.join()],
  ['content-type', 'application/grpc+proto'],
].flat()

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
  // gRPC asks for binary values in base64 without padding.
  const more = Object.entries(metadata.getMap()).flatMap(([name, value]) => [
    name,
    typeof value === 'string' ? value : value.toString('base64').replace(/=+$/, ''),
  ])
  return ['grpc-status', String(code), 'grpc-message', encodeURI(details), ...more]
}
