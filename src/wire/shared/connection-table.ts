/**
 * The open sockets of a node: how many there may be, and how long each may take to send its first request.
 *
 * Clients share `connectionsMax` connections. When those are taken, further sockets are accepted into a small reserve,
 * where only other nodes, probes and administration are served. A socket's owner is known only from its first request,
 * so a full reserve makes space by closing its oldest socket that does not belong to a node. Leaked connections
 * therefore cannot block a new caller's first request.
 */
import type { Server, Socket } from 'node:net'
import type { Clock } from '../../base/lib/clock.ts'
import type { RejectionReporter } from '../../base/net/rejections.ts'
import { type ConnectionLimits, reservedConnections } from './options.ts'

/** Idle time before TCP keep-alive probes start. They close the connections of machines that have disappeared. */
const keepAliveMs = 60_000

export class AcceptedSocket {
  /** The TCP socket, also under TLS. */
  readonly socket: Socket
  readonly from: string
  readonly key: string
  /** Whether it has sent anything. Port scans and spare browser connections do not, and are not worth a log line. */
  hasSentBytes = false
  isNode = false
  cancelDeadline: (() => void) | null = null

  constructor(socket: Socket) {
    this.socket = socket
    this.from = remoteAddressOf(socket)
    this.key = keyOf(socket)
  }

  stopDeadline(): void {
    this.cancelDeadline?.()
    this.cancelDeadline = null
  }
}

export class ConnectionTable {
  /** Connections that were rejected or evicted because of the limit. */
  rejected = 0
  /** Connections that were closed because their first request took too long. */
  tooSlow = 0
  private readonly limits: ConnectionLimits
  private readonly clock: Clock
  private readonly rejections: RejectionReporter
  /** By the addresses of both ends. This is how a TLS socket finds the TCP socket below it. */
  private readonly sockets = new Map<string, AcceptedSocket>()
  /** Oldest first. */
  private readonly reserve = new Set<AcceptedSocket>()

  constructor(limits: ConnectionLimits, clock: Clock, rejections: RejectionReporter) {
    this.limits = limits
    this.clock = clock
    this.rejections = rejections
  }

  get size(): number {
    return this.sockets.size
  }

  /** Counts the server's connections before any other listener sees them. */
  guard(server: Server): void {
    const { connectionsMax } = this.limits
    // A hard bound on descriptors. It leaves space for sockets that are accepted in one turn and evicted in the next.
    server.maxConnections = connectionsMax + 2 * reservedConnections(connectionsMax)
    server.on('drop', dropped => this.reportFull(`${dropped?.remoteAddress}:${dropped?.remotePort}`))
    server.prependListener('connection', (socket: Socket) => this.accept(socket))
  }

  /** Returns null if the socket was rejected or is closed. */
  find(socket: Socket): AcceptedSocket | null {
    return this.sockets.get(keyOf(socket)) ?? null
  }

  /** Whether it may serve clients. A socket in the reserve may as soon as another client has left. */
  admitClient(accepted: AcceptedSocket): boolean {
    if (!this.reserve.has(accepted)) return true
    if (this.clients < this.limits.connectionsMax) return this.reserve.delete(accepted)
    this.reportFull(accepted.from)
    return false
  }

  startDeadline(accepted: AcceptedSocket): void {
    const { handshakeMsMax } = this.limits
    accepted.cancelDeadline ??= this.clock.after(handshakeMsMax, () => {
      this.tooSlow++
      if (accepted.hasSentBytes)
        this.rejections.report(
          'connection',
          accepted.from,
          `it sent no complete request within ${handshakeMsMax} ms`,
        )
      accepted.socket.destroy()
    })
  }

  close(): void {
    for (const { socket } of [...this.sockets.values()]) socket.destroy()
  }

  private get clients(): number {
    return this.sockets.size - this.reserve.size
  }

  private accept(socket: Socket): void {
    const accepted = new AcceptedSocket(socket)
    if (this.clients >= this.limits.connectionsMax) {
      if (!this.evictFromReserve()) {
        this.reportFull(accepted.from)
        // The server's own listeners run next and expect an open socket.
        setImmediate(() => socket.destroy())
        return
      }
      this.reserve.add(accepted)
    }
    this.sockets.set(accepted.key, accepted)
    socket.setKeepAlive(true, keepAliveMs)
    this.startDeadline(accepted)
    socket.once('close', () => this.remove(accepted))
  }

  private evictFromReserve(): boolean {
    if (this.reserve.size < reservedConnections(this.limits.connectionsMax)) return true
    for (const oldest of this.reserve) {
      if (oldest.isNode) continue
      this.reportFull(oldest.from)
      this.remove(oldest)
      oldest.socket.destroy()
      return true
    }
    return false
  }

  private remove(accepted: AcceptedSocket): void {
    accepted.stopDeadline()
    this.reserve.delete(accepted)
    if (this.sockets.get(accepted.key) === accepted) this.sockets.delete(accepted.key)
  }

  private reportFull(from: string): void {
    this.rejected++
    this.rejections.report(
      'connection',
      from,
      `the limit of ${this.limits.connectionsMax} client connections is reached`,
    )
  }
}

function remoteAddressOf(socket: Socket): string {
  return `${socket.remoteAddress}:${socket.remotePort}`
}

/** One client port can be connected to several ports of this node at once. */
function keyOf(socket: Socket): string {
  return `${remoteAddressOf(socket)} ${socket.localAddress}:${socket.localPort}`
}
