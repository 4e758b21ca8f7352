/**
 * Diagnoses connection failures caused by TLS. gRPC reports only that the connection was lost, so this module probes
 * the address directly to find out which side is misconfigured.
 */
import { connect as connectPlain } from 'node:net'
import { checkServerIdentity, connect, type PeerCertificate } from 'node:tls'
import { lookupNode } from '../names.ts'
import type { Certificates } from './certificates.ts'
import { tlsOptions } from './channel.ts'
import { nodeOfWrongHost } from './node-uri.ts'

const probeMsMax = 1_500
/** A plaintext HTTP/2 server sends this frame type first. */
const http2SettingsFrame = 4

/**
 * Explains why a call to a node failed. Returns null if TLS is not the cause, for example if no process is listening.
 * `tls` holds the certificates that the call used, and `name` is another name that the server's certificate may have.
 */
export async function tlsProblem(
  host: string,
  port: number,
  tls: Certificates | null,
  name: string | null = null,
): Promise<string | null> {
  if (tls === null) {
    const result = await tryHandshake(host, port, null)
    return result === 'secure'
      ? 'the node uses TLS, but no certificates are configured; set TLS_CA_PATH to its CA, and TLS_CERT_PATH and TLS_KEY_PATH to your certificate and key ' +
          '(or --tls-ca-path, --tls-cert-path, --tls-key-path)'
      : null
  }
  const result = await tryHandshake(host, port, tls, name)
  if (result === 'secure' || result === null) return null
  if (await acceptsPlaintext(host, port)) {
    return 'the node does not use TLS, but certificates are configured; unset TLS_CA_PATH, TLS_CERT_PATH and TLS_KEY_PATH to connect in plaintext'
  }
  if (result.code === 'ERR_TLS_CERT_ALTNAME_INVALID')
    return `the node's certificate does not match the host: ${result.message}`
  return `the handshake failed: ${result.message} (${result.code})`
}

/**
 * Whether a handshake with `node` fails because of a certificate. Returns false if the node is down or stopping, or if the address leads to
 * another node, as it can while DNS is out of date. `node` is null if the node is unknown, as for an address from CLUSTER_DNS, which no
 * certificate needs to name. A server certificate need not contain a node's URI. A certificate without a URI counts as another node's if it
 * names one of the `memberHosts`.
 */
export async function isUntrusted(
  host: string,
  port: number,
  tls: Certificates,
  node: string | null,
  memberHosts: readonly string[] = [],
): Promise<boolean> {
  const result = await tryHandshake(host, port, tls)
  if (result === null || result === 'secure' || ['ECONNRESET', 'EPIPE'].includes(result.code)) return false
  if (result.code !== 'ERR_TLS_CERT_ALTNAME_INVALID') return true
  if (node === null) return false
  const reached = nodeOfWrongHost(result)
  if (reached !== null) return reached === node
  return memberHosts.every(each => checkServerIdentity(each, result.cert!) !== undefined)
}

interface HandshakeFailure extends Error {
  readonly code: string
  /** The server's certificate, if it does not match the host. */
  readonly cert?: PeerCertificate
}

const noCertificates = { chainPem: null, keyPem: null, caPem: null }

/** If `tls` is null, any server certificate is accepted. Resolves to null if the connection fails or times out. */
function tryHandshake(
  host: string,
  port: number,
  tls: Certificates | null,
  name: string | null = null,
): Promise<'secure' | HandshakeFailure | null> {
  // Without `ca`, Node.js would parse its root certificates. That holds the thread for about 100 ms, just when a peer has crashed.
  const options =
    tls === null
      ? { ...tlsOptions(host, noCertificates), ca: [], rejectUnauthorized: false }
      : tlsOptions(host, tls, name)
  return new Promise(resolve => {
    const socket = connect({ ...options, port, lookup: lookupNode, timeout: probeMsMax }, () => end('secure'))
    const end = (result: 'secure' | HandshakeFailure | null) => {
      socket.destroy()
      resolve(result)
    }
    let isConnected = false
    socket.once('connect', () => (isConnected = true))
    socket.on('timeout', () => end(null))
    socket.on('error', (error: NodeJS.ErrnoException) => {
      const code = error.code ?? 'UNKNOWN'
      end(!isConnected || code === 'ETIMEDOUT' ? null : Object.assign(error, { code }))
    })
  })
}

function acceptsPlaintext(host: string, port: number): Promise<boolean> {
  return new Promise(resolve => {
    const socket = connectPlain({ host, port, lookup: lookupNode, timeout: probeMsMax })
    const end = (speaks: boolean) => {
      socket.destroy()
      resolve(speaks)
    }
    // Some servers wait for the client's preface.
    socket.once('connect', () =>
      socket.write('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0', 'latin1'),
    )
    socket.once('data', bytes => end(bytes[3] === http2SettingsFrame))
    socket.on('timeout', () => end(false))
    socket.on('error', () => end(false))
    socket.on('close', () => end(false))
  })
}
