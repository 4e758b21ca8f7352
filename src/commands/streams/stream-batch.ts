import { RoundhouseError } from '../../errors.ts'
import { limits } from '../../keyspace/limits.ts'
import { Malformed } from '../../lib/byte-reader.ts'
import type { Bytes } from '../../lib/bytes.ts'
import { asPacked, type Packed, PackedWalk } from '../../lib/packed.ts'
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
  since: 2,
  mayBeAtomic: false,
  isPacked: true,
  check(args) {
    partitionOf(args)
    let records = 0
    for (const packed of args.slice(3)) {
      records += checkPacked(packed, limits.firstArgumentsMax - records)
    }
  },
  run: (keyspace, args) =>
    count(keyspace.partitions.append(partitionOf(args), args[0]!, args.slice(3).map(packedOf))),
})

/**
 * Returns the number of records. It creates no objects for them, because there may be millions. Throws
 * INVALID_ARGUMENT, TOO_LARGE.
 */
function checkPacked(packed: Bytes, recordsMax: number): number {
  const { valueBytesMax, firstArgumentsMax } = limits
  let records = 0
  try {
    for (const walk = new PackedWalk(packed); walk.next(); ) {
      if (++records > recordsMax) throw notPacked(packed, `more than ${firstArgumentsMax} in a call`)
      const bytes = walk.to - walk.from
      if (bytes > valueBytesMax)
        throw new RoundhouseError('TOO_LARGE', { what: 'record', bytes, max: valueBytesMax })
      checkRecord(packed.subarray(walk.from, walk.to))
    }
  } catch (error) {
    throw error instanceof Malformed ? notPacked(packed, error.message) : error
  }
  if (records === 0) throw notPacked(packed, 'none')
  return records
}

function notPacked({ length }: Bytes, why: string): RoundhouseError {
  return new RoundhouseError('INVALID_ARGUMENT', {
    what: `records of ${length} bytes: ${why}`,
    accepted: `1 to ${limits.firstArgumentsMax} records, each prefixed with its length`,
  })
}

/** Reads an argument of an entry, which was validated before the entry was created. */
function packedOf(bytes: Bytes): Packed {
  try {
    return asPacked(bytes)
  } catch (error) {
    if (error instanceof Malformed)
      throw new RoundhouseError('CORRUPT', { where: 'entry', what: error.message })
    throw error
  }
}
