import { invalid } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, quote } from '../../../base/lib/bytes.ts'
import type { PartitionId } from '../../keyspace/streams/partitions.ts'
import { validateRecord } from '../../keyspace/streams/record.ts'
import type { Reply } from '../command.ts'
import { parseSafeInteger } from './integer.ts'

/**
 * Stream commands start with the partition's routing key (`<stream>/<partition>`), the stream's ID in the catalog and
 * the partition number. They use IDs because a name can be reused and an ID cannot.
 */
export const partitionUsage = 'key id partition'

/** Throws INVALID_ARGUMENT. */
export function partitionOf([, stream, partition]: readonly Bytes[]): PartitionId {
  return { stream: amountOf(stream!, 'stream id', 1), partition: amountOf(partition!, 'partition', 0) }
}

/** Parses a safe integer of at least `min`. Throws INVALID_ARGUMENT. */
export function amountOf(bytes: Bytes, description: string, min = 0): number {
  const amount = parseSafeInteger(bytes)
  if (amount === undefined || amount < min)
    throw invalid(`${description} ${quote(bytes)}`, `an integer of at least ${min}`)
  return amount
}

/** Returns null for `-`, which means that the value is not given. Throws INVALID_ARGUMENT. */
export function optionalAmountOf(bytes: Bytes, description: string): number | null {
  return bytes.length === 1 && bytes[0] === 0x2d ? null : amountOf(bytes, description)
}

/**
 * Throws INVALID_ARGUMENT for a malformed record. That is the caller's error and not corruption, as nothing was stored.
 */
export function checkRecord(bytes: Bytes, from = 0, to = bytes.length): void {
  try {
    validateRecord(bytes, from, to)
  } catch {
    throw invalid(`record of ${to - from} bytes`, 'a record with its checksum')
  }
}

export function texts(...values: readonly (number | string)[]): Reply {
  return { kind: 'list', items: values.map(value => ({ value: fromLatin1(String(value)) })) }
}
