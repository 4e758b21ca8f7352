/** The server's side of a gRPC call, as its handler sees it. */
import type { Lifetime } from '../http2/stream.ts'
import type { GrpcStatus } from './status.ts'

export interface ServerCall<Request> {
  /** The request of a method that takes exactly one. */
  readonly request: Request
  /** Wall-clock time in ms; Infinity if the caller set no deadline. */
  readonly deadlineMs: number
  /** True once the call is over for any reason, including a normal end. */
  readonly isCanceled: boolean
  /** A handler whose work ends by itself raises this, so that it continues after the client has closed its connection. */
  lifetime: Lifetime
  /** Sends the response headers ahead of the first message. */
  sendHeaders(): void
  /** Never blocks. `onSent` runs when the OS has accepted the message, which lets a writer bound its memory. */
  write(message: Buffer, onSent?: () => void): void
  end(): void
  /** Ends the call with an error status, after the messages that were already written. */
  fail(status: GrpcStatus): void
  /** Stops `data` events. The flow-control window then pushes back on the client. */
  pause(): void
  resume(): void
  on(event: 'data', listener: (request: Request) => void): unknown
  /**
   * `end`: the last request has been delivered. `inputEnded`: the client has closed the connection or its sending side, and the call
   * continues. `cancelled`: see `isCanceled`. `close`: the stream is gone.
   */
  once(event: 'end' | 'inputEnded' | 'cancelled' | 'close', listener: () => void): unknown
}

/** Ends a call that has one response: with an error status, or with null and the encoded response. */
export type Respond = (error: GrpcStatus | null, message?: Buffer) => void

/** A method as a server needs it. Handlers encode their responses themselves. */
export interface ServerMethod<Request> {
  readonly path: string
  readonly requestStream: boolean
  /** Overrides the server's limit for one request. */
  readonly messageBytesMax?: number
  /** Requests are large, and arrive as disposable buffers (lib/disposable.ts). Only for trusted callers. */
  readonly isBulk?: boolean
  readonly requestDeserialize: (bytes: Buffer) => Request
}
