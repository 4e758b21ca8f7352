/** An interceptor that adds a header to every call of a gRPC client. */
import { InterceptingCall, type Interceptor } from '@grpc/grpc-js'

/** A function is called for each call, and returns null to omit the header. */
export function headerInterceptor(name: string, value: string | (() => string | null)): Interceptor {
  return (options, nextCall) =>
    new InterceptingCall(nextCall(options), {
      start: (metadata, listener, next) => {
        const text = typeof value === 'string' ? value : value()
        if (text !== null) metadata.set(name, text)
        next(metadata, listener)
      },
    })
}
