/** What the restore of streams needs. */

import type { Bytes } from '../../../base/lib/bytes.ts'
import type { CompactedPart } from '../../../core/keyspace/streams/compacted.ts'
import type { StagedStream, StreamToPublish, StreamToStage } from '../../../core/metadata/staged-streams.ts'
import type { Manifest, StreamEntry } from '../../format/manifest.ts'
import type { Storage } from '../../objects/storage.ts'
import type { InstallTarget } from '../image-upload.ts'
import type { Retention } from './retention.ts'

/** A physical backup. Its manifest may lack shards; their partitions are then restored empty. */
export interface StreamsSource {
  readonly storage: Storage
  readonly manifest: Manifest
}

export interface StreamsOptions {
  readonly streams: readonly ChosenStream[]
  /** The same in all runs of one restore, and in no other. The cluster's note must have been written with it. */
  readonly restoreId: string
  /** Above any ID that readers of the old streams can still hold. */
  readonly leastId: number
  readonly retentionOf: (entry: StreamEntry) => Retention
  /** Reads the backup and counts, but makes no call that changes the cluster. */
  readonly isDryRun: boolean
  /** Called with the size of each partition, and its shard in the backup. */
  readonly onPartition?: (shard: number, fileBytes: number, compacted?: CompactedPart | null) => void
  readonly signal: AbortSignal
  /** Called with each further number of bytes of the record files that is done. */
  readonly onProgress: (bytes: number) => void
}

export interface ChosenStream {
  readonly entry: StreamEntry
  /** The name in the cluster. */
  readonly name: string
  /** Otherwise an existing stream of that name causes STREAM_EXISTS. */
  readonly isReplacing: boolean
}

/** The cluster. Every call can be repeated, and is retried after a transient failure. */
export interface StreamsTarget extends InstallTarget {
  /** Returns the streams in the order of the request. */
  stage(restoreId: string, leastId: number, streams: readonly StreamToStage[]): Promise<StagedStream[]>
  publish(restoreId: string, streams: readonly StreamToPublish[]): Promise<void>
  run(command: string, args: readonly (Bytes | string)[]): Promise<unknown>
}
