/**
 * Builds the partitions of a staged stream (metadata/staged-streams.ts) from a backup, in two steps:
 *
 * 1. `addRows` stores the compacted part, the index of producer timestamps and the aborted ranges. The partition still
 *    ends at offset 0.
 * 2. `complete`, in the entry of an image, gives it its offsets and its record files.
 *
 * Invariant: neither step changes a partition whose end is above 0. Both can therefore be repeated, and a late request
 * cannot harm a stream that has been published. The generation and the log are named after entries of this shard, so
 * they collide with nothing in it.
 *
 * The partition's chain starts as the sum of the checksums of all that was loaded, which the restore compares with its
 * backup.
 */

import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { crc32 } from '../../../base/lib/crc.ts'
import type { Part } from '../../../base/transfer/parts.ts'
import type { Keys } from '../keys.ts'
import type { Image } from '../rows/image.ts'
import { numberKey, prefixes, readNumber } from '../rows/rows.ts'
import { CompactedRows } from './compacted.ts'
import type { OffsetRange } from './offset-ranges.ts'
import {
  decodePartition,
  encodePartition,
  lockOf,
  type Partition,
  type PartitionId,
  Partitions,
  partitionIdOf,
  partitionLog,
  partitionRow,
} from './partitions.ts'
import { timesPrefixOf } from './producer-times.ts'

export type ImagePartition = NonNullable<Image['partitions']>[number]

export const imagePartitionOf = (partition: PartitionId & Partition): ImagePartition => [
  partitionRow(partition),
  toLatin1(encodePartition(partition)),
]

export const partitionsOf = ({ partitions = [] }: Image): (PartitionId & Partition)[] =>
  partitions.map(([row, value]) => ({ ...partitionIdOf(row), ...decodePartition(fromLatin1(value)) }))

/** An *item* is an offset or a block of offsets, in this many bytes, followed by the value of its row. */
export const itemHeadBytes = 8

/** The item of an aborted range has its end as the value. */
export const abortedItemOf = ({ from, to }: OffsetRange): Bytes => fromLatin1(numberKey(from) + numberKey(to))

export const abortedRangeOf = (item: Bytes): OffsetRange => ({
  from: readNumber(item, 0),
  to: readNumber(item, itemHeadBytes),
})

export const withItem = (checksum: number, item: Bytes) => (checksum + crc32(item)) >>> 0

export const withFile = (checksum: number, baseOffset: number, { bytes, crc }: Omit<Part, 'name'>) =>
  (checksum + crc32(fromLatin1(`${baseOffset} ${bytes} ${crc}`))) >>> 0

export class PartitionLoads {
  private readonly keys: Keys
  private readonly partitions: Partitions

  constructor(keys: Keys) {
    this.keys = keys
    this.partitions = new Partitions(keys)
  }

  /** Skips the items that exist. Records must arrive in offset order. Throws NO_SUCH_STREAM, LOCKED. */
  addRows(
    id: PartitionId,
    key: Bytes,
    records: readonly Bytes[],
    times: readonly Bytes[],
    aborted: readonly Bytes[],
  ): void {
    const { rows } = this.keys
    this.keys.onAccess?.(lockOf(id))
    const found = this.partitions.find(id) ?? this.partitions.create(id, key)
    if (found.end > 0) return
    let { chain, compacted, transactions } = found
    const isNew = (row: string, item: Bytes) => {
      if (rows.get(row) !== undefined) return false
      chain = withItem(chain, item)
      return true
    }
    for (const item of times) {
      const row = timesPrefixOf(id) + numberKey(readNumber(item, 0))
      if (isNew(row, item)) rows.put(row, item.slice(itemHeadBytes))
    }
    for (const item of aborted) {
      const before = transactions
      transactions = this.partitions.transactions.addAborted(id, before, abortedRangeOf(item))
      if (transactions !== before) chain = withItem(chain, item)
    }
    if (records.length > 0) {
      const part = compacted ?? { generation: this.keys.birth(), records: 0, bytes: 0 }
      const retained = new CompactedRows(rows, part)
      for (const item of records) {
        const offset = readNumber(item, 0)
        if (isNew(prefixes.element + part.generation + numberKey(offset), item))
          retained.add(offset, item.slice(itemHeadBytes), 0)
      }
      compacted = retained.partTo(0)
    }
    rows.put(partitionRow(id), encodePartition({ ...found, chain, compacted, transactions }))
  }

  /** `vacant` if an entry for the image would complete a partition. */
  outcomeOf(image: Image): 'installed' | 'occupied' | 'vacant' {
    if (this.awaited(image).length > 0) return 'vacant'
    return partitionsOf(image).every(each => (this.partitions.find(each)?.end ?? 0) > 0)
      ? 'installed'
      : 'occupied'
  }

  /** Returns the partitions that `complete` accepts: the stream exists, and the partition has its rows and nothing else. */
  awaited(image: Image): (PartitionId & Partition)[] {
    return partitionsOf(image).filter(each => {
      const found = this.partitions.find(each)
      const hasRows = (found?.compacted?.records ?? 0) === (each.compacted?.records ?? 0)
      const hasRanges = found?.transactions?.abortedRecords === each.transactions?.abortedRecords
      return hasRows && hasRanges && (found?.end ?? 0) === 0 && !this.partitions.isGone(each.stream)
    })
  }

  /** The log that is named after this entry must have its files already. */
  complete(given: PartitionId & Partition): void {
    const { rows, revision } = this.keys
    const found = this.partitions.find(given)
    if (found !== null) rows.records.drop(partitionLog(given, found.birth))
    const compacted = given.compacted && {
      ...(found?.compacted ?? { generation: this.keys.birth(), records: 0, bytes: 0 }),
      to: given.compacted.to,
    }
    const chain = ((found?.chain ?? 0) + given.chain) >>> 0
    const transactions = found?.transactions ?? null
    rows.put(
      partitionRow(given),
      encodePartition({ ...given, chain, compacted, transactions, birth: revision }),
    )
  }
}
