import type { Clock } from '../../../base/lib/clock.ts'
import type { Logger } from '../../../base/lib/logger.ts'
import type { Random } from '../../../base/lib/prng.ts'
import type { CommandTable } from '../../../core/commands/command.ts'
import type { SubscriberCounts } from '../../../core/commands/scripts/receivers.ts'
import type { AwaitedLoad } from '../../../core/keyspace/rows/image.ts'
import type { Config } from '../../../core/raft/raft.ts'
import type { Entry, HardState, Snapshot } from '../../../core/raft/types.ts'
import type { LongRunner } from '../jobs/long-runner.ts'
import type { Backlog } from '../loop/backlog.ts'
import type { Delays } from '../loop/delays.ts'
import type { ShardSpace } from '../loop/full-disk.ts'
import type { Prefetcher } from '../loop/prefetcher.ts'
import type { Journal, ReplicaState } from '../ports.ts'
import type { Configuration } from './configuration.ts'

/** What a host passes on to all its replicas unchanged. */
export interface SharedOptions {
  readonly journal: Journal
  readonly clock: Clock
  readonly random: Random
  readonly log: Logger
  readonly raft: RaftSettings
  readonly tickMs: number
  /** How long a call waits for a shard that has stopped making progress. */
  readonly timeoutMsMax?: number | undefined
  /** The cluster time in Unix milliseconds. NaN until it is known or a majority of these nodes' clocks are. */
  readonly clusterMs: (voters: readonly string[]) => number
  /** The cluster's feature level as far as this node knows it. */
  readonly level: () => number
  /** The cluster's number of shards, if this node knows it. */
  readonly shardCount?: (() => number | null) | undefined
  /** For the scripts that this node runs. The node keeps it up to date. */
  readonly subscribers?: SubscriberCounts | undefined
}

/** `Replica` is a parameter, because replica.ts imports this file. */
export interface ReplicaOptions<Replica> extends SharedOptions {
  readonly id: number
  readonly state: ReplicaState
  readonly table: CommandTable
  readonly longRunner: LongRunner
  readonly prefetcher: Prefetcher
  readonly delays: Delays
  /** The entries of all replicas share the journal and the links to the other nodes. */
  readonly backlog: Backlog
  /** Schedules a turn for the replica. */
  readonly touch: (replica: Replica) => void
  readonly hardState: HardState
  /** As of `applied`. */
  readonly configuration: Configuration
  readonly applied: { readonly index: number; readonly term: number }
  /** Returns a snapshot for replica `to`, or null while one is being prepared. */
  readonly snapshotFor: (replica: Replica, to: number) => Snapshot | null
  /** Starts the load that an image entry waits for. `ImageEntries.loaded` reports its end. */
  readonly loadImage: (replica: Replica, load: AwaitedLoad, entry: Entry) => void
  /** Called when the replica halts. A lasting halt must survive restarts. */
  readonly onHalt: (replica: Replica, reason: string, isPermanent: boolean) => void
  /** If absent, there is always enough. */
  readonly spaceOf?: (configuration: Configuration) => ShardSpace
}

export interface RaftSettings {
  readonly electionTicks: number
  readonly heartbeatTicks: number
  /** Overrides the production limits. Simulations use small limits in order to reach them. */
  readonly limits?: RaftLimits
}

export type RaftLimits = Partial<
  Pick<
    Config,
    | 'maxSizePerMsg'
    | 'maxCommittedSizePerReady'
    | 'maxUncommittedEntriesSize'
    | 'maxInflightMsgs'
    | 'maxInflightBytes'
  >
>
