/**
 * A Kafka consumer starts a partition without an offset at its end, by default. If the partition is newer than the group's subscription,
 * that skips the records that arrived before a member noticed it. OffsetFetch therefore reports the first record of such a partition.
 */
import { hasCode } from '../../../base/errors.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import type { StreamRecord } from '../../../core/metadata/metadata.ts'
import { beforeRestoreMs } from '../../../core/metadata/partition-growth.ts'
import type { RequestContext } from '../api.ts'
import { partitionsAtOnceMax } from '../records/partitions.ts'

/** What a group knows of one stream. */
export interface Reader {
  /** When the group subscribed or, if that is not recorded, when it was created. Null if neither is known. */
  readonly sinceMs: number | null
  readonly hasOffsets: boolean
  readonly isSubscribed: boolean
}

function isNewerThanSubscription(
  { createdMs, growths = [], restoreId }: Pick<StreamRecord, 'createdMs' | 'growths' | 'restoreId'>,
  partition: number,
  { sinceMs, hasOffsets, isSubscribed }: Reader,
): boolean {
  const addedMs = growths.findLast(({ from }) => from <= partition)?.atMs
  // If the order is unknown, a group may receive older records than it asked for, but it misses none.
  if (sinceMs === null || addedMs === beforeRestoreMs) return addedMs !== undefined && hasOffsets
  if (addedMs !== undefined) return addedMs >= sinceMs
  // The records of a restored stream are older than its creation time.
  return isSubscribed && restoreId === undefined && createdMs >= sinceMs
}

export interface Uncommitted {
  readonly name: string
  readonly id: number
  readonly partition: number
  readonly reader: Reader
  /** Receives the partition's first offset if it is newer than the subscription. */
  readonly onStart: (offset: number) => void
}

/** Rejects if a start is unknown, because the consumer would take the lack of an offset for permission to skip. */
export async function findStarts(
  partitions: readonly Uncommitted[],
  { service }: RequestContext,
): Promise<void> {
  const { streams } = service
  const failures: unknown[] = []
  await inParallel(partitions, partitionsAtOnceMax, async ({ name, id, partition, reader, onStart }) => {
    // Lag monitors request every topic of every group, and must not see offsets in the topics that a group does not read.
    if (failures.length > 0 || !(reader.hasOffsets || reader.isSubscribed)) return
    try {
      // This consults the meta shard if the client knows of more partitions than this node.
      const location = await streams.find(name, partition, id)
      const stream = streams.known(id)
      // Retention may have removed offset 0, and the consumer would then go to the end after all.
      if (stream !== undefined && isNewerThanSubscription(stream, partition, reader))
        onStart((await streams.rangeOf(location)).start)
    } catch (error) {
      if (!hasCode(error, 'NO_SUCH_PARTITION', 'NO_SUCH_STREAM', 'STREAM_REMADE')) failures.push(error)
    }
  })
  if (failures.length > 0) throw failures[0]
}
