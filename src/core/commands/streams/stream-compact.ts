import { invalid, RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { decodeStored } from '../../keyspace/streams/record.ts'
import { type Reply, write } from '../command.ts'
import { count } from '../shared/replies.ts'
import { amountOf, partitionOf, partitionUsage } from '../shared/stream-arguments.ts'

const usage = `${partitionUsage} from to milliseconds [offset record …]`

/**
 * The entry contains the records to retain, as the leader read them. A replica does not read its log to apply the
 * entry, so it cannot fail on one replica and succeed on the others.
 */
export const streamCompact = write({
  name: 'STREAM.COMPACT',
  summary:
    'Deletes the records in a range of offsets except those given, and tombstones older than a time; returns where compaction continues',
  usage,
  mayBeAtomic: false,
  frees: 'later',
  check: args => checkStep('STREAM.COMPACT', usage, args),
  run: (keyspace, args) => runStep(keyspace, args, Number.MAX_SAFE_INTEGER),
})

export function checkStep(command: string, usage: string, args: readonly Bytes[]): void {
  if (args.length % 2 !== 0) throw new RoundhouseError('WRONG_ARITY', { command, usage })
  partitionOf(args)
  amountOf(args[5]!, 'time')
  const { from, to, offsets, records } = retainedOf(args)
  let min = from
  for (const offset of [...offsets, to]) {
    if (offset < min) throw invalid(`offset ${offset}`, `ascending offsets from ${from} to ${to}`)
    min = offset + 1
  }
  records.forEach(checkStored)
}

export function runStep({ partitions }: Keyspace, args: readonly Bytes[], supersededMs: number): Reply {
  const cutoffs = { supersededMs, tombstoneMs: amountOf(args[5]!, 'time') }
  return count(partitions.compact(partitionOf(args), retainedOf(args), cutoffs))
}

function retainedOf(args: readonly Bytes[]) {
  const offsets: number[] = []
  const records: Bytes[] = []
  for (let i = 6; i < args.length; i += 2) {
    offsets.push(amountOf(args[i]!, 'offset'))
    records.push(args[i + 1]!)
  }
  return { from: amountOf(args[3]!, 'offset'), to: amountOf(args[4]!, 'offset'), offsets, records }
}

function checkStored(record: Bytes): void {
  try {
    decodeStored(record)
  } catch {
    throw invalid(`record of ${record.length} bytes`, 'a stored record')
  }
}
