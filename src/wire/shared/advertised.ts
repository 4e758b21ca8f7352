/**
 * Every node advertises two addresses: its peer address, valid inside the cluster's network, and its client address, valid
 * outside. A protocol that tells a client about other nodes must give it addresses of one kind, the kind that it can reach.
 * It passes `Connection.addressKind` to `advertisedAddress`.
 */
import { isIP } from 'node:net'
import { tryReadText } from '../../base/lib/read-text.ts'
import { splitAddress } from '../../base/net/address.ts'
import { addressesOf } from '../../base/net/names.ts'
import { addressIn, isIn, isLoopback, ownSubnets, type SocketEnds } from '../../base/net/networks.ts'

export type AddressKind = 'peer' | 'client'

/** The two `host:port` addresses of a node, as in its status. */
export interface NodeAddresses {
  readonly address: string
  readonly clientAddress: string
}

export function advertisedAddress({ address, clientAddress }: NodeAddresses, kind: AddressKind): string {
  return kind === 'peer' || clientAddress === '' ? address : clientAddress
}

/** This node's own addresses, and the `internal_networks` setting. */
export interface AdvertiseSettings extends NodeAddresses {
  readonly internalNetworks: readonly string[]
}

/** What the choice needs to know about this machine. */
export interface HostNetwork {
  /** Returns the IP addresses of a host name, or none if the lookup fails. */
  resolve(name: string): Promise<readonly string[]>
  /** The address of each interface with its prefix length, such as `10.0.0.7/24`. */
  interfaces(): readonly string[]
  gateways(): readonly string[]
}

/** Decides which kind of address the client of a connection gets. */
export class AddressChooser {
  private readonly network: HostNetwork
  private readonly peerHost: string
  private readonly clientHost: string
  private readonly internalNetworks: readonly string[]
  /** The latest successful lookup of each of the two hosts. */
  private readonly resolved = new Map<string, readonly string[]>()
  private isResolving = false

  constructor({ address, clientAddress, internalNetworks }: AdvertiseSettings, network = systemNetwork) {
    this.network = network
    this.peerHost = splitAddress(address).host
    this.clientHost = splitAddress(clientAddress).host
    this.internalNetworks = internalNetworks
  }

  /** Looks up the host names. Call it repeatedly, because the name of a new pod may not resolve at first. */
  async refresh(): Promise<void> {
    if (this.isResolving || this.peerHost === this.clientHost || this.internalNetworks.length > 0) return
    this.isResolving = true
    for (const name of [this.peerHost, this.clientHost].filter(host => isIP(host) === 0)) {
      const addresses = await this.network.resolve(name)
      if (addresses.length > 0) this.resolved.set(name, addresses)
    }
    this.isResolving = false
  }

  /** When in doubt this returns `client`, because client addresses often work from inside too, and the reverse is rare. */
  kindOf({ localAddress = '', remoteAddress = '' }: SocketEnds): AddressKind {
    if (this.internalNetworks.length > 0)
      return isIn(this.internalNetworks, remoteAddress) ? 'peer' : 'client'
    const clientIps = this.ipsOf(this.clientHost)
    if (!isIn(this.ipsOf(this.peerHost), localAddress) || isIn(clientIps, localAddress)) return 'client'
    // The connection arrived at the peer address, but so does one that a published port or a load balancer forwards.
    // Nothing forwards if the client address is another interface of this machine.
    const interfaces = this.network.interfaces()
    const ownIps = interfaces.map(addressIn).filter(ip => !isLoopback(ip))
    if (clientIps.some(ip => isIn(ownIps, ip))) return 'peer'
    // A forwarded connection comes from another subnet or, as in Docker, from the gateway.
    const subnets = interfaces.filter(subnet => isIn([subnet], localAddress))
    return isIn(subnets, remoteAddress) && !isIn(this.network.gateways(), remoteAddress) ? 'peer' : 'client'
  }

  private ipsOf(host: string): readonly string[] {
    return isIP(host) === 0 ? (this.resolved.get(host) ?? []) : [host]
  }
}

const systemNetwork: HostNetwork = {
  resolve: addressesOf,
  interfaces: ownSubnets,
  // Only Linux has the routing tables as files.
  gateways: () => [
    ...gatewaysIn(tryReadText('/proc/net/route') ?? '', 2),
    ...gatewaysIn(tryReadText('/proc/net/ipv6_route') ?? '', 4),
  ],
}

/** Reads one column of a Linux routing table. IPv4 addresses are little-endian hexadecimal, and 0 means no gateway. */
export function gatewaysIn(table: string, column: number): readonly string[] {
  return table.split('\n').flatMap(line => {
    const hex = line.split(/\s+/)[column] ?? ''
    if (!/^([0-9a-f]{8}|[0-9a-f]{32})$/i.test(hex) || /^0+$/.test(hex)) return []
    return hex.length === 8 ? Buffer.from(hex, 'hex').reverse().join('.') : hex.match(/.{4}/g)!.join(':')
  })
}
