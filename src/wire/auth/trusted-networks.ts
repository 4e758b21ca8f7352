/** Where a caller without a password or a certificate may come from: this machine, and the `trusted_networks` setting. */
import {
  addressIn,
  isIn,
  isLinkLocal,
  isLoopback,
  localSubnets,
  ownSubnets,
  type SocketEnds,
} from '../../base/net/networks.ts'

export type IsTrusted = (socket: SocketEnds) => boolean

/** The interfaces are listed for each connection that needs them, because they change while a node runs. */
export function trustIn(networks: readonly string[], subnets = ownSubnets): IsTrusted {
  const ranges = networks.filter(each => each !== localSubnets)
  return ({ remoteAddress, localAddress }) => {
    // A socket that is already closed has no address.
    if (remoteAddress === undefined) return false
    // Another machine cannot complete a handshake from one of this machine's addresses, because the replies stay here.
    if (remoteAddress === localAddress || isLoopback(remoteAddress) || isIn(ranges, remoteAddress))
      return true
    // A machine on one link may have the link-local address that this one has on another.
    const own = subnets().filter(subnet => !isLinkLocal(addressIn(subnet)))
    return isIn(networks.includes(localSubnets) ? own : own.map(addressIn), remoteAddress)
  }
}

/** Completes the message of UNAUTHENTICATED. */
export function untrustedReason(address: string): string {
  return (
    `without authentication, this node serves only its own machine, and not ${address}. ` +
    'Give the nodes passwords (--users-file and --peer-secret-file) or certificates (--tls-ca-path), ' +
    "or add the caller's network to --trusted-networks (TRUSTED_NETWORKS)"
  )
}
