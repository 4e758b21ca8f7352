/**
 * By default, a Kafka consumer reads a partition without a committed offset from its end. If the partition is newer than the group's
 * subscription, the group would skip the records that arrived before a member noticed the partition. For such a partition, OffsetFetch
 * therefore reports the offset of the first record.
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
  // If it is unknown which came first, the partition or the subscription, a group may receive older records than it asked for, but it
  // misses none.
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

/** Rejects if the first offset of a partition cannot be determined. Without an offset, the consumer would skip to the partition's end. */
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
      // The actual first offset is needed: if retention has removed offset 0, a consumer that is sent there goes to the end after all.
      if (stream !== undefined && isNewerThanSubscription(stream, partition, reader))
        onStart((await streams.rangeOf(location)).start)
    } catch (error) {
      if (!hasCode(error, 'NO_SUCH_PARTITION', 'NO_SUCH_STREAM', 'STREAM_REMADE')) failures.push(error)
    }
  })
  if (failures.length > 0) throw failures[0]
}
