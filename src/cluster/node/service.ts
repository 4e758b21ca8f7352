import type { Sharding } from '../../base/api/slot.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import type { ClusterStatus } from './control/ports.ts'
import type { Replication } from './control/replication.ts'
import type { CallTarget, Heartbeat, Transfer } from './ports.ts'
import type { ProducerService } from './producers/coordinator.ts'
import type { ChannelService } from './pubsub/channels.ts'
import type { KeyNotifications } from './pubsub/key-notifications.ts'
import type { PopService } from './pubsub/ports.ts'
import type { ScanCursors } from './routing/scan-cursors.ts'
import type { StreamService } from './streams/streams.ts'
import type { TrackingService } from './tracking/ports.ts'
import type { GeoWatchService, WatchService } from './watch/ports.ts'

/** The node as the client protocols use it. auth/guarded-service.ts restricts it to a caller's rights. */
export interface Service extends CallTarget {
  readonly nodeId: string
  /** Merges the sender's view and returns ours. An unregistered sender gets a response but is never added. */
  heartbeat(heartbeat: Heartbeat): Heartbeat
  /** Reads a chunk of a snapshot held by this node. Throws NO_SUCH_TRANSFER. */
  readChunk(transfer: Transfer): Promise<Bytes>
  status(): ClusterStatus
  /** The shard count and epoch, cheaper than from `status`. What a protocol remembers about a shard is valid only while these stay. */
  sharding(): Sharding
  stats(): Readonly<Record<string, number>>
  /**
   * True if the node has joined, has replayed its logs and is not stopping, its disk responds, and the wall clocks are not too far ahead
   * for it to have a time. Whether it can reach other nodes does not matter.
   */
  isHealthy(): boolean
  /** True if `isHealthy` and the node can reach a quorum of at least one shard. */
  isServing(): boolean
  readonly streams: StreamService
  readonly producers: ProducerService
  readonly watches: WatchService
  readonly geoWatches: GeoWatchService
  readonly channels: ChannelService
  readonly keyNotifications: Pick<KeyNotifications, 'join'>
  readonly tracking: TrackingService
  readonly pops: PopService
  readonly scanCursors: Pick<ScanCursors, 'encode' | 'known' | 'decode'>
  readonly replication: Pick<Replication, 'wait'>
}
