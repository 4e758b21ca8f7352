/**
 * Closes the connections whose certificate, password or peer secret is no longer valid, and with them their
 * subscriptions, watches and blocked calls. No protocol takes part in the decision.
 *
 * A connection is first drained as at shutdown, so that a client that already has new credentials reconnects without a
 * failed call. Whatever is still open after `revokedGraceMs` is closed by force.
 */
import type { TLSSocket } from 'node:tls'
import type { Clock } from '../../base/lib/clock.ts'
import type { Certificates } from '../../base/net/tls/certificates.ts'
import { Trust } from '../../base/net/tls/trust.ts'
import type { Connection } from './connections.ts'

export const revokedGraceMs = 1_000

/** The TLS state of a connection. */
export interface Handshake {
  /** The listener's certificates when the connection was accepted. */
  readonly own: Certificates
  /** Null if the caller presented no certificate. */
  readonly trust: Trust | null
  readonly isAuthorized: boolean
}

export function handshakeOf(socket: TLSSocket, own: Certificates): Handshake {
  return { own, trust: Trust.of(socket, own.authorities), isAuthorized: socket.authorized }
}

/** How a connection is closed. */
interface Closer {
  drain(): void
  forceClose(reason: 'revoked'): void
}

export class Revocations {
  private readonly clock: Clock
  private readonly open = new Map<
    Connection,
    { readonly handshake: Handshake | null; closer: Closer | null }
  >()

  constructor(clock: Clock) {
    this.clock = clock
  }

  add(connection: Connection, handshake: Handshake | null): void {
    this.open.set(connection, { handshake, closer: null })
    connection.socket.once('close', () => this.open.delete(connection))
  }

  /** A protocol now serves the connection. Until then it has nothing to drain. */
  served(connection: Connection, closer: Closer): void {
    const known = this.open.get(connection)
    if (known !== undefined) known.closer = closer
  }

  /** `current` are the listener's certificates, or null without TLS. */
  review(current: Certificates | null): void {
    const wallMs = this.clock.wall()
    for (const [connection, { handshake, closer }] of this.open) {
      const trust = handshake?.isAuthorized === true ? handshake.trust : null
      const reason =
        connection.credentials.whyUntrusted() ?? trust?.whyUntrusted(current!.authorities, wallMs) ?? null
      if (reason !== null) connection.reportDenied('connection', `it was closed because ${reason}`)
      else if (handshake === null || !needsNewHandshake(connection, handshake, current!)) continue
      this.open.delete(connection)
      this.close(connection, closer)
    }
  }

  private close({ socket, accepted }: Connection, closer: Closer | null): void {
    const force = () => {
      closer?.forceClose('revoked')
      socket.destroy()
      // A TLS socket would wait for its stuck write.
      accepted.socket.destroy()
    }
    if (closer === null) {
      force()
      return
    }
    socket.once('close', this.clock.after(revokedGraceMs, force))
    closer.drain()
  }
}

function needsNewHandshake(connection: Connection, handshake: Handshake, current: Certificates): boolean {
  // Clients keep a connection on which their calls are rejected, and would never present a renewed certificate.
  if (!handshake.isAuthorized && handshake.trust !== null && connection.wasUnauthenticated) return true
  // Another node closes its connection abruptly once it no longer trusts this node's old certificate (peer/tls.ts).
  const { own } = handshake
  return connection.accepted.isNode && own !== current && !own.chainPem!.equals(current.chainPem!)
}
