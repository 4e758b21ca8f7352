import { RoundhouseError } from '../../errors.ts'
import type { PlacedRecord } from '../../keyspace/streams/partitions.ts'
import type { Bytes } from '../../lib/bytes.ts'
import { write } from '../command.ts'
import { administersStream } from '../rights.ts'
import { count } from '../shared/replies.ts'
import { amountOf, checkRecord, partitionOf, partitionUsage } from '../shared/stream-arguments.ts'

const usage = `${partitionUsage} from offset time record [offset time record …]`

/** For mirrors and restores of compacted streams: STREAM.COPY where there are gaps. */
export const streamPlace = write({
  name: 'STREAM.PLACE',
  summary:
    'Appends the records that another, compacted partition has from an offset on, with their offsets and times; answers the end',
  usage,
  rights: administersStream,
  since: 3,
  mayBeAtomic: false,
  check(args) {
    if (args.length % 3 !== 1) throw new RoundhouseError('WRONG_ARITY', { command: 'STREAM.PLACE', usage })
    partitionOf(args)
    let least = amountOf(args[3]!, 'offset')
    for (const { offset, record } of recordsOf(args)) {
      if (offset < least)
        throw new RoundhouseError('INVALID_ARGUMENT', {
          what: `offset ${offset}`,
          accepted: `an integer from ${least} up`,
        })
      least = offset + 1
      checkRecord(record)
    }
  },
  run: (keyspace, args) =>
    count(
      keyspace.partitions.place(partitionOf(args), args[0]!, amountOf(args[3]!, 'offset'), recordsOf(args)),
    ),
})

function recordsOf(args: readonly Bytes[]): PlacedRecord[] {
  const records: PlacedRecord[] = []
  for (let i = 4; i < args.length; i += 3)
    records.push({
      offset: amountOf(args[i]!, 'offset'),
      timestampMs: amountOf(args[i + 1]!, 'time'),
      record: args[i + 2]!,
    })
  return records
}
