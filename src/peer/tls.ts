/**
 * Turns a node's certificates into gRPC credentials for its listener and for dialing peers. Reloaded certificates apply
 * to new connections and do not affect open ones. The minimum version is TLS 1.2, the Node.js default; two nodes
 * negotiate TLS 1.3.
 *
 * The listener requests a client certificate but completes the handshake without a valid one. The client's first call
 * is then rejected with a clear error, whereas a failed handshake would look like a lost connection (see caller.ts).
 */
import type { ChannelCredentials } from '@grpc/grpc-js'
import type { CertificateWatch } from '../net/tls/certificate-watch.ts'
import type { Certificates } from '../net/tls/certificates.ts'
import { TlsChannelCredentials } from '../net/tls/channel.ts'
import type { NodeCertificates } from '../net/tls/node-certificates.ts'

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
  return {
    server: watch,
    channel: new TlsChannelCredentials(() => watch.current.peer, nameOf),
    certificates: () => watch.current.peer,
    areCallersChecked: watch.current.server.caPem !== null,
  }
}
