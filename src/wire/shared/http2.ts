/**
 * HTTP/2, shared by gRPC and the HTTP API. Each service recognizes its requests by their headers. A request that no
 * service takes gets status 415.
 */

import { errorCodes } from '../../base/net/http2/frame.ts'
import { encodeHeaders, type HeaderList } from '../../base/net/http2/hpack.ts'
import { ServerConnection } from '../../base/net/http2/server-connection.ts'
import type { Credit, Stream, StreamReceiver } from '../../base/net/http2/stream.ts'
import { isUnacknowledged } from '../../base/system/send-queue.ts'
import { grpcLimits } from '../grpc/limits.ts'
import type { CallMemory, Connection } from './connections.ts'
import type { Protocol, Session } from './listener.ts'
import { StreamLimit } from './stream-limit.ts'

export interface RequestService {
  /** Returns the receiver of the request, or null without touching `stream` if it is for another service. */
  take(stream: Stream, headers: HeaderList, connection: Connection): StreamReceiver | null
}

const heldStreams = new WeakSet<Stream>()

/**
 * Applies the request budget to a stream's flow control. The stream's incomplete request has `expectedBytes`, of which `heldBytes` have
 * arrived.
 */
export function creditOf(
  stream: Stream,
  { source, clientHold }: CallMemory,
  isNarrow: boolean,
  heldBytes: number,
  expectedBytes: number,
): Credit {
  const isBetweenRequests = heldBytes === 0
  // A full window for each idle stream would undo the narrowing.
  if (isBetweenRequests && isNarrow) {
    source.endRequest()
    return 'narrow'
  }
  // While clients are held, the rest of a large request stays with its sender, because no budget limits requests that are complete.
  if (clientHold !== null && !isBetweenRequests && !source.isSmall(expectedBytes)) {
    source.endRequest()
    if (!heldStreams.has(stream)) clientHold.wait(() => heldStreams.delete(stream) && stream.returnCredit())
    heldStreams.add(stream)
    return 'none'
  }
  source.onReady = () => {
    stream.returnCredit()
    if (isBetweenRequests) source.endRequest()
  }
  // The window admits this much, however small the requests are.
  if (!source.mayRead(heldBytes, grpcLimits.receiveWindowBytes))
    return source.isSmall(expectedBytes) ? 'narrow' : 'none'
  if (isBetweenRequests) source.endRequest()
  return 'all'
}

const firstLine = Buffer.from('PRI * HTTP/2.0\r\n')
const unsupported = encodeHeaders([':status', '415'])

export class Http2Protocol implements Protocol {
  readonly name = 'http2'
  readonly alpn = ['h2']
  readonly admitsPerRequest = true
  private readonly services: readonly RequestService[]

  constructor(services: readonly RequestService[]) {
    this.services = services
  }

  recognizes(head: Buffer): boolean | null {
    const length = Math.min(head.length, firstLine.length)
    if (firstLine.compare(head, 0, length, 0, length) !== 0) return false
    return length === firstLine.length || null
  }

  accept(held: Connection): Session {
    const connection = new ServerConnection(held.socket, {
      receiveWindowBytes: grpcLimits.receiveWindowBytes,
      streamsMax: grpcLimits.concurrentStreamsMax,
      open: (stream, headers) => {
        for (const service of this.services) {
          const receiver = service.take(stream, headers, held)
          if (receiver !== null) return receiver
        }
        const memory = held.startCall()
        stream.respond(unsupported, true)
        const close = () => memory.close()
        return { data: () => {}, complete: () => {}, closed: close }
      },
      // The calls of another node end with its connection, because that node retries them itself. So do the calls of a client that left
      // while this node was paused, because the client has abandoned them (node/pauses.ts).
      mayOutliveClient: () => !held.isPeer && !held.accepted.isNode && held.pauses?.isWaking !== true,
      lingeringMax: grpcLimits.lingeringMax,
      lingering: () => held.lingering,
      onHeld: bytes => held.hold(bytes),
      onSettings: () => held.spoke(),
      onClosed: () => {},
    })
    held.flowControl = connection
    const streamLimit = new StreamLimit(held, connection)
    // Nodes read all the time, so a node that does not acknowledge a ping is frozen.
    const mayBeSlow = () => !held.accepted.isNode && !isUnacknowledged(held.accepted.socket)
    held.socket.on('data', () => {
      if (held.isCrowded) connection.setNarrow(true)
    })
    return {
      drain: () => connection.drain(),
      tick: () => {
        // The window is restored only at a tick, because clients limit how often the settings may change.
        if (!held.isCrowded) connection.setNarrow(false)
        streamLimit.lower()
        connection.tick(mayBeSlow)
      },
      forceClose: reason =>
        connection.destroy(reason === 'overload' ? errorCodes.enhanceYourCalm : errorCodes.cancel),
    }
  }
}
