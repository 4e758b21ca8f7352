/**
 * Turns what a connection presents into a principal. The listener calls `authenticate` once per connection, before any
 * protocol reads from it.
 *
 *   no CA, no users, no rules   everyone may do everything
 *   a CA alone                  a valid certificate is required
 *   users or rules              a password, else a valid certificate's common name, else the user `anonymous`;
 *                               a wrong password is rejected even if it comes with a valid certificate
 */
import type { Socket } from 'node:net'
import { LRUCache } from 'lru-cache'
import { RoundhouseError } from '../../base/errors.ts'
import type { Clock } from '../../base/lib/clock.ts'
import type { NodeService } from '../../cluster/node/node-service.ts'
import type { AccessControl, Identity, Login, Origin } from './access.ts'
import { attributedService } from './attributed-service.ts'
import type { Caller } from './caller.ts'
import { checkCertificate } from './certificate.ts'
import { peerProofByCertificate } from './peer-proof.ts'
import {
  guardedPrincipal,
  type NodePorts,
  type Principal,
  rejectedPrincipal,
  trustedPrincipal,
} from './principal.ts'
import type { Secret } from './secret.ts'

/** What one connection has proved. */
export interface Credentials {
  /** Why this connection can never be authenticated; null if it is, or still may be. */
  readonly rejection: RoundhouseError | null
  /** Whether callers can log in with a password. */
  readonly hasUsers: boolean
  /** The names in the users file. Absent without users and rules. The caller must check the right to list them. */
  userNames?(): readonly string[]
  /** The principal by the connection alone. */
  connected(): Principal
  /** The principal of one HTTP or gRPC request, by its headers. Throws or rejects with UNAUTHENTICATED or OVERLOADED. */
  ofRequest(authorization: string | undefined, peerProof?: string): Principal | Promise<Principal>
  /** Throws or rejects with UNAUTHENTICATED or OVERLOADED. */
  login(user: string, password: string): Principal | Promise<Principal>
  /** Names a password or peer secret that the connection relies on and that has been removed; null if there is none. */
  whyUntrusted(): string | null
}

/** `hasOtherCalls` says whether the connection has open calls besides the one that is being authenticated. */
export type Authenticate = (socket: Socket, from: string, hasOtherCalls: () => boolean) => Credentials

export interface AuthenticatorOptions extends NodePorts {
  readonly clock: Clock
  /** Whether the node has a CA for client certificates. */
  readonly checksCertificates: boolean
  readonly access: AccessControl | null
}

/** Principals that are cached between connections. An evicted one keeps working for the connections that have it. */
const principalsMax = 1_000

export function authenticator(options: AuthenticatorOptions): Authenticate {
  const { clock, checksCertificates, access, peerService, forbidden = [] } = options
  // The listener closes a connection whose certificate is no longer valid (wire/shared/revocations.ts).
  const certificateOf = (socket: Socket) => checkCertificate(socket, clock.wall())
  const services = new LRUCache<string, NodeService>({ max: principalsMax })
  /** Returns the node for a caller whom the event log names as `actor`. */
  const portsOf = (actor: string): NodePorts => {
    if (!services.has(actor)) services.set(actor, attributedService(options.service, actor))
    return { service: services.get(actor)!, peerService, actor, forbidden }
  }
  if (access === null) {
    if (!checksCertificates)
      return ({ remoteAddress = 'an unknown address' }) =>
        fixedCredentials(trustedPrincipal(portsOf(`a client at ${remoteAddress.replace(/^::ffff:/, '')}`)))
    return socket => {
      const { caller, error } = certificateOf(socket)
      return error === null
        ? fixedCredentials(trustedPrincipal(portsOf(caller.user || caller.name), caller))
        : fixedCredentials(rejectedPrincipal(options, error), error)
    }
  }
  const principals = new LRUCache<string, Principal>({ max: principalsMax })
  const principalOf = (identity: Identity): Principal => {
    let principal = principals.get(identity.key)
    if (principal === undefined) {
      const user = identity.by === 'nothing' ? null : identity.user
      principal = guardedPrincipal(portsOf(identity.user), access.guardOf(identity), user, identity.key)
      principals.set(identity.key, principal)
    }
    return principal
  }
  return (socket, from, hasOtherCalls) => {
    const certificate = checksCertificates ? certificateOf(socket).caller : null
    const origin = { from, address: socket.remoteAddress ?? '' }
    const credentials = new UserCredentials(options, access, principalOf, origin, certificate, hasOtherCalls)
    socket.once('close', () => credentials.close())
    return credentials
  }
}

