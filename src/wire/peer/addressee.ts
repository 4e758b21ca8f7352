/**
 * An address can lead to the wrong node: a restart can give a node another node's IP address, and DNS can be late. A request to a
 * member therefore names its addressee, and any other node rejects the request before it reads a message. The caller
 * also checks who has responded to its heartbeats (transport.ts).
 *
 *   request    roundhouse-addressee: CLUSTER_ID/NODE_ID, or CLUSTER_ID/* in the search for members that have moved
 *   rejection  grpc-status: UNAVAILABLE, roundhouse-reached: NODE_ID, or "?" outside the caller's cluster
 */
import type { Identity } from '../../cluster/node/ports.ts'

export const addresseeHeader = 'roundhouse-addressee'
export const reachedHeader = 'roundhouse-reached'
export const framesPath = '/roundhouse.v1.Peer/Frames'
export const heartbeatPath = '/clusterpb.ClusterNode/Heartbeat'
/** These requests find out who is at an address, so they have no addressee. */
export const unaddressedMethods: readonly string[] = ['cluster', 'join', 'process']
/** A caller that does not know the cluster's ID is not told the node's. No node can have this ID. */
const stranger = '?'
/** Stands for every node of a cluster. No node can have this ID either. */
export const anyMember = '*'

type NodeName = Pick<Identity, 'clusterId' | 'nodeId'>

/** The member that a connection is meant for. */
export interface Addressee {
  /** The value of `addresseeHeader`. */
  readonly header: string
  /** Called with the value of `reachedHeader`. It closes the connections that may have the same fault. */
  readonly onWrongNode: (reached: string) => void
}

export function addresseeText({ clusterId, nodeId }: NodeName): string {
  return `${clusterId}/${nodeId}`
}

/** Returns null if `node` is the addressee, and otherwise the value of `reachedHeader`. */
export function reachedInstead(addressee: string, node: NodeName): string | null {
  const slash = addressee.indexOf('/')
  const clusterId = addressee.slice(0, slash)
  // Either side may not have joined yet. The methods that need a member check that themselves.
  if (clusterId !== '' && node.clusterId !== '' && clusterId !== node.clusterId) return stranger
  const nodeId = addressee.slice(slash + 1)
  if (nodeId === node.nodeId) return null
  if (clusterId !== node.clusterId || clusterId === '') return stranger
  return nodeId === anyMember ? null : node.nodeId
}

/**
 * Whether a call to another node passes nevertheless. A heartbeat for this node's ID in another cluster may show that the node has
 * lost its directory. It changes nothing else, and the caller checks who has responded.
 */
export function isForNamesake(path: string, addressee: string, { nodeId }: NodeName): boolean {
  return path === heartbeatPath && addressee.endsWith(`/${nodeId}`)
}

export function describeReached(reached: string): string {
  return reached === stranger ? 'a node outside this cluster' : reached
}
