/** What all gRPC handlers share: how each kind of call is admitted, reports its errors, and ends when the node stops. */

import { setMaxListeners } from 'node:events'
import { parseSession, sessionHeader } from '../../base/api/sessions.ts'
import { invalid, RoundhouseError } from '../../base/errors.ts'
import type { Respond } from '../../base/net/grpc/server-call.ts'
import { type GrpcStatus, isExpected, statusOf } from '../../base/net/grpc/status.ts'
import type { Session } from '../../cluster/node/ports.ts'
import type { Service } from '../../cluster/node/service.ts'
import type { CallMemory } from '../shared/connections.ts'
import type { ProtocolOptions } from '../shared/options.ts'
import type { Call, Handler, Handlers } from './call.ts'
import { requireTimeLeft, timeLeftMs } from './deadline.ts'
import type { Arrived, GeneratedMethod, RawMethods } from './method.ts'

/** `service` is the node as the caller may use it. */
type Unary<Request, Response> = (
  request: Request,
  service: Service,
  session: Session | null,
  call: Call<unknown>,
) => Promise<Response> | Response

type Unaries<Methods> = {
  readonly [Name in keyof Methods]: Methods[Name] extends GeneratedMethod<infer Request, infer Response>
    ? Unary<Request, Response>
    : never
}

export class Serving {
  readonly options: ProtocolOptions
  /** For each call that never ends by itself, the function that ends it. */
  private readonly ends = new Set<(status: GrpcStatus) => void>()

  constructor(options: ProtocolOptions) {
    this.options = options
  }

  /** An unexpected error is reported, and its text is not sent to the client. */
  readonly statusOf = (error: unknown): GrpcStatus => {
    if (!isExpected(error)) this.options.onUnexpected(error)
    return statusOf(error)
  }

  /** The time for a request that starts now: until the caller's deadline, at most the node's timeout. Throws DEADLINE. */
  timeoutMs({ deadlineMs }: { readonly deadlineMs: number }): number {
    requireTimeLeft(deadlineMs)
    return timeLeftMs(deadlineMs, this.options.messageTimeoutMs)
  }

  /** Ends a unary call with an error. */
  fail(reply: Respond, memory: CallMemory, error: unknown): void {
    const status = this.statusOf(error)
    memory.responded(status.details.length)
    reply(status)
  }

  /** Runs `handle` and sends its encoded result or its error. */
  respond(reply: Respond, memory: CallMemory, handle: () => Promise<Buffer> | Buffer): void {
    const send = (bytes: Buffer) => {
      memory.ended()
      memory.responded(bytes.length)
      reply(null, bytes)
    }
    const reject = (error: unknown) => {
      memory.ended()
      this.fail(reply, memory, error)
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

  /** A unary call that starts at once. `handle` returns the encoded response. */
  unary<Request>(handle: Unary<Request, Buffer>): Handler<Arrived<Request>> {
    return (call, reply) =>
      this.respond(reply, call.memory, () => {
        const { request, principal, sessionText } = call
        if (request.message === null) throw request.error
        requireTimeLeft(call.deadlineMs)
        // The handler starts now, and completes a change even if the call is canceled.
        call.lifetime = 'client'
        return handle(request.message, principal.service, sessionOf(sessionText), call)
      })
  }

  /** Builds the handlers of a generated service that has only unary calls. The functions in `handles` return messages, not bytes. */
  unaries<Methods extends Record<string, GeneratedMethod<unknown, never>>>(
    methods: Methods,
    handles: Unaries<Methods>,
  ) {
    const handlers = Object.entries<Unary<never, unknown>>(handles).map(([name, handle]) => [
      name,
      this.unary<never>(async (...args) =>
        methods[name]!.responseSerialize((await handle(...args)) as never),
      ),
    ])
    return Object.fromEntries(handlers) as Handlers<RawMethods<Methods>>
  }

  /** A unary call that first waits for memory, and for its share among the calls of its `kind`. */
  admitted<Request>(
    kind: string,
    handle: (request: Request, call: Call<unknown>) => Promise<Buffer> | Buffer,
  ): Handler<Arrived<Request>> {
    return (call, reply) => {
      const { memory } = call
      const { message, error } = call.request
      if (message === null) return this.fail(reply, memory, error)
      call.lifetime = 'work'
      const run = () =>
        this.respond(reply, memory, () => {
          requireTimeLeft(call.deadlineMs)
          return handle(message, call)
        })
      memory.admit(
        timeLeftMs(call.deadlineMs, this.options.messageTimeoutMs),
        () => memory.takeShare(kind, run),
        rejection => this.fail(reply, memory, rejection),
      )
    }
  }

  /** A call with a stream of responses, which ends when `serve` does. The signal aborts when the call ends for any reason. */
  streaming<Request>(
    serve: (request: Request, call: Call<unknown>, signal: AbortSignal) => Promise<void>,
  ): Handler<Arrived<Request>> {
    return async call => {
      const ended = new AbortController()
      // A watch of all shards queries every leader, and each query listens.
      setMaxListeners(0, ended.signal)
      call.once('cancelled', () => ended.abort())
      this.endAtShutdown(call)
      call.memory.markRunning()
      try {
        const { message, error } = call.request
        if (message === null) throw error
        await serve(message, call, ended.signal)
        if (!ended.signal.aborted) call.end()
      } catch (error) {
        if (!ended.signal.aborted) call.fail(this.statusOf(error))
      } finally {
        ended.abort()
        call.memory.ended()
      }
    }
  }

  /** Registers a call that never ends by itself. */
  endAtShutdown(call: Call<unknown>, end = (status: GrpcStatus) => call.fail(status)): void {
    this.ends.add(end)
    call.once('close', () => this.ends.delete(end))
  }

  /**
   * Ends the calls that `endAtShutdown` has registered with SHUTTING_DOWN. A stream of requests first gets the responses to the requests
   * that have started.
   */
  endStreams(): void {
    const status = statusOf(new RoundhouseError('SHUTTING_DOWN', {}))
    for (const end of [...this.ends]) end(status)
  }
}

function sessionOf(text: string | undefined): Session | null {
  const session = text === undefined ? null : parseSession(text)
  if (text === undefined || session !== null) return session
  throw invalid(`metadata ${sessionHeader}`, 'ID:SEQUENCE:ACKED_BELOW, with an ID of 32 hexadecimal digits')
}
