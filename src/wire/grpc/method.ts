/**
 * What all methods of the server share: requests arrive with their size and their own error where they are broken, and
 * responses leave as bytes, so that neither a decoding nor an encoding error is thrown inside grpc-js, which would answer
 * INTERNAL without logging it.
 */
import type { MethodDefinition, ServerUnaryCall, sendUnaryData } from '@grpc/grpc-js'
import { RoundhouseError } from '../../errors.ts'
import type { Bytes } from '../../lib/bytes.ts'
import { type Decoder, decodeMessage, hasMoreFields } from '../../net/grpc/proto-io.ts'
import { type GrpcStatus, isExpected, statusOf } from '../../net/grpc/status.ts'
import { callLimits } from '../../peer/call-codec.ts'
import type { CallMemory } from '../shared/connections.ts'
import { grpcLimits } from './limits.ts'
import type { Sized } from './ordered-window.ts'

/** A request as it came, or why it is none. */
export type Arrived<Message> = Sized &
  (
    | { readonly message: Message; readonly error: null }
    | { readonly message: null; readonly error: RoundhouseError }
  )

/** Fields of a request, arguments among them: the arguments' own limit is told by their number, this by its kind. */
const fieldsMax = callLimits.argumentsMax + 100

type Decode<Message> = (bytes: Bytes) => Message

/** The method with our ways in and out. `sizeOf` adds what the answer will weigh, where the request says so. */
export function rawMethod<Message>(
  method: { readonly path: string; readonly requestStream: boolean; readonly responseStream: boolean },
  type: Decoder<Message> | Decode<Message>,
  sizeOf: (message: Message) => number = () => 0,
): MethodDefinition<Arrived<Message>, Buffer> {
  const decode = typeof type === 'function' ? type : (bytes: Bytes) => decodeMessage(type, bytes)
  return {
    path: method.path,
    requestStream: method.requestStream,
    responseStream: method.responseStream,
    requestSerialize: () => {
      throw new Error(`${method.path} is served here, not called`)
    },
    requestDeserialize: bytes => arrive(bytes, decode, method.path, sizeOf),
    responseSerialize: bytes => bytes,
    responseDeserialize: bytes => bytes,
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
    const error = new RoundhouseError('INVALID_ARGUMENT', { what: 'request', accepted })
    return { message: null, error, bytes: bytes.length }
  }
  try {
    const message = decode(bytes)
    return { message, error: null, bytes: bytes.length + sizeOf(message) }
  } catch {
    const error = new RoundhouseError('INVALID_ARGUMENT', {
      what: 'request',
      accepted: `the protobuf message of ${path}, its strings in UTF-8`,
    })
    return { message: null, error, bytes: bytes.length }
  }
}

/** Ends a unary call: with a refusal, or null and the bytes of a message. grpc-js's own callback is one. */
export type Answer = (refusal: GrpcStatus | null, message?: Buffer) => void

export type OnUnexpected = (error: unknown) => void

/** Ends a unary call with an error; what was not expected is reported and its text kept inside. */
export function fail(callback: Answer, memory: CallMemory, error: unknown, onUnexpected: OnUnexpected): void {
  if (!isExpected(error)) onUnexpected(error)
  const status = statusOf(error)
  memory.answered(status.details.length)
  callback(status)
}

/** Runs `answer` and sends what it encodes, or its error. */
export function respond(
  callback: Answer,
  memory: CallMemory,
  onUnexpected: OnUnexpected,
  answer: () => Promise<Buffer> | Buffer,
): void {
  const send = (bytes: Buffer) => {
    memory.ended()
    memory.answered(bytes.length)
    callback(null, bytes)
  }
  const refuse = (error: unknown) => {
    memory.ended()
    fail(callback, memory, error, onUnexpected)
  }
  memory.begun()
  let answered: Promise<Buffer> | Buffer
  try {
    answered = answer()
  } catch (error) {
    refuse(error)
    return
  }
  if (answered instanceof Promise) answered.then(send, refuse)
  else send(answered)
}

/** What a call holds. Handlers are typed for calls of grpc-js, and get ours, which have the same and this. */
export function memoryOf(call: unknown): CallMemory {
  return (call as { readonly memory: CallMemory }).memory
}

/** Makes handlers of functions that answer a message. */
export function unaryOf(onUnexpected: OnUnexpected) {
  return <Message>(answer: (message: Message) => Promise<Buffer> | Buffer) =>
    (call: ServerUnaryCall<Arrived<Message>, Buffer>, callback: sendUnaryData<Buffer>): void =>
      respond(callback, memoryOf(call), onUnexpected, () => {
        const { message, error } = call.request
        if (message === null) throw error
        return answer(message)
      })
}
