import { RoundhouseError } from '../../base/errors.ts'
import type { Principal } from './principal.ts'
import { proxyHeaders } from './trusted-networks.ts'

/** What one connection has proved. */
export interface Credentials {
  /** Why this connection can never serve a client; null if it can, or still may. */
  readonly rejection: RoundhouseError | null
  /** Whether callers can log in with a password. */
  readonly hasUsers: boolean
  /** The names in the users file. Absent without users and rules. The caller must check the right to list them. */
  userNames?(): readonly string[]
  /** The principal by the connection alone. */
  connected(): Principal
  /** The principal of one HTTP or gRPC request, by its headers. Throws or rejects if they are not accepted. */
  ofRequest(authorization: string | undefined, peerProof?: string): Principal | Promise<Principal>
  /** The credentials for a request that has one of `proxyHeaders`. Absent if they are the same. */
  readonly proxied?: () => Credentials
  /** Throws or rejects with UNAUTHENTICATED or OVERLOADED. */
  login(user: string, password: string): Principal | Promise<Principal>
  /** Names a password or peer secret that the connection relies on and that has been removed; null if there is none. */
  whyUntrusted(): string | null
}

/** The credentials that apply to one HTTP or gRPC request. */
export function credentialsOfRequest(
  credentials: Credentials,
  hasHeader: (name: string) => boolean,
): Credentials {
  return credentials.proxied !== undefined && proxyHeaders.some(hasHeader)
    ? credentials.proxied()
    : credentials
}

/** Credentials that nothing which the caller sends can change. */
export function fixedCredentials(
  principal: Principal,
  rejection: RoundhouseError | null = null,
): Credentials {
  return {
    rejection,
    hasUsers: false,
    connected: () => principal,
    ofRequest: () => principal,
    whyUntrusted: () => null,
    login: () => {
      throw rejection ?? new RoundhouseError('UNAUTHENTICATED', { why: 'this node has no users' })
    },
  }
}
