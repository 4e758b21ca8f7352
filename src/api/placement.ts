/** What clients and nodes both know about an operator's changes to the placement. */

export const replicationFactorMax = 7

export const pinRoles = ['replica', 'leader'] as const
export type PinRole = (typeof pinRoles)[number]

/**
 * `placed`: the node has the replica, or leads the shard. `pending`: it will. `ignored`: repair or the zone rule
 * overrides the pin for now.
 */
export type PinState = 'placed' | 'pending' | 'ignored'

export type PlacementRule = 'replication_factor' | 'disk_space' | 'zones' | 'pins' | 'nodes_up'

export interface BrokenRule {
  readonly rule: PlacementRule
  /** What would happen, as a clause. */
  readonly message: string
}

export interface NewNode {
  readonly nodeId: string
  readonly zone: string
}

/** Parses `node4` or `node4:zone-a`. Neither part can contain a colon. */
export function parseNewNode(text: string): NewNode {
  const [nodeId = '', ...zone] = text.split(':')
  return { nodeId, zone: zone.join(':') }
}
