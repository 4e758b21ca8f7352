/** The client's TLS certificates, from files or from PEM in memory, and its credentials. */
import { createSecureContext } from 'node:tls'
import { type ChannelCredentials, credentials } from '@grpc/grpc-js'
import { type Certificates, loadCertificates } from '../../base/net/tls/certificates.ts'
import { TlsChannelCredentials } from '../../base/net/tls/channel.ts'

export interface TlsOptions {
  /** The CA of the nodes, as a path or as PEM. The default is the certificate authorities that Node.js trusts. */
  readonly ca?: string | Buffer
  /** The client certificate, for clusters that require one. */
  readonly cert?: string | Buffer
  readonly key?: string | Buffer
}

/** The files are read again before a new connection, but at most this often. */
const rereadMs = 1_000

export interface Security {
  readonly credentials: ChannelCredentials
  /** The authorization header with the user and password. If it is null, only a certificate can identify the user. */
  readonly authorization: string | null
  /** Returns null for plaintext connections. */
  certificates(): Certificates | null
}

/** Throws a TypeError that lists all problems. */
export function securityOf(
  tls: TlsOptions | boolean | undefined,
  authorization: string | null = null,
): Security {
  if (tls === undefined || tls === false) return securityWith(() => null, authorization)
  const options = tls === true ? {} : tls
  let current = load(options)
  let readMs = Date.now()
  const certificates = () => {
    if (Date.now() < readMs + rereadMs) return current
    readMs = Date.now()
    try {
      current = load(options)
    } catch {
      // The files are half written or expired, so the last good certificates are more likely to work.
    }
    return current
  }
  return securityWith(certificates, authorization)
}

/** `certificates` returns the current certificates, or null for plaintext connections. */
export function securityWith(
  certificates: () => Certificates | null,
  authorization: string | null = null,
): Security {
  const isPlain = certificates() === null
  return {
    credentials: isPlain ? credentials.createInsecure() : new TlsChannelCredentials(() => certificates()!),
    certificates,
    authorization,
  }
}

/** Falls back to ROUNDHOUSE_USER and ROUNDHOUSE_PASSWORD. Returns null if no user is given. */
export function authorizationOf(
  env: Readonly<Record<string, string | undefined>>,
  user: string | undefined = env.ROUNDHOUSE_USER,
  password: string | undefined = env.ROUNDHOUSE_PASSWORD,
): string | null {
  if (user === undefined || user === '') return null
  return `Basic ${Buffer.from(`${user}:${password ?? ''}`).toString('base64')}`
}

const isPem = (value: string | Buffer) => value.includes('-----BEGIN')

function load({ ca = '', cert = '', key = '' }: TlsOptions): Certificates {
  const parts = [ca, cert, key]
  if (!parts.some(isPem)) {
    const loaded = loadCertificates({ ca: String(ca), cert: String(cert), key: String(key) }, Date.now())
    if (!loaded.ok) throw new TypeError(`tls: ${loaded.problems.join('; ')}`)
    return loaded.value
  }
  if (!parts.every(part => part.length === 0 || isPem(part)))
    throw new TypeError('tls: ca, cert and key must be all paths or all PEM')
  const [caPem, chainPem, keyPem] = parts.map(part => (part.length === 0 ? null : Buffer.from(part)))
  try {
    createSecureContext({
      ...(caPem ? { ca: caPem } : {}),
      ...(chainPem ? { cert: chainPem } : {}),
      ...(keyPem ? { key: keyPem } : {}),
    })
  } catch (error) {
    throw new TypeError(`tls: ${(error as Error).message}`)
  }
  return {
    files: { ca: '', cert: '', key: '' },
    caPem: caPem ?? null,
    chainPem: chainPem ?? null,
    keyPem: keyPem ?? null,
    chain: [],
    authorities: [],
  }
}
