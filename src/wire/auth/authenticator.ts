/**
 * Turns what a connection presents into a principal. The listener calls `authenticate` once per connection, before any
 * protocol reads from it.
 *
 * | the node has   | a client needs                        | a peer needs, without a peer secret |
 * |----------------|---------------------------------------|-------------------------------------|
 * | nothing        | a trusted address                     | a trusted address, or a member's    |
 * | a CA alone     | a valid certificate                   | a node's certificate                |
 * | users or rules | a password, else a valid certificate, | a node's certificate                |
 * |                | else a trusted address and a rule for |                                     |
 * |                | the user `anonymous`                  |                                     |
 *
 * If the node has a peer secret, every peer needs it. A wrong password is rejected even if it comes with a valid certificate.
 */
import type { Socket } from 'node:net'
import { LRUCache } from 'lru-cache'
import type { Clock } from '../../base/lib/clock.ts'
import { unmapped } from '../../base/net/networks.ts'
import type { NodeService } from '../../cluster/node/node-service.ts'
import type { AccessControl, Identity } from './access.ts'
import { attributedService } from './attributed-service.ts'
import { checkCertificate } from './certificate.ts'
import { type Credentials, fixedCredentials } from './credentials.ts'
import { type Members, noMembers } from './members.ts'
import { openCredentials } from './open-credentials.ts'
import { guardedPrincipal, type NodePorts, type Principal, rejectedPrincipal } from './principal.ts'
import { UsedSecrets } from './secret.ts'
import { type IsTrusted, trustIn } from './trusted-networks.ts'
import { UserCredentials } from './user-credentials.ts'

/** `hasOtherCalls` says whether the connection has open calls besides the one that is being authenticated. */
export type Authenticate = (socket: Socket, from: string, hasOtherCalls: () => boolean) => Credentials

export interface AuthenticatorOptions extends NodePorts {
  readonly clock: Clock
  /** Whether the node has a CA for client certificates. */
  readonly checksCertificates: boolean
  readonly access: AccessControl | null
  /** Defaults to the loopback interface alone. */
  readonly isTrusted?: IsTrusted | undefined
  readonly members?: Members | undefined
  /** Every connection to this port counts as a proxy's. */
  readonly balancerPort?: number | undefined
}

/** Principals that are cached between connections. An evicted one keeps working for the connections that have it. */
const principalsMax = 1_000

export function authenticator(options: AuthenticatorOptions): Authenticate {
  const { clock, checksCertificates, access, peerService, forbidden = [] } = options
  const { isTrusted = trustIn([]), members = noMembers, balancerPort } = options
  const services = new LRUCache<string, NodeService>({ max: principalsMax })
  /** Returns the node for a caller whom the event log names as `actor`. */
  const portsOf = (actor: string): NodePorts => {
    if (!services.has(actor)) services.set(actor, attributedService(options.service, actor))
    return { service: services.get(actor)!, peerService, actor, forbidden }
  }
  const principals = new LRUCache<string, Principal>({ max: principalsMax })
  const principalOf = (identity: Identity): Principal => {
    let principal = principals.get(identity.key)
    if (principal === undefined) {
      const user = identity.by === 'nothing' ? null : identity.user
      principal = guardedPrincipal(portsOf(identity.user), access!.guardOf(identity), user, identity.key)
      principals.set(identity.key, principal)
    }
    return principal
  }
  return (socket, from, hasOtherCalls) => {
    // The listener closes a connection whose certificate is no longer valid (wire/shared/revocations.ts).
    const { caller = null, error = null } = checksCertificates ? checkCertificate(socket, clock.wall()) : {}
    const address = unmapped(socket.remoteAddress ?? 'an unknown address')
    const secrets = new UsedSecrets(clock, hasOtherCalls)
    socket.once('close', () => secrets.close())
    const credentialsOf = (isProxied: boolean, isTrusted: boolean): Credentials => {
      const origin = { from, address, name: isProxied ? `a proxy at ${address}` : address, isTrusted }
      if (access?.hasRules === true)
        return new UserCredentials(options, access, principalOf, origin, caller, secrets)
      if (error !== null) return fixedCredentials(rejectedPrincipal(options, error), error)
      const node = portsOf(caller === null ? `a client at ${address}` : caller.user || caller.name)
      // A proxy on a member's machine is not that member.
      return openCredentials({
        node,
        access,
        members: isProxied ? noMembers : members,
        origin,
        caller,
        secrets,
      })
    }
    const isProxied = balancerPort !== undefined && socket.localPort === balancerPort
    if (caller !== null || isTrusted(socket, true)) return credentialsOf(isProxied, true)
    if (isProxied || !isTrusted(socket, false)) return credentialsOf(isProxied, false)
    let proxied: Credentials | undefined
    return Object.assign(credentialsOf(false, true), {
      proxied: () => (proxied ??= credentialsOf(true, false)),
    })
  }
}
