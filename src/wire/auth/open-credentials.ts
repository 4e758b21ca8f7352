/** The credentials of a connection to a node without users or rules. */
import { RoundhouseError } from '../../base/errors.ts'
import type { AccessControl, Origin } from './access.ts'
import type { Caller } from './caller.ts'
import { type Credentials, fixedCredentials } from './credentials.ts'
import { forMembersOnly, isMemberAddress, type Members } from './members.ts'
import { type NodePorts, type Principal, rejectedPrincipal, trustedPrincipal } from './principal.ts'
import type { UsedSecrets } from './secret.ts'
import { untrustedReason } from './trusted-networks.ts'

interface OpenConnection {
  readonly node: NodePorts
  /** Null unless the node has peer secrets. */
  readonly access: AccessControl | null
  readonly members: Members
  readonly origin: Origin
  /** Null if the node does not check certificates. */
  readonly caller: Caller | null
  readonly secrets: UsedSecrets
}

export function openCredentials({
  node,
  access,
  members,
  origin,
  caller,
  secrets,
}: OpenConnection): Credentials {
  if (origin.isTrusted && access === null) return fixedCredentials(trustedPrincipal(node, caller))
  const why = untrustedReason(origin.name)
  const rejection = origin.isTrusted ? null : new RoundhouseError('UNAUTHENTICATED', { why })
  const client =
    rejection === null
      ? trustedPrincipal(node, caller, { mayBePeer: false })
      : rejectedPrincipal(node, rejection, ['anyone', 'health'])
  // This is never NOT_A_PEER, by which a node concludes that it lacks its cluster's rules, and exits.
  const peerRejection = () =>
    access === null
      ? rejection!
      : new RoundhouseError('DENIED', {
          who: caller?.name ?? origin.address,
          what: 'speak as a peer',
          needed: 'it needs the peer secret of this cluster: give all nodes the same --peer-secret-file',
        })
  let peer: Principal | null = null
  let member: Principal | null = null

  /** For a peer without a trusted address, if the node has no peer secret. */
  const admitMember = async () => {
    // A member would take any other error as final.
    if (members.addresses().size === 0)
      throw new RoundhouseError('NOT_READY', { why: `it knows no members yet; ${why}` })
    if (!(await isMemberAddress(members, origin.address))) throw peerRejection()
    const peerService = forMembersOnly(node.peerService, members, peerRejection)
    member ??= trustedPrincipal({ ...node, peerService }, caller)
    return member
  }

  return {
    ...fixedCredentials(client, rejection),
    whyUntrusted: () => secrets.whyUntrusted(),
    ofRequest(_, proof) {
      if (proof === undefined) return client
      const secret = access?.peerSecretOf(proof)
      if (secret !== undefined) {
        secrets.use(secret)
        peer ??= trustedPrincipal(node, caller)
        return peer
      }
      if (access !== null) throw peerRejection()
      return member ?? admitMember()
    },
  }
}
