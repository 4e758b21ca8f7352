/** A unary call on the connection of a link. It costs a fraction of a call through grpc-js, but explains no failure. */
import { RoundhouseError } from '../../base/errors.ts'
import type { Clock } from '../../base/lib/clock.ts'
import { writeMessage } from '../../base/net/grpc/frame.ts'
import { GrpcReader } from '../../base/net/grpc/reader.ts'
import type { ClientConnection } from '../../base/net/http2/client-connection.ts'
import { errorCodes } from '../../base/net/http2/frame.ts'
import { statusIn } from '../../base/net/http2/grpc-call.ts'
import { channelOptions } from './channel.ts'

export interface LinkCall {
  /** The encoded request headers. */
  readonly headers: Uint8Array
  readonly request: Uint8Array
  readonly timeoutMs: number
}

/** Resolves with null if the peer responds with an error or no stream is available. Rejects with OUTCOME_UNKNOWN. */
export function callOn(
  connection: ClientConnection,
  clock: Clock,
  { headers, request, timeoutMs }: LinkCall,
): Promise<Buffer | null> {
  if (connection.availableStreams <= 0) return Promise.resolve(null)
  return new Promise((resolve, reject) => {
    const reader = new GrpcReader(
      channelOptions['grpc.max_receive_message_length'],
      () => new Error('the response is compressed or too large'),
    )
    let response: Buffer | null = null
    let isOk = false
    const fail = (why: string) => {
      cancelTimeout()
      reject(new RoundhouseError('OUTCOME_UNKNOWN', { why }))
      stream.reset(errorCodes.cancel)
    }
    const cancelTimeout = clock.after(timeoutMs, () => fail(`no response within ${timeoutMs} ms`))
    const stream = connection.request(headers, {
      headers: list => {
        isOk = statusIn(list)?.name === 'OK'
      },
      data: bytes => {
        if (response !== null) return fail('the call has several responses')
        try {
          reader.push(bytes)
          response = reader.next()
        } catch (error) {
          fail((error as Error).message)
        }
      },
      complete: () => {
        cancelTimeout()
        resolve(isOk ? response : null)
      },
      closed: wasAborted => {
        if (wasAborted) fail('the call was aborted')
      },
    })!
    writeMessage(stream, request)
    stream.finish(null)
  })
}
