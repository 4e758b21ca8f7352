/**
 * Decodes requests. A request arrives with its size, and with an error instead of a message if it is malformed,
 * so that a streaming handler can report that error in band.
 */

import { invalid, type RoundhouseError } from '../../base/errors.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { type Decoder, decodeMessage, hasMoreFields } from '../../base/net/grpc/proto-io.ts'
import type { ServerMethod } from '../../base/net/grpc/server-call.ts'
import { callLimits } from '../peer/call-codec.ts'
import { grpcLimits } from './limits.ts'
import type { Sized } from './ordered-window.ts'
import { unparsable, unreadable } from './unreadable.ts'

/** A decoded request, or the error that made it unreadable. */
export type Arrived<Message> = Sized &
  (
    | { readonly message: Message; readonly error: null }
    | { readonly message: null; readonly error: RoundhouseError }
  )

/** The limit of protobuf fields in a request. It exceeds the limit of arguments, which has a more specific error. */
const fieldsMax = callLimits.argumentsMax + 100

export interface GeneratedMethod<Request, Response> extends ServerMethod<Request> {
  readonly responseSerialize: (response: Response) => Buffer
}

type Decode<Message> = (bytes: Bytes) => Message

/**
 * Describes a method whose decoding never throws. `sizeOf` returns the size of the response if the request determines
 * it.
 */
export function rawMethod<Message>(
  method: { readonly path: string; readonly requestStream: boolean },
  type: Decoder<Message> | Decode<Message>,
  sizeOf: (message: Message) => number = () => 0,
): ServerMethod<Arrived<Message>> {
  const decode = typeof type === 'function' ? type : (bytes: Bytes) => decodeMessage(type, bytes)
  return {
    path: method.path,
    requestStream: method.requestStream,
    requestDeserialize: bytes => arrive(bytes, decode, method.path, sizeOf),
  }
}

function arrive<Message>(
  bytes: Bytes,
  decode: Decode<Message>,
  path: string,
  sizeOf: (message: Message) => number,
): Arrived<Message> {
  const max = grpcLimits.requestBytesMax
  if (bytes.length > max)
    return { message: null, error: unreadable({ bytes: bytes.length, max }), bytes: bytes.length }
  if (hasMoreFields(bytes, fieldsMax)) {
    const accepted = `at most ${fieldsMax} fields`
    const error = invalid('request', accepted)
    return { message: null, error, bytes: bytes.length }
  }
  try {
    const message = decode(bytes)
    return { message, error: null, bytes: bytes.length + sizeOf(message) }
  } catch {
    return { message: null, error: unparsable(path), bytes: bytes.length }
  }
}

export type RawMethods<Service> = {
  readonly [Name in keyof Service]: Service[Name] extends GeneratedMethod<infer Request, never>
    ? ServerMethod<Arrived<Request>>
    : never
}

/** Describes all methods of a generated service. */
export function rawMethods<Service extends Record<string, GeneratedMethod<unknown, never>>>(
  service: Service,
) {
  const methods = Object.entries(service).map(([name, method]) => [
    name,
    rawMethod(method, decoderOf(method)),
  ])
  return Object.fromEntries(methods) as RawMethods<Service>
}

/** The generated function passes a reader on to the message's decoder. */
export const decoderOf = (method: GeneratedMethod<unknown, never>) =>
  ({ decode: method.requestDeserialize }) as Decoder<object>
