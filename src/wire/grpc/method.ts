/**
 * What all gRPC handlers share. A request arrives with its size, and with an error instead of a message if it is malformed,
 * so that a streaming handler can report that error in band.
 */

import { parseSession, sessionHeader } from '../../base/api/sessions.ts'
import { invalid, RoundhouseError } from '../../base/errors.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import { type Decoder, decodeMessage, hasMoreFields } from '../../base/net/grpc/proto-io.ts'
import type { Respond, ServerMethod } from '../../base/net/grpc/server-call.ts'
import { isExpected, statusOf } from '../../base/net/grpc/status.ts'
import type { Session } from '../../cluster/node/ports.ts'
import type { Service } from '../../cluster/node/service.ts'
import type { Principal } from '../auth/principal.ts'
import { callLimits } from '../peer/call-codec.ts'
import type { CallMemory } from '../shared/connections.ts'
import type { Call, Handler } from './call.ts'
import { grpcLimits } from './limits.ts'
import type { Sized } from './ordered-window.ts'

/** A decoded request, or the error that made it unreadable. */
export type Arrived<Message> = Sized &
  (
    | { readonly message: Message; readonly error: null }
    | { readonly message: null; readonly error: RoundhouseError }
  )

/** The limit of protobuf fields in a request. It exceeds the limit of arguments, which has a more specific error. */
const fieldsMax = callLimits.argumentsMax + 100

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
  if (bytes.length > max) {
    const error = new RoundhouseError('TOO_LARGE', { what: 'request', bytes: bytes.length, max })
    return { message: null, error, bytes: bytes.length }
  }
  if (hasMoreFields(bytes, fieldsMax)) {
    const accepted = `at most ${fieldsMax} fields`
    const error = invalid('request', accepted)
    return { message: null, error, bytes: bytes.length }
  }
  try {
    const message = decode(bytes)
    return { message, error: null, bytes: bytes.length + sizeOf(message) }
  } catch {
    const error = invalid('request', `the protobuf message of ${path}, with valid UTF-8 strings`)
    return { message: null, error, bytes: bytes.length }
  }
}

export type OnUnexpected = (error: unknown) => void

/** Ends a unary call with an error. An unexpected error is reported, and its text is not sent to the client. */
export function fail(
  callback: Respond,
  memory: CallMemory,
  error: unknown,
  onUnexpected: OnUnexpected,
): void {
  if (!isExpected(error)) onUnexpected(error)
  const status = statusOf(error)
  memory.responded(status.details.length)
  callback(status)
}

/** Runs `handle` and sends its encoded result or its error. */
export function respond(
  callback: Respond,
  memory: CallMemory,
  onUnexpected: OnUnexpected,
  handle: () => Promise<Buffer> | Buffer,
): void {
  const send = (bytes: Buffer) => {
    memory.ended()
    memory.responded(bytes.length)
    callback(null, bytes)
  }
  const reject = (error: unknown) => {
    memory.ended()
    fail(callback, memory, error, onUnexpected)
  }
  memory.markRunning()
  let responded: Promise<Buffer> | Buffer
  try {
    responded = handle()
  } catch (error) {
    reject(error)
    return
  }
  if (responded instanceof Promise) responded.then(send, reject)
  else send(responded)
}

/** Creates handlers from functions that return the encoded response. `service` is the node as the caller may use it. */
export function unaryOf(onUnexpected: OnUnexpected) {
  return <Message>(
    handle: (
      message: Message,
      service: Service,
      principal: Principal,
      session: Session | null,
      call: Call<unknown>,
    ) => Promise<Buffer> | Buffer,
  ): Handler<Arrived<Message>> =>
    (call, callback) =>
      respond(callback, call.memory, onUnexpected, () => {
        const { request, principal, sessionText } = call
        if (request.message === null) throw request.error
        // It has started, and a change is completed even if its call is canceled.
        call.lifetime = 'client'
        return handle(request.message, principal.service, principal, sessionOf(sessionText), call)
      })
}

function sessionOf(text: string | undefined): Session | null {
  const session = text === undefined ? null : parseSession(text)
  if (text === undefined || session !== null) return session
  throw invalid(`metadata ${sessionHeader}`, 'ID:SEQUENCE:ACKED_BELOW, with an ID of 32 hexadecimal digits')
}

/** The time left until the caller's deadline, at most `timeoutMsMax`. */
export function timeLeftMs(deadlineMs: number, timeoutMsMax: number): number {
  if (deadlineMs === Number.POSITIVE_INFINITY) return timeoutMsMax
  return Math.max(1, Math.min(timeoutMsMax, deadlineMs - Date.now()))
}
