/**
 * gRPC client credentials that use the current certificates for each new connection. The credentials in grpc-js send IP
 * addresses as SNI, which RFC 6066 forbids and Node.js warns about, and they cannot load the system's CAs.
 */
import { isIP, type Socket } from 'node:net'
import { type ConnectionOptions, checkServerIdentity, connect, type TLSSocket } from 'node:tls'
import { CallCredentials, ChannelCredentials, experimental } from '@grpc/grpc-js'
import type { Certificates } from './certificates.ts'

type Material = Pick<Certificates, 'chainPem' | 'keyPem' | 'caPem'>
type Target = Parameters<ChannelCredentials['_createSecureConnector']>[0]

/** Options for `tls.connect`. The server's certificate must match `host`, or the DNS `name` that resolved to it. */
export function tlsOptions(
  host: string,
  { chainPem, keyPem, caPem }: Material,
  name: string | null = null,
): ConnectionOptions {
  const serverName = isIP(host) === 0 ? host : name
  return {
    host,
    ...(serverName !== null && isIP(serverName) === 0 ? { servername: serverName } : {}),
    checkServerIdentity: (_name, certificate) => {
      const wrong = checkServerIdentity(host, certificate)
      return wrong === undefined || name === null || checkServerIdentity(name, certificate) !== undefined
        ? wrong
        : undefined
    },
    minVersion: 'TLSv1.2',
    ALPNProtocols: ['h2'],
    ...(caPem === null ? {} : { ca: caPem }),
    ...(chainPem === null ? {} : { cert: chainPem }),
    ...(keyPem === null ? {} : { key: keyPem }),
  }
}

export class TlsChannelCredentials<Current extends Material = Material> extends ChannelCredentials {
  private readonly current: () => Current
  private readonly nameOf: (host: string) => string | null
  private readonly onSecured: (socket: TLSSocket, used: Current) => void

  constructor(
    current: () => Current,
    nameOf: (host: string) => string | null = () => null,
    onSecured: (socket: TLSSocket, used: Current) => void = () => {},
  ) {
    super()
    this.current = current
    this.nameOf = nameOf
    this.onSecured = onSecured
  }

  // grpc-js dictates these method names.

  override _isSecure(): boolean {
    return true
  }

  override _equals(other: ChannelCredentials): boolean {
    return this === other
  }

  override _createSecureConnector(
    target: Target,
    _options: unknown,
    callCredentials: CallCredentials = CallCredentials.createEmpty(),
  ): experimental.SecureConnector {
    const host = experimental.splitHostPort(target.path)?.host ?? target.path
    return {
      connect: async socket => {
        const used = this.current()
        const secured = await secure(socket, tlsOptions(host, used, this.nameOf(host)))
        this.onSecured(secured.socket, used)
        return secured
      },
      waitForReady: () => Promise.resolve(),
      getCallCredentials: () => callCredentials,
      destroy: () => {},
    }
  }
}

function secure(socket: Socket, options: ConnectionOptions): Promise<{ socket: TLSSocket; secure: boolean }> {
  return new Promise((resolve, reject) => {
    const tls = connect({ ...options, socket }, () => {
      tls.removeListener('close', onClose)
      resolve({ socket: tls, secure: true })
    })
    const onClose = () => reject(new Error('the peer closed the connection during the TLS handshake'))
    tls.once('close', onClose)
    // This listener is never removed: an error before gRPC attaches its own listener would crash the process.
    tls.on('error', reject)
  })
}
