/** The defaults for the address that a node listens on and the one that it advertises, which must be of one IP version. */
import { isIPv4, isIPv6 } from 'node:net'
import { addressIn, isIn, isLinkLocal, isLoopback, ownSubnets } from '../../base/net/networks.ts'
import { isUnspecified, splitAddress } from './forms.ts'
import type { Settings } from './table.ts'

type Addresses = Pick<Settings, 'host' | 'advertiseAddr' | 'given'>

const advertisedHost = ({ advertiseAddr }: Addresses) => splitAddress(advertiseAddr)?.host ?? ''

/** `advertised` is the host to advertise unless `advertise_addr` is set. A socket on `::` accepts IPv4 too. */
export function hostsOf(settings: Addresses, subnets = ownSubnets): { host: string; advertised: string } {
  const { host: given } = settings
  if (!isUnspecified(given)) return { host: given, advertised: given }
  const own = subnets()
    .map(addressIn)
    .filter(ip => !isLoopback(ip) && !isLinkLocal(ip))
  const [v4, v6] = [own.find(ip => isIPv4(ip)), own.find(ip => isIPv6(ip))]
  // A machine on an IPv6 network may still get a link-local IPv4 address, as a pod on Amazon EKS does.
  const isV6Only = v6 !== undefined && own.every(ip => isIPv6(ip) || isIn(['169.254.0.0/16'], ip))
  const needsV6 = isV6Only || isIPv6(advertisedHost(settings))
  const host = needsV6 && !settings.given.has('host') ? '::' : given
  return { host, advertised: (isV6Only && isIPv6(host) ? v6 : v4) ?? '127.0.0.1' }
}

export function addressErrors(settings: Addresses): string[] {
  const { host, advertiseAddr, given } = settings
  const advertised = advertisedHost(settings)
  const isUnheard = isIPv4(host)
    ? given.has('host') && isIPv6(advertised)
    : isIPv6(host) && !isUnspecified(host) && isIPv4(advertised)
  return isUnheard
    ? [
        `advertise_addr (${advertiseAddr}) and host (${host}) are of different IP versions: set host to "::" to listen on both`,
      ]
    : []
}
