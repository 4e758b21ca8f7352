/**
 * The limit on the concurrent streams of an HTTP/2 connection. A client queues further calls without an error, which bounds a burst of
 * short calls at no cost to the node. Long-lived calls would block that queue forever, so the limit rises with their number.
 * `Connection.admit` rejects calls once there are too many long-lived ones.
 */
import type { ServerConnection } from '../../base/net/http2/server-connection.ts'
import { grpcLimits } from '../grpc/limits.ts'
import type { Connection } from './connections.ts'

const { concurrentStreamsMax, concurrentStreamsStep: step } = grpcLimits
const stuckMs = 500

export class StreamLimit {
  private readonly held: Connection
  private readonly http2: ServerConnection
  private stuckTimer: NodeJS.Timeout | undefined

  constructor(held: Connection, http2: ServerConnection) {
    this.held = held
    this.http2 = http2
    held.onLongCall = () => this.raise()
  }

  /** Called rarely, because clients limit how often the settings may change. */
  lower(): void {
    this.http2.allowStreams(this.wanted)
  }

  private get wanted(): number {
    return concurrentStreamsMax + step * Math.floor(this.held.longCalls / step)
  }

  private raise(): void {
    const { held, http2 } = this
    const count = held.longCalls
    http2.allowStreams(Math.max(http2.streamsAllowed, this.wanted))
    clearTimeout(this.stuckTimer)
    if (count < concurrentStreamsMax || count % step !== 0 || held.accepted.isNode) return
    // gRPC's C library, which Python uses, looks at its queue only when a call starts or ends. A client that stops at exactly an
    // earlier limit may thus be stuck. GOAWAY moves its queue to a new connection, and the open calls continue.
    this.stuckTimer = setTimeout(() => held.longCalls === count && http2.drain(), stuckMs).unref()
  }
}
