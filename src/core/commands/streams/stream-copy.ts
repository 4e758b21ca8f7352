import { RoundhouseError } from '../../../base/errors.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { type Packed, pack } from '../../../base/lib/packed.ts'
import { limits } from '../../keyspace/limits.ts'
import { type Command, write } from '../command.ts'
import { count } from '../shared/replies.ts'
import { amountOf, checkRecord, partitionOf, partitionUsage } from '../shared/stream-arguments.ts'
import { checkPacked, packedOf } from './stream-batch.ts'

const usage = `${partitionUsage} offset time record [time record …]`

/** For mirrors. Each record gets the offset that it has in the source partition, or the call fails. */
export const streamCopy = write({
  name: 'STREAM.COPY',
  summary:
    'Appends records of another partition with their offsets and timestamps, and returns the end offset',
  usage,
  rights: { kind: 'stream', action: 'admin', isAppend: true },
  mayBeAtomic: false,
  ...copying('STREAM.COPY', checkRecord, record => pack([record])),
})

/** A node sends this for a stream that has a codec. Each time is followed by packed records and compressed batches. */
export const streamCopyCompressed = write({
  name: 'STREAM.COPY.COMPRESSED',
  summary: 'Like STREAM.COPY, for records that are compressed',
  usage,
  isInternal: true,
  isRouted: true,
  mayBeAtomic: false,
  bundles: 'values',
  ...copying('STREAM.COPY.COMPRESSED', checkCopiedRun, packedOf),
})

/** Accepts packed records and compressed batches. */
export function checkCopiedRun(run: Bytes): void {
  checkPacked(run, limits.firstArgumentsMax, { recordBytesMax: limits.callBytesMax, allowsBatches: true })
}

function copying(
  command: string,
  checkRun: (run: Bytes) => unknown,
  packedRun: (run: Bytes) => Packed,
): Pick<Command, 'check' | 'run'> {
  return {
    check(args) {
      if (args.length % 2 !== 0) throw new RoundhouseError('WRONG_ARITY', { command, usage })
      partitionOf(args)
      amountOf(args[3]!, 'offset')
      timesOf(args)
      for (const run of recordsOf(args)) checkRun(run)
    },
    run(keyspace, args) {
      const at = amountOf(args[3]!, 'offset')
      const runs = recordsOf(args).map(packedRun)
      return count(keyspace.partitions.copy(partitionOf(args), args[0]!, at, timesOf(args), runs))
    },
  }
}

function timesOf(args: readonly Bytes[]): number[] {
  const times: number[] = []
  for (let i = 4; i < args.length; i += 2) times.push(amountOf(args[i]!, 'time'))
  return times
}

function recordsOf(args: readonly Bytes[]): Bytes[] {
  const records: Bytes[] = []
  for (let i = 5; i < args.length; i += 2) records.push(args[i]!)
  return records
}
