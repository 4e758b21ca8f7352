/**
 * Turns a node's certificates into gRPC credentials for its listener and for dialing peers. Reloaded certificates apply
 * to new connections, and an open one is closed once its peer's certificate is no longer trusted. The minimum version is
 * TLS 1.2, the Node.js default; two nodes negotiate TLS 1.3.
 *
 * The listener requests a client certificate but completes the handshake without a valid one. The client's first call
 * is then rejected with a clear error, whereas a failed handshake would look like a lost connection (see caller.ts).
 */
import type { TLSSocket } from 'node:tls'
import type { ChannelCredentials } from '@grpc/grpc-js'
import type { CertificateWatch } from '../../base/net/tls/certificate-watch.ts'
import type { Certificates } from '../../base/net/tls/certificates.ts'
import { TlsChannelCredentials } from '../../base/net/tls/channel.ts'
import type { NodeCertificates } from '../../base/net/tls/node-certificates.ts'
import { Trust } from '../../base/net/tls/trust.ts'

export interface NodeCredentials {
  /** The listener's certificates. */
  readonly server: CertificateWatch<NodeCertificates>
  readonly channel: ChannelCredentials
  /** Returns the current certificates for dialing peers. */
  readonly certificates: () => Certificates
  /** True if a client CA is configured, in which case every caller needs a certificate issued by it. */
  readonly areCallersChecked: boolean
}

/** `nameOf` returns an alternative name that the certificate of a dialed host may match. */
export function nodeCredentials(
  watch: CertificateWatch<NodeCertificates>,
  nameOf: (host: string) => string | null = () => null,
): NodeCredentials {
  // The dialing side sends the log entries, so it cannot leave it to an untrusted peer to close the connection.
  const dialed = new Map<TLSSocket, Trust | null>()
  const onSecured = (socket: TLSSocket, { authorities }: Certificates) => {
    if (socket.destroyed) return
    dialed.set(socket, Trust.of(socket, authorities))
    socket.once('close', () => dialed.delete(socket))
  }
  watch.onPoll(() => {
    for (const [socket, trust] of dialed) {
      const reason = trust?.whyUntrusted(watch.current.peer.authorities, Date.now()) ?? null
      if (reason !== null) socket.destroy(new Error(reason))
    }
  })
  return {
    server: watch,
    channel: new TlsChannelCredentials(() => watch.current.peer, nameOf, onSecured),
    certificates: () => watch.current.peer,
    areCallersChecked: watch.current.server.caPem !== null,
  }
}
