/** The commands with which a restore fills and checks the partitions of a staged stream (partition-loads.ts). */
import { invalid } from '../../../base/errors.ts'
import { type Bytes, emptyBytes } from '../../../base/lib/bytes.ts'
import { unpack } from '../../../base/lib/packed.ts'
import { readNumber } from '../../keyspace/rows/rows.ts'
import { itemHeadBytes, PartitionLoads } from '../../keyspace/streams/partition-loads.ts'
import { recordCount } from '../../keyspace/streams/partitions.ts'
import { timesBytes } from '../../keyspace/streams/producer-times.ts'
import { decodeStored } from '../../keyspace/streams/record.ts'
import { read, write } from '../command.ts'
import { administersStream } from '../rights.ts'
import { done } from '../shared/replies.ts'
import { partitionOf, partitionUsage, texts } from '../shared/stream-arguments.ts'

export const loadedItemsMax = 2_000

export const streamLoad = write({
  name: 'STREAM.LOAD',
  summary:
    'Stores compacted records, producer timestamps and aborted ranges for a partition that is being restored',
  usage: `${partitionUsage} records times [aborted]`,
  rights: { kind: 'stream', action: 'admin', isAppend: true },
  mayBeAtomic: false,
  bundles: 'values',
  check(args) {
    partitionOf(args)
    checkItems('records', args[3]!, value => decodeStored(value) !== null)
    checkItems('times', args[4]!, value => value.length === timesBytes)
    checkItems('aborted', args[5] ?? emptyBytes, isRange)
  },
  run({ keys }, args) {
    new PartitionLoads(keys).addRows(
      partitionOf(args),
      args[0]!,
      unpack(args[3]!),
      unpack(args[4]!),
      unpack(args[5] ?? emptyBytes),
    )
    return done
  },
})

const isRange = (to: Bytes, from: number) =>
  to.length === itemHeadBytes && Number.isSafeInteger(readNumber(to, 0)) && from < readNumber(to, 0)

/** Throws INVALID_ARGUMENT. `isValid` may throw too. */
function checkItems(what: string, packed: Bytes, isValid: (value: Bytes, head: number) => boolean): void {
  const isItem = (item: Bytes) =>
    item.length > itemHeadBytes &&
    Number.isSafeInteger(readNumber(item, 0)) &&
    isValid(item.subarray(itemHeadBytes), readNumber(item, 0))
  try {
    const items = unpack(packed)
    if (items.length <= loadedItemsMax && items.every(isItem)) return
  } catch {
    // The packing or a record is malformed.
  }
  throw invalid(what, `at most ${loadedItemsMax} packed rows`)
}

export const streamLoaded = read({
  name: 'STREAM.LOADED',
  summary: "Returns a partition's start and end offsets, number of records and checksum",
  usage: partitionUsage,
  rights: administersStream,
  mayBeAtomic: false,
  check: args => void partitionOf(args),
  run({ partitions }, args) {
    const found = partitions.find(partitionOf(args))
    return found === null ? texts(0, 0, 0, 0) : texts(found.start, found.end, recordCount(found), found.chain)
  },
})
