/** The partitions of an image of that kind (keyspace/streams/partition-loads.ts). */

import { RoundhouseError } from '../../base/errors.ts'
import { type Bytes, equalBytes } from '../../base/lib/bytes.ts'
import type { Part } from '../../base/transfer/parts.ts'
import { imageParts, type LogsLoad } from '../../core/keyspace/rows/image.ts'
import {
  type ImagePartition,
  imagePartitionOf,
  withFile,
} from '../../core/keyspace/streams/partition-loads.ts'
import {
  decodePartition,
  encodePartition,
  logStart,
  partitionIdOf,
  partitionLog,
  partitionRow,
} from '../../core/keyspace/streams/partitions.ts'
import { isNoSpace } from '../no-space.ts'
import { parseRecordPartName, type RecordLogs } from '../records/record-logs.ts'
import { checkedLogs, damagedImage } from './image-blocks.ts'

export type PartitionRows = readonly (readonly [row: string, value: Bytes])[]

/** Like the limit of a copy, this leaves room for as many appends again. */
const offsetMax = 2 ** 52

/** Returns the record files of each log, with their base offsets. */
export function filesByLog<Named extends Part>(
  parts: readonly Named[],
): Map<string, (Named & { readonly baseOffset: number })[]> {
  const logs = new Map<string, (Named & { readonly baseOffset: number })[]>()
  for (const part of parts) {
    const file = parseRecordPartName(part.name)
    if (file === null) continue
    if (!logs.has(file.log)) logs.set(file.log, [])
    logs.get(file.log)!.push({ ...part, baseOffset: file.baseOffset })
  }
  return logs
}

/** Checks the rows that a client has sent, and adds the checksums of the files that have arrived. Throws CORRUPT. */
export function describePartitions(rows: PartitionRows, parts: readonly Part[]): ImagePartition[] {
  const corrupt = (what: string) => new RoundhouseError('CORRUPT', { where: 'the upload of a restore', what })
  if (rows.length > imageParts.partitionsMax) throw corrupt(`it has ${rows.length} partitions`)
  const files = filesByLog(parts)
  return rows.map(([row, value]) => {
    const partition = { ...partitionIdOf(row), ...decodePartition(value) }
    const { stream, start, end, timestampMs, birth, compacted, transactions } = partition
    const { to = 0, records = 0, bytes = 0 } = compacted ?? {}
    const isValid =
      [stream, partition.partition, start, end, timestampMs, birth, to, records, bytes].every(
        Number.isSafeInteger,
      ) &&
      Object.values(transactions ?? {}).every(Number.isSafeInteger) &&
      partitionRow(partition) === row &&
      equalBytes(encodePartition(partition), value) &&
      start <= logStart(partition) &&
      logStart(partition) <= end &&
      end > 0 &&
      end <= offsetMax &&
      // A restore aborts what was open, and the aborted ranges must be in the partition.
      (transactions === null || (transactions.open === 0 && transactions.abortedTo <= end)) &&
      // A read below the end always returns a record, unless the last ones were aborted.
      (compacted === null || records > 0 || to < end || start === end || transactions?.abortedTo === end)
    if (!isValid) throw corrupt(`the row of partition ${partition.partition} of stream ${stream} is invalid`)
    const own = files.get(partitionLog(partition, birth)) ?? []
    const chain = own.reduce((sum, file) => withFile(sum, file.baseOffset, file), 0)
    return imagePartitionOf({ ...partition, chain })
  })
}

/**
 * Links the logs that were built when the image arrived. The image's own files may extend past the end of a log, which
 * would truncate them. Throws NO_SPACE, CORRUPT.
 */
export function adoptLogs(target: RecordLogs, { image, logs }: LogsLoad): void {
  try {
    target.adopt(checkedLogs(image), logs)
  } catch (error) {
    const { code, message: why } = error as NodeJS.ErrnoException
    if (isNoSpace(error)) throw new RoundhouseError('NO_SPACE', { what: 'the data of a restore', why })
    throw code === 'ENOENT' ? damagedImage(image, why) : error
  }
}
