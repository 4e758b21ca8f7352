/** An interceptor that adds a header to every call of a gRPC client. */
import { InterceptingCall, type Interceptor } from '@grpc/grpc-js'

export function headerInterceptor(name: string, value: string): Interceptor {
  return (options, nextCall) =>
    new InterceptingCall(nextCall(options), {
      start: (metadata, listener, next) => {
        metadata.set(name, value)
        next(metadata, listener)
      },
    })
}
