/** Opens a socket to a source that is not a Roundhouse cluster, and describes its failures. */
import { connect, type Socket } from 'node:net'
import { connect as connectTls } from 'node:tls'
import type { Certificates } from '../../base/net/tls/certificates.ts'
import { tlsOptions } from '../../base/net/tls/channel.ts'

/** Null for a plaintext connection. */
export type SourceTls = Pick<Certificates, 'chainPem' | 'keyPem' | 'caPem'> | null

export function dial(host: string, port: number, tls: SourceTls): Socket {
  if (tls === null) return connect({ host, port, noDelay: true, autoSelectFamily: true })
  const { ALPNProtocols: _, ...options } = tlsOptions(host, tls)
  return connectTls({ ...options, port }).setNoDelay()
}

/** Returns null if the error is not related to TLS. `scheme` is that of a plaintext URL. */
export function tlsFailure({ code = '', message }: NodeJS.ErrnoException, scheme: string): string | null {
  if (/wrong version number/i.test(message))
    return `the server does not use TLS; use ${scheme}:// instead of ${scheme}s://`
  if (/SELF_SIGNED|UNABLE_TO_(GET|VERIFY)/.test(code))
    return `its certificate is signed by an unknown CA; pass that CA with --from-tls-ca-path (${code})`
  if (/^(ERR_(SSL|TLS)|CERT)_|^EPROTO$/.test(code)) return `${message} (${code})`
  return null
}
