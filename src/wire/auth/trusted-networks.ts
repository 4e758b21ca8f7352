/**
 * Where a caller without a password or a certificate may come from: the loopback interface, and the `trusted_networks` setting.
 *
 * The machine's other addresses are not trusted, because the port forwarders of rootless containers connect from them, for any
 * client. A proxy on this machine connects over loopback for any client too. A node recognizes it by the balancer port or by the
 * headers that it adds, and then trusts only what the setting lists.
 */
import {
  addressIn,
  isIn,
  isLinkLocal,
  isLoopback,
  localSubnets,
  ownSubnets,
  type SocketEnds,
} from '../../base/net/networks.ts'

export type IsTrusted = (socket: SocketEnds, isProxied: boolean) => boolean

/** The interfaces are listed for each connection that needs them, because they change while a node runs. */
export function trustIn(networks: readonly string[], subnets = ownSubnets): IsTrusted {
  const ranges = networks.filter(each => each !== localSubnets)
  return ({ remoteAddress }, isProxied) => {
    // A socket that is already closed has no address.
    if (remoteAddress === undefined) return false
    if ((!isProxied && isLoopback(remoteAddress)) || isIn(ranges, remoteAddress)) return true
    if (!networks.includes(localSubnets)) return false
    // A link-local subnet is the same on every link.
    const own = subnets().filter(subnet => !isLinkLocal(addressIn(subnet)))
    return isIn(own, remoteAddress)
  }
}

/** The headers with which HTTP and gRPC proxies mark the requests that they pass on. */
export const proxyHeaders: readonly string[] = [
  'forwarded',
  'via',
  'x-forwarded-for',
  'x-forwarded-host',
  'x-forwarded-proto',
  'x-real-ip',
]

/** Completes the message of UNAUTHENTICATED. */
export function untrustedReason(caller: string): string {
  return (
    `without authentication, this node serves only direct connections to localhost, and not ${caller}. ` +
    'Give the nodes passwords (--users-file and --peer-secret-file) or certificates (--tls-ca-path), ' +
    "or add the caller's network to --trusted-networks (TRUSTED_NETWORKS)"
  )
}
