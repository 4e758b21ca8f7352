/** Streams as the web UI shows them. `/page/streams` returns a list of `StreamSummary`, and `/page/streams/NAME` a `StreamView`. */
import type { HiddenTail } from '../streams/hidden-tail.ts'
import type { Partitioner } from '../streams/partitioner.ts'

export interface StreamSummary {
  readonly name: string
  readonly partitions: number
  readonly partitioner: Partitioner
  readonly retentionMs: number | null
  readonly retentionBytes: number | null
  readonly createdMs: number
  /** A compacted stream has gaps in its offsets, so a lag in offsets overstates the number of records. */
  readonly isCompacted: boolean
  /** Null if a partition did not respond, or if there are too many partitions to query. */
  readonly records: number | null
  readonly bytes: number | null
}

export interface StreamView extends StreamSummary {
  /** A stream that is created again gets a new one. */
  readonly id: number
  readonly parts: readonly {
    readonly partition: number
    readonly shard: number
    readonly leader: string | null
    readonly start: number
    readonly end: number
    readonly hidden?: HiddenTail
    /** Less than `end - start` after compaction. */
    readonly records: number
    readonly bytes: number
    /** The timestamp of the last record, or 0 if there was none. */
    readonly lastMs: number
    readonly error: string | null
  }[]
  /** Null if the caller may not read the groups or they are unavailable. */
  readonly groups: readonly GroupView[] | null
  /** It includes the groups that did not fit in `groups`. */
  readonly groupCount: number
}

export interface GroupView {
  readonly name: string
  readonly state: 'empty' | 'moving' | 'stable'
  /** Their IDs. A member may have no partition of this stream. */
  readonly members: readonly string[]
  /** Indexed by partition. */
  readonly parts: readonly {
    readonly committed: number | null
    /** Null while the partition does not respond. */
    readonly lag: number | null
    readonly member: string | null
  }[]
}
