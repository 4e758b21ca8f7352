/**
 * A node's certificates as gRPC's credentials, for its port and for dialling peers. Both take new certificates for new
 * connections and leave those that are open alone. TLS 1.2 is the least, Node.js's default, and 1.3 what two of us speak.
 *
 * The port asks for certificates and lets the handshake pass without a good one: a caller is refused by its first call,
 * with words, where a broken handshake would only tell it that the connection is gone (see caller.ts).
 */
import type { ChannelCredentials } from '@grpc/grpc-js'
import type { CertificateWatch } from '../net/tls/certificate-watch.ts'
import type { Certificates } from '../net/tls/certificates.ts'
import { TlsChannelCredentials } from '../net/tls/channel.ts'
import type { NodeCertificates } from '../net/tls/node-certificates.ts'

export interface NodeCredentials {
  /** Of the port. */
  readonly server: CertificateWatch<NodeCertificates>
  readonly channel: ChannelCredentials
  /** Those for peers, as they are now. */
  readonly certificates: () => Certificates
  /** With a CA for callers each of them must have a certificate of it. */
  readonly areCallersChecked: boolean
}

/** `nameOf`: by which other name the certificate of a host that is dialled may be good. */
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
