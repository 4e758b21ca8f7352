import { invalid, RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { CopiedRecord } from '../../keyspace/streams/partitions.ts'
import { write } from '../command.ts'
import { administersStream } from '../rights.ts'
import { count } from '../shared/replies.ts'
import { amountOf, checkRecord, partitionOf, partitionUsage } from '../shared/stream-arguments.ts'

const usage = `${partitionUsage} from offset time record [offset time record …]`

/** Like STREAM.COPY, but the offsets may have gaps. Mirrors and restores use it for compacted streams. */
export const streamPlace = write({
  name: 'STREAM.PLACE',
  summary:
    'Appends records of a compacted partition with their offsets and timestamps, and returns the end offset',
  usage,
  rights: administersStream,
  mayBeAtomic: false,
  check(args) {
    if (args.length % 3 !== 1) throw new RoundhouseError('WRONG_ARITY', { command: 'STREAM.PLACE', usage })
    partitionOf(args)
    let min = amountOf(args[3]!, 'offset')
    for (const { offset, record } of recordsOf(args)) {
      if (offset < min) throw invalid(`offset ${offset}`, `an integer of at least ${min}`)
      min = offset + 1
      checkRecord(record)
    }
  },
  run: (keyspace, args) =>
    count(
      keyspace.partitions.copyCompacted(
        partitionOf(args),
        args[0]!,
        amountOf(args[3]!, 'offset'),
        recordsOf(args),
      ),
    ),
})

function recordsOf(args: readonly Bytes[]): CopiedRecord[] {
  const records: CopiedRecord[] = []
  for (let i = 4; i < args.length; i += 3)
    records.push({
      offset: amountOf(args[i]!, 'offset'),
      timestampMs: amountOf(args[i + 1]!, 'time'),
      record: args[i + 2]!,
    })
  return records
}
