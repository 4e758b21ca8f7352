import type { Sharding } from '../../../base/api/slot.ts'
import type { Clock } from '../../../base/lib/clock.ts'
import type { Logger } from '../../../base/lib/logger.ts'
import type { Random } from '../../../base/lib/prng.ts'
import type { CommandTable } from '../../../core/commands/command.ts'
import type { SubscriberCounts } from '../../../core/commands/scripts/receivers.ts'
import type { ClusterMetadata } from '../../../core/metadata/metadata.ts'
import type { Hash64 } from '../../../core/ring/ring.ts'
import type { Host } from '../../shard/loop/host.ts'
import type { MetaRequests } from '../control/meta-requests.ts'
import type { NewEvent } from '../event-log/ports.ts'
import type { Peers } from '../ports.ts'

/** The dependencies for running a call on a shard, locally or on another node. */
export interface ShardContext {
  readonly nodeId: string
  readonly host: Host
  readonly peers: Peers
  readonly clock: Clock
  readonly random: Random
  /** The commands of this release. */
  readonly commands: CommandTable
  /**
   * The same object until the shards double, so `===` tells whether the number of a shard still holds. Its count is 0 until this node has
   * the cluster metadata.
   */
  readonly sharding: () => Sharding
  /** The other nodes with a replica of the shard, most likely leader first. */
  readonly candidates: (shard: number) => readonly string[]
  readonly addressOf: (node: string) => string | null
  readonly clientAddressOf: (node: string) => string | null
  /** `message_timeout`: the longest that a call may take. */
  readonly timeoutMsMax: number
  /** The memory that one write may take on every member (keyspace/rows/write-size.ts). */
  readonly writeMebibytes?: (() => number) | undefined
}

/** The dependencies shared by most components of a node. */
export interface NodeContext extends ShardContext {
  readonly log: Logger
  readonly hash64: Hash64
  readonly subscribers: SubscriberCounts
  /** Returns the cluster metadata, or null until this node has it. */
  readonly metadata: () => ClusterMetadata | null
  /** Runs an administrative call once. */
  readonly decide: MetaRequests['decide']
  /** Runs a command of the meta shard that may be repeated, waiting out an election. */
  readonly meta: <Response>(command: string, request: unknown) => Promise<Response>
  readonly leaderOf: (shard: number) => string | null
  /** The addresses of the other nodes that are not down. */
  readonly others: () => readonly string[]
  /** True if the node is considered dead, so calling it is pointless. */
  readonly isDown: (node: string) => boolean
  /** True if the node has been down for too long to wait for it. */
  readonly isLost: (node: string) => boolean
  /** True if the node reports a full or nearly full disk. Such a node can send replicas but not receive them. */
  readonly isFull: (node: string) => boolean
  /** True if the node cannot be reached from here (control/reachability.ts), or if gossip suspects it. */
  readonly isSilent: (node: string) => boolean
  /** The cluster time in ms since 1970, or 0 while it is unknown. */
  readonly timeMs: () => number
  /** The feature level of the cluster. */
  readonly level: () => number
  /** Whether enough of the group's voters can be reached from here. */
  readonly hasQuorum: (group: number) => boolean
  readonly onEvent: (event: NewEvent) => void
  readonly onFatal: (error: Error) => void
}

/** The dependencies of a component that calls all other nodes. */
export type OtherNodes = Pick<NodeContext, 'others'> & { readonly peers: Pick<Peers, 'request'> }
