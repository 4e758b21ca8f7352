import type { Archives } from './archive/archives.ts'
import type { ImageService } from './backup/ports.ts'
import type { Rewinds } from './backup/rewinds.ts'
import type { ShardCopies } from './backup/shard-copies.ts'
import type { Administration } from './control/administration.ts'
import type { MetricsSampler } from './control/metrics.ts'
import type { ClusterPasswordUse } from './control/password-use.ts'
import type { PlacementChanges } from './control/placement-changes.ts'
import type { StopBlocker } from './control/ports.ts'
import type { EventLog } from './event-log/event-log.ts'
import type { Databases } from './eviction/databases.ts'
import type { Scripts } from './scripts/scripts.ts'
import type { Service } from './service.ts'
import type { SlowCalls, SlowCallsQuery } from './slow-log/ports.ts'
import type { StreamStaging } from './streams/staging.ts'
import type { ClusterSample, TopQuery } from './top/ports.ts'

/** The whole node. A caller reaches the members that this adds to `Service` only through an operation (auth/operation.ts). */
export interface NodeService extends Service {
  readonly administration: Pick<Administration, keyof Administration>
  readonly placement: Omit<PlacementChanges, 'current'>
  readonly databases: Pick<Databases, keyof Databases>
  readonly eventLog: Pick<EventLog, 'list' | 'record' | 'backupMs'>
  readonly metrics: Pick<MetricsSampler, 'of' | 'ring' | 'report'>
  readonly copies: Pick<ShardCopies, 'create' | 'takeBarrier' | 'read' | 'drop' | 'restore'>
  readonly archives: Pick<Archives, 'requireCluster' | 'open' | 'read' | 'noteGap' | 'remove' | 'status'>
  readonly images: ImageService
  readonly rewinds: Omit<Rewinds, 'report'>
  readonly staging: Pick<StreamStaging, 'stage' | 'publish'>
  readonly scripts: Pick<Scripts, 'modeOf'>
  /** Throws UNKNOWN_NODE. */
  slowCalls(query: SlowCallsQuery): Promise<SlowCalls>
  top(query: TopQuery): Promise<ClusterSample>
  /** Returns the shards that would have no majority in sync without the node. Throws UNKNOWN_NODE. */
  checkStop(node: string): Promise<readonly StopBlocker[]>
  /** Returns the shards for which this node should wait before it stops. If there are none, other nodes count it as stopping. */
  claimStop(): Promise<readonly StopBlocker[]>
  passwordUse(): Promise<ClusterPasswordUse>
  /** Notes that this node is about to be stopped, and returns whether all other live nodes are too. */
  announceTermination(): Promise<boolean>
}