/** The credentials of a connection on a node without users or rules: nothing that the caller sends changes them. */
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
      throw new RoundhouseError('UNAUTHENTICATED', { why: 'this node has no users' })
    },
  }
}

const basic = /^Basic +([A-Za-z0-9+/]+={0,2}) *$/i

class UserCredentials implements Credentials {
  readonly rejection = null
  readonly hasUsers = true
  private readonly node: AuthenticatorOptions
  private readonly access: AccessControl
  private readonly principalOf: (identity: Identity) => Principal
  private readonly origin: Origin
  private readonly certificate: Caller | null
  private readonly hasOtherCalls: () => boolean
  /** The secrets that open calls may rely on. Null once the connection is closed. */
  private secrets: Set<Secret> | null = new Set()
  private byConnection: Principal | null = null
  private asPeer: Principal | null = null
  /** The last password that was accepted. Clients send the same header with each request. */
  private accepted: { header: string; password: Secret; principal: Principal } | null = null

  constructor(
    node: AuthenticatorOptions,
    access: AccessControl,
    principalOf: (identity: Identity) => Principal,
    origin: Origin,
    certificate: Caller | null,
    hasOtherCalls: () => boolean,
  ) {
    this.node = node
    this.access = access
    this.principalOf = principalOf
    this.origin = origin
    this.certificate = certificate
    this.hasOtherCalls = hasOtherCalls
  }

  userNames(): readonly string[] {
    return [...(this.access.files.users?.keys() ?? [])]
  }

  connected(): Principal {
    // Created on first use, so that connections between nodes do not appear as logins in the audit stream.
    this.byConnection ??= this.principalOf(this.access.connected(this.origin, this.certificate))
    return this.byConnection
  }

  ofRequest(header: string | undefined, peerProof?: string): Principal | Promise<Principal> {
    const { certificate, accepted } = this
    if (peerProof !== undefined && this.isPeer(peerProof)) {
      this.asPeer ??= trustedPrincipal(this.node, certificate?.node == null ? null : certificate)
      return this.asPeer
    }
    if (header === undefined) return this.connected()
    if (accepted?.header === header && !accepted.password.isRemoved) {
      this.use(accepted.password)
      return accepted.principal
    }
    const text = Buffer.from(basic.exec(header)?.[1] ?? '', 'base64').toString()
    const colon = text.indexOf(':')
    if (colon < 0)
      throw new RoundhouseError('UNAUTHENTICATED', {
        why: 'the authorization header must use the Basic scheme',
      })
    return this.login(text.slice(0, colon), text.slice(colon + 1), header)
  }

  whyUntrusted(): string | null {
    for (const { name, isRemoved } of this.secrets ?? []) if (isRemoved) return `${name} was removed`
    return null
  }

  close(): void {
    this.release()
    this.secrets = null
  }

  login(user: string, text: string, header: string | null = null): Principal | Promise<Principal> {
    const settle = ({ identity, password }: Login, isCallOpen: boolean) => {
      const principal = this.principalOf(identity)
      this.use(password, isCallOpen)
      if (header !== null) this.accepted = { header, password, principal }
      return principal
    }
    const login = this.access.login(this.origin, user, text)
    // A request can be canceled while its password is checked, and another call would then be taken for it.
    return login instanceof Promise
      ? login.then(found => settle(found, header === null))
      : settle(login, true)
  }

  private isPeer(proof: string): boolean {
    if (proof === peerProofByCertificate) return this.certificate?.node != null
    const secret = this.access.peerSecretOf(proof)
    if (secret !== undefined) this.use(secret)
    return secret !== undefined
  }

  private use(secret: Secret, isCallOpen = true): void {
    secret.usedMs = this.node.clock.wall()
    const { secrets } = this
    if (secrets === null || (secrets.size === 1 && secrets.has(secret))) return
    // A client that has switched to a new password keeps its connection when the old one is removed.
    if (isCallOpen && !this.hasOtherCalls()) this.release()
    if (!secrets.has(secret)) secret.connections++
    secrets.add(secret)
  }

  private release(): void {
    for (const secret of this.secrets ?? []) secret.connections--
    this.secrets?.clear()
  }
}
