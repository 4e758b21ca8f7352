/** The shard copies that a backup reads, and the images that a restore installs. */

import type { Image } from '../../../core/keyspace/rows/image.ts'
import type { ImageChunk } from '../../shard/catch-up/image-uploads.ts'
import type { SnapshotManifest } from '../../shard/ports.ts'

/** A snapshot of a shard at one committed entry, held at `node` for a reader. */
export interface ShardCopy extends Omit<SnapshotManifest, 'configuration'> {
  readonly node: string
  /** Random, and the same until the node restarts. Absent in earlier releases. */
  readonly processId?: string
}

/** A shard's checkpoint at a backup barrier. The node retains it for a limited time. */
export interface ShardBarrier {
  readonly node: string
  readonly index: number
}

export interface ClusterBarrier {
  /** Indexed by shard. */
  readonly shards: readonly ShardBarrier[]
  readonly heldMs: number
}

export interface InstallRequest {
  readonly id: string
  readonly shard: number
  /** The total size of the chunks. With 0, nothing is installed, and the outcome can be `vacant`. */
  readonly bytes: number
  /** See `Image.revision`. */
  readonly revision: number
  /** See `Image.kind`. Any other text is rejected. */
  readonly kind?: string | undefined
}

/** `installed`: a majority has the image durably. `occupied`: the shard has other data, and is unchanged. */
export type InstallOutcome = 'pending' | 'installed' | 'occupied' | 'vacant'

/** Both calls can be repeated, but only at the same node. They throw NO_SUCH_TRANSFER if it has lost the upload. */
export interface ImageService {
  write(chunk: ImageChunk): Promise<void>
  /** `authorize` may reject the image by throwing. */
  install(request: InstallRequest, authorize?: (image: Image) => void): Promise<InstallOutcome>
}

/** The keys that a rewind selects. Names have one character per byte. */
export interface KeySelection {
  /** Absent for all databases. */
  readonly database?: number | undefined
  readonly prefixes: readonly string[]
}

/** A connection that waits for an element of a selected key. */
export interface WaitingClient {
  readonly address: string
  readonly user: string | null
  readonly name: string
  readonly database: number
  readonly key: string
}

export interface RewindReport {
  readonly nodeId: string
  /** The shards of which it has a replica. */
  readonly shards: readonly number[]
  /** What can be written before the disk is nearly full. Absent if unknown. */
  readonly spareBytes?: number | undefined
  readonly journalBytes: number
  readonly isNearlyFull: boolean
  readonly waitingCount: number
  /** Some of them. */
  readonly waiting: readonly WaitingClient[]
  /** The IDs of the streams that its Kafka connections fetch. */
  readonly fetchedStreams: readonly number[]
}
