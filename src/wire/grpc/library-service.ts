/** Serves the health and reflection libraries, which are written for the server of grpc-js. */
import { Metadata, type ServiceDefinition, status } from '@grpc/grpc-js'
import type { GrpcStatus } from '../../base/net/grpc/status.ts'
import type { Call, Handler } from './call.ts'
import type { GrpcCalls } from './calls.ts'

/** The part of a grpc-js call that the two libraries use. */
interface LibraryCall {
  readonly request: unknown
  on(event: 'data' | 'end' | 'cancelled', listener: (request?: unknown) => void): void
  write(message: unknown): void
  end(): void
}

type LibraryHandler = (
  call: LibraryCall,
  callback: (error: Partial<GrpcStatus> | null, message?: unknown) => void,
) => void

/** Returns what a library's `addToServer` takes for a server. `onCall` runs before each handler. */
export function libraryServer(calls: GrpcCalls, onCall: (call: Call<unknown>) => void = () => {}) {
  return {
    addService(methods: ServiceDefinition, given: object): void {
      const handlers: Record<string, Handler<unknown>> = {}
      for (const [name, { originalName = name, responseSerialize }] of Object.entries(methods)) {
        const byName = given as Readonly<Record<string, LibraryHandler>>
        const handler = byName[name] ?? byName[originalName]!
        handlers[name] = (call, respond) => {
          onCall(call)
          handler(libraryCall(call, responseSerialize), (error, message) => {
            if (error === null) respond(null, responseSerialize(message))
            else respond({ code: status.UNKNOWN, details: '', metadata: new Metadata(), ...error })
          })
        }
      }
      calls.addService(methods, handlers)
    },
  }
}

function libraryCall(call: Call<unknown>, serialize: (message: unknown) => Buffer): LibraryCall {
  return {
    request: call.request,
    on: (event, listener) => (event === 'data' ? call.on(event, listener) : call.once(event, listener)),
    write(message) {
      // A few bytes can ask for kilobytes of descriptors, so the next request is read only when this response has left.
      call.pause()
      call.write(serialize(message), () => call.resume())
    },
    end: () => call.end(),
  }
}
