/**
 * Retention and compaction that the shard checks against the stream's settings. The settings are in the meta shard, and the
 * node that plans a deletion may be slow or have an old copy of them. Each deletion therefore names the revision that it
 * follows. A change is acknowledged only after STREAM.REVISE has been applied in all shards of the stream, so the order of the
 * log decides: a deletion under the old settings is either applied before that, or rejected.
 */
import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, toUtf8 } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { write } from '../command.ts'
import { count } from '../shared/replies.ts'
import { amountOf, partitionOf, partitionUsage } from '../shared/stream-arguments.ts'
import { checkStep, runStep } from './stream-compact.ts'

const internal = {
  isInternal: true,
  isRouted: true,
  mayBeAtomic: false,
} as const

export const streamRevise = write({
  name: 'STREAM.REVISE',
  summary:
    "Makes a partition's shard reject deletions that follow an earlier revision of the stream's settings",
  usage: `${partitionUsage} revision`,
  ...internal,
  // An operator must be able to lower the retention when the disks are full.
  frees: true,
  isIdempotent: true,
  run({ partitions }, args) {
    partitions.revise(partitionOf(args).stream, amountOf(args[3]!, 'revision'))
    return { kind: 'success', success: true }
  },
})

export const streamTrimChecked = write({
  name: 'STREAM.TRIM.CHECKED',
  summary: 'Like STREAM.TRIM, unless the settings have changed since a revision',
  usage: `${partitionUsage} revision start`,
  ...internal,
  frees: true,
  run(keyspace, args) {
    rejectOutdated(keyspace, args)
    return count(keyspace.partitions.trim(partitionOf(args), amountOf(args[4]!, 'start')))
  },
})

const compactUsage = `${partitionUsage} revision milliseconds from to milliseconds [offset record …]`

export const streamCompactChecked = write({
  name: 'STREAM.COMPACT.CHECKED',
  summary:
    'Like STREAM.COMPACT, unless the settings have changed since a revision. It keeps records that were superseded at or after the first time',
  usage: compactUsage,
  ...internal,
  frees: 'later',
  check: args => checkStep('STREAM.COMPACT.CHECKED', compactUsage, args.toSpliced(3, 2)),
  run(keyspace, args) {
    rejectOutdated(keyspace, args)
    return runStep(keyspace, args.toSpliced(3, 2), amountOf(args[4]!, 'time'))
  },
})

function rejectOutdated({ partitions }: Keyspace, args: readonly Bytes[]): void {
  if (partitions.isOutdated(partitionOf(args).stream, amountOf(args[3]!, 'revision')))
    throw new RoundhouseError('STREAM_CHANGED', { stream: toUtf8(args[0]!) })
}
