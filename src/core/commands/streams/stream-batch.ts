import { invalid, RoundhouseError } from '../../../base/errors.ts'
import { Malformed } from '../../../base/lib/byte-reader.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { type Packed, PackedWalk } from '../../../base/lib/packed.ts'
import { limits } from '../../keyspace/limits.ts'
import { asPackedRecords, batchAt, isBatchAt } from '../../keyspace/streams/compressed-batch.ts'
import { checkChecksum } from '../../keyspace/streams/record.ts'
import { write } from '../command.ts'
import { produces } from '../rights.ts'
import { count } from '../shared/replies.ts'
import { checkRecord, partitionOf, partitionUsage } from '../shared/stream-arguments.ts'

/** Like STREAM.APPEND, but records that a producer sent as one batch stay packed together. */
export const streamBatch = write({
  name: 'STREAM.BATCH',
  summary: 'Appends packed records to a partition and returns the offset of the first',
  usage: `${partitionUsage} records [records …]`,
  rights: produces,
  mayBeAtomic: false,
  bundles: 'values',
  check(args) {
    partitionOf(args)
    let records = 0
    for (const packed of args.slice(3)) {
      records += checkPacked(packed, limits.firstArgumentsMax, { earlier: records })
    }
  },
  run: (keyspace, args) =>
    count(keyspace.partitions.append(partitionOf(args), args[0]!, args.slice(3).map(packedOf))),
})

/** A node sends this for a stream that has a codec. Clients cannot, because no replica validates the contents of a batch. */
export const streamCompressed = write({
  name: 'STREAM.COMPRESSED',
  summary: 'Appends packed records and compressed batches to a partition and returns the offset of the first',
  usage: `${partitionUsage} records`,
  isInternal: true,
  isRouted: true,
  mayBeAtomic: false,
  bundles: 'values',
  check(args) {
    partitionOf(args)
    checkPacked(args[3]!, limits.firstArgumentsMax, { allowsBatches: true })
  },
  run: streamBatch.run,
})

interface PackedRules {
  /** The records in the earlier arguments of the call. */
  readonly earlier?: number
  readonly recordBytesMax?: number
  readonly allowsBatches?: boolean
}

/**
 * Returns the number of records. It creates no objects for them, because there may be millions. Throws
 * INVALID_ARGUMENT, TOO_LARGE.
 */
export function checkPacked(packed: Bytes, recordsMax: number, options: PackedRules): number {
  const { earlier = 0, recordBytesMax = limits.valueBytesMax, allowsBatches = false } = options
  const notPacked = (reason: string) =>
    invalid(
      `records of ${packed.length} bytes: ${reason}`,
      `1 to ${recordsMax} records, each prefixed with its length`,
    )
  let records = 0
  try {
    for (const walk = new PackedWalk(packed); walk.next(); ) {
      const isBatch = allowsBatches && isBatchAt(packed, walk.from)
      records += isBatch ? checkBatch(packed.subarray(walk.from, walk.to)) : 1
      if (earlier + records > recordsMax) throw notPacked(`more than ${recordsMax} in a call`)
      if (isBatch) continue
      const bytes = walk.to - walk.from
      if (bytes > recordBytesMax)
        throw new RoundhouseError('TOO_LARGE', { what: 'record', bytes, max: recordBytesMax })
      checkRecord(packed, walk.from, walk.to)
    }
  } catch (error) {
    throw error instanceof Malformed ? notPacked(error.message) : error
  }
  if (records === 0) throw notPacked('none')
  return records
}

/** Returns the number of records. The node that built the batch has validated them. Throws Malformed. */
function checkBatch(batch: Bytes): number {
  try {
    checkChecksum(batch)
    return batchAt(batch, 0, batch.length).count
  } catch {
    throw new Malformed('a compressed batch is damaged')
  }
}

/** Reads an argument of an entry, which was validated before the entry was created. */
export function packedOf(bytes: Bytes): Packed {
  try {
    return asPackedRecords(bytes)
  } catch (error) {
    if (error instanceof Malformed)
      throw new RoundhouseError('CORRUPT', { where: 'entry', what: error.message })
    throw error
  }
}
