/** A header that each call of a client of gRPC says. */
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
