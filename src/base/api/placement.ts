/** What clients and nodes both know about an operator's changes to the placement. */

export const replicationFactorMax = 7

export const pinRoles = ['replica', 'leader'] as const
export type PinRole = (typeof pinRoles)[number]

/**
 * `placed`: the node has the replica, or leads the shard. `pending`: it will. `ignored`: repair or the zone rule
 * overrides the pin for now.
 */
export type PinState = 'placed' | 'pending' | 'ignored'

export type PlacementRule =
  | 'replication_factor'
  | 'disk_space'
  | 'zones'
  | 'pins'
  | 'nodes_up'
  | 'memory'
  | 'fence_order'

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

export interface DoublingStatus {
  /** The count before this doubling. */
  readonly shardCount: number
  /** Further doublings follow until the cluster has this many shards. */
  readonly targetShardCount: number
  /** `due`, `preparing`, `holding` or `splitting`. */
  readonly phase: string
  /** The share of the rows that the replicas have copied. */
  readonly percent: number
  /** Why the doubling makes no progress. The text completes the phrase "it waits for". */
  readonly waitsFor?: string | undefined
  readonly cause: string
}

export interface RebalancePlan {
  /** The counts differ if the shards would double. The moves then name the new shards. */
  readonly shardCountBefore?: number | undefined
  readonly shardCountAfter?: number | undefined
  /** The placement rules that the change would break. */
  readonly brokenRules: readonly BrokenRule[]
  /** Without `from`, the shard gains a replica. Without `to`, it loses one. */
  readonly moves: readonly {
    readonly shard: number
    readonly from: string | null
    readonly to: string | null
    readonly bytes: number
  }[]
  readonly nodes: readonly {
    readonly nodeId: string
    readonly replicasBefore: number
    readonly replicasAfter: number
    readonly bytesBefore: number
    readonly bytesAfter: number
    /** The estimated load in percent of a core. */
    readonly loadPercentBefore?: number | undefined
    readonly loadPercentAfter?: number | undefined
    /** The extra disk space that the node needs while the shards double. Absent if they would not. */
    readonly doublingBytes?: number | undefined
  }[]
  /** The total size of the replicas to copy. */
  readonly bytes: number
  /** The shards whose size no node reported. They count as empty. */
  readonly shardsUnmeasured: number
  /** The replicas of each shard afterward. */
  readonly replicas: number
  /** The estimated duration in a cluster without clients. The estimate assumes that a node receives `bytesPerSecond`. */
  readonly seconds: number
  readonly bytesPerSecond: number
  /** The same estimate for a cluster whose client load slows the moves as much as possible. */
  readonly busySeconds: number
  readonly busyBytesPerSecond: number
}
