/**
 * Recognizes the members of a cluster without users or rules by their addresses, so that their replication does not
 * depend on `trusted_networks`.
 *
 * Any process on another member's machine passes this check. It gains nothing by that, because it can reach that member over
 * loopback. The node's own address does not count, because a rootless container's port forwarder connects from it.
 */
import { splitAddress } from '../../base/net/address.ts'
import { names } from '../../base/net/names.ts'
import { isIn } from '../../base/net/networks.ts'
import type { PeerService } from '../../cluster/node/ports.ts'

export interface Members {
  /** The ID of this node. */
  readonly ownId: string
  /** The peer address of each member, by node ID. Empty until this node has joined and has read its metadata. */
  addresses(): ReadonlyMap<string, string>
}

export const noMembers: Members = { ownId: '', addresses: () => new Map() }

/** Resolves at the first match, so that the name of a lost member cannot delay the others. */
export function isMemberAddress(members: Members, ip: string): Promise<boolean> {
  const others = [...members.addresses()].filter(([nodeId]) => nodeId !== members.ownId)
  const matches = others.map(async ([, address]) => {
    const found = await names.resolveOrRecall(splitAddress(address).host)
    const ips = found.map(each => each.address)
    return isIn(ips, ip) || Promise.reject()
  })
  return Promise.any(matches).catch(() => false)
}

/** The peer service for a caller that is admitted only as a member. A new node cannot join through it. */
export function forMembersOnly(service: PeerService, members: Members, rejection: () => Error): PeerService {
  return {
    admit: from => service.admit(from),
    receive: (from, frame) => service.receive(from, frame),
    receiveRound: (from, frame) => service.receiveRound(from, frame),
    handleRequest: (from, method, body) =>
      method === 'join' && !members.addresses().has(from.nodeId)
        ? Promise.reject(rejection())
        : service.handleRequest(from, method, body),
  }
}
