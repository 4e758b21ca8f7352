/** IP addresses and CIDR ranges. */
import { BlockList, isIPv6 } from 'node:net'
import { networkInterfaces } from 'node:os'

export interface SocketEnds {
  readonly localAddress?: string | undefined
  readonly remoteAddress?: string | undefined
}

/** Whether `ip` is in one of the networks, each an address or a CIDR block. `::ffff:10.0.0.7` matches `10.0.0.7`. */
export function isIn(networks: readonly string[], ip: string): boolean {
  const familyOf = (address: string) => (isIPv6(address) ? 'ipv6' : 'ipv4')
  const list = new BlockList()
  for (const network of networks) {
    const [address, prefix] = network.split('/') as [string, string?]
    if (prefix === undefined) list.addAddress(address, familyOf(address))
    else list.addSubnet(address, Number(prefix), familyOf(address))
  }
  return list.check(ip, familyOf(ip))
}

export const isLoopback = (ip: string): boolean => isIn(['127.0.0.0/8', '::1'], ip)

/** Such an address is unique only on one link, and cannot be dialed without the name of an interface. */
export const isLinkLocal = (ip: string): boolean => isIn(['fe80::/10'], ip)

/** A socket that listens on `::` reports an IPv4 caller as `::ffff:10.0.0.7`. */
export const unmapped = (ip: string): string => ip.replace(/^::ffff:(?=.*\.)/, '')

/** The address of each interface with its prefix length, such as `10.0.0.7/24`. None if a sandbox forbids listing them. */
export function ownSubnets(): readonly string[] {
  try {
    return Object.values(networkInterfaces()).flatMap(all => all?.flatMap(({ cidr }) => cidr ?? []) ?? [])
  } catch {
    return []
  }
}

export const addressIn = (subnet: string): string => subnet.split('/')[0]!

/** In `trusted_networks`, this word stands for `ownSubnets`. */
export const localSubnets = 'local-subnets'
