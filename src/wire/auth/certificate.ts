/** Identifies the caller of a TLS connection by its certificate. */
import type { Socket } from 'node:net'
import type { TLSSocket } from 'node:tls'
import { RoundhouseError } from '../../base/errors.ts'
import { nameOf, validityError } from '../../base/net/tls/certificates.ts'
import { type Caller, callerOfCertificate } from './caller.ts'

export type Authentication =
  | { readonly caller: Caller; readonly error: null }
  | { readonly caller: null; readonly error: RoundhouseError }

export function checkCertificate(socket: Socket, wallMs: number): Authentication {
  const why = isTls(socket) ? rejectionOf(socket, wallMs) : 'the connection does not use TLS'
  return why === null
    ? { caller: callerOfCertificate((socket as TLSSocket).getPeerX509Certificate()!), error: null }
    : { caller: null, error: new RoundhouseError('UNAUTHENTICATED', { why }) }
}

/** `authorized` alone is not enough, because a resumed session without a certificate counts as authorized. */
function rejectionOf(socket: TLSSocket, wallMs: number): string | null {
  const certificate = socket.getPeerX509Certificate()
  if (certificate === undefined)
    return 'the caller presented no certificate; this node requires one signed by its CA (TLS_CERT_PATH and TLS_KEY_PATH)'
  const caller = `the caller's certificate for ${nameOf(certificate)}`
  const when = validityError(certificate, wallMs)
  if (when !== null) return `${caller} ${when}`
  if (socket.authorized) return null
  return `${caller} is not signed by this node's CA (${codeOf(socket.authorizationError)})`
}

function isTls(socket: Socket): socket is TLSSocket {
  return typeof (socket as TLSSocket).getPeerX509Certificate === 'function'
}

/** Returns OpenSSL's error code. Node.js types it as an Error, but it is a string. */
function codeOf(error: unknown): string {
  return typeof error === 'string' ? error : ((error as NodeJS.ErrnoException | null)?.code ?? 'not verified')
}
