import { isError, RoundhouseError } from '../../base/errors.ts'
import type { Bytes } from '../../base/lib/bytes.ts'
import {
  decodePartition,
  logStart,
  type Partition,
  partitionIdOf,
  partitionLog,
} from '../../core/keyspace/streams/partitions.ts'
import type { Disk } from '../log/ports.ts'
import { baseOffsetOf, segmentName, storeSuffix } from '../log/segment-context.ts'
import { Store, storeHeaderBytes } from '../log/store.ts'

/**
 * Verifies every record that a checkpointed partition row references, and returns the number of bytes read. It writes
 * nothing and tolerates concurrent appends. Throws CORRUPT if a record is damaged or missing. `current` returns the
 * latest row, so that records trimmed or dropped meanwhile are not reported.
 */
export function scrubRecords(
  disk: Disk,
  editionDirectory: string,
  row: string,
  value: Bytes,
  current: () => Bytes | undefined,
): number {
  const partition = decodePartition(value)
  const directory = `${editionDirectory}/${partitionLog(partitionIdOf(row), partition.birth)}`
  const { end } = partition
  const start = logStart(partition)
  if (start === end) return 0
  const bases = disk
    .list(directory)
    .map(baseOffsetOf)
    .filter(base => base !== null)
  let bytes = 0
  let next = start
  for (const [i, base] of bases.entries()) {
    const limit = Math.min(bases[i + 1] ?? end, end)
    if (limit <= start || base >= end) continue
    const path = `${directory}/${segmentName(base)}${storeSuffix}`
    const found =
      base > next
        ? { offset: next, bytes: 0, problem: 'the file before it is missing' }
        : read(disk, path, base)
    bytes += found.bytes
    next = Math.max(next, found.offset)
    if (next < limit) return gone(partition, next, current, path, found.problem)
  }
  return next < end ? gone(partition, next, current, directory, 'the segment file is missing') : bytes
}

function read(disk: Disk, path: string, base: number): { offset: number; bytes: number; problem: string } {
  try {
    const store = Store.open(disk, path)
    try {
      const { offset, position } = store.scan({ offset: base, position: storeHeaderBytes })
      return { offset, bytes: position, problem: 'invalid length or checksum' }
    } finally {
      store.close()
    }
  } catch (error) {
    const isMissing = (error as NodeJS.ErrnoException).code === 'ENOENT'
    if (!isMissing && !isError(error, 'CORRUPT')) throw error
    return { offset: base, bytes: 0, problem: (error as Error).message }
  }
}

function gone(
  { birth }: Partition,
  offset: number,
  current: () => Bytes | undefined,
  path: string,
  problem: string,
): number {
  const bytes = current()
  const now = bytes === undefined ? null : decodePartition(bytes)
  if (now === null || now.birth !== birth || logStart(now) > offset) return 0
  throw new RoundhouseError('CORRUPT', { where: path, what: `record ${offset} of ${path}: ${problem}` })
}
