/** Commands on one partition of a stream. */

import { invalid } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { pack } from '../../../base/lib/packed.ts'
import { limits } from '../../keyspace/limits.ts'
import { type IdRange, rangesIn, rangesOf } from '../../keyspace/streams/deleted-streams.ts'
import { recordCount } from '../../keyspace/streams/partitions.ts'
import type { Isolation } from '../../keyspace/streams/visible-records.ts'
import { type Command, read, write } from '../command.ts'
import { administersStream, consumes, produces } from '../rights.ts'
import { count } from '../shared/replies.ts'
import {
  amountOf,
  checkRecord,
  optionalAmountOf,
  partitionOf,
  partitionUsage,
  texts,
} from '../shared/stream-arguments.ts'
import { recordsReply } from './records-reply.ts'
import { streamBatch, streamCompressed } from './stream-batch.ts'
import { streamCompact } from './stream-compact.ts'
import { streamCopy, streamCopyCompressed } from './stream-copy.ts'
import { streamFill } from './stream-fill.ts'
import { streamLoad, streamLoaded } from './stream-load.ts'
import { streamPlace } from './stream-place.ts'
import {
  streamProduce,
  streamProduceOnce,
  streamProduceResume,
  streamProduceTransactional,
} from './stream-produce.ts'
import { streamCompactChecked, streamRevise, streamTrimChecked } from './stream-settings.ts'
import { streamEnd, streamOpen } from './stream-transactions.ts'

const streamAppend = write({
  name: 'STREAM.APPEND',
  summary: 'Appends records to a partition and returns the offset of the first',
  usage: `${partitionUsage} record [record …]`,
  rights: produces,
  check(args) {
    partitionOf(args)
    for (const record of args.slice(3)) checkRecord(record)
  },
  run: (keyspace, args) =>
    count(keyspace.partitions.append(partitionOf(args), args[0]!, [pack(args.slice(3))])),
})

const reading = (
  keepsBatches: boolean,
  isolation: Isolation = 'committed',
): Pick<Command, 'usage' | 'mayBeAtomic' | 'check' | 'run'> => ({
  usage: `${partitionUsage} offset bytes`,
  mayBeAtomic: false,
  check(args) {
    partitionOf(args)
    amountOf(args[3]!, 'offset')
    amountOf(args[4]!, 'bytes')
  },
  run({ partitions }, args) {
    const from = amountOf(args[3]!, 'offset')
    const bytesMax = Math.min(amountOf(args[4]!, 'bytes'), limits.recordReadBytesMax)
    return recordsReply(
      partitions.read(partitionOf(args), from, limits.rowsVisitedMax, bytesMax, keepsBatches, isolation),
    )
  },
})

const streamRead = read({
  name: 'STREAM.READ',
  summary: 'Returns records of a partition starting at an offset, at least one if any exists',
  rights: consumes,
  ...reading(false),
})

const streamFetch = read({
  name: 'STREAM.FETCH',
  summary: 'Like STREAM.READ, but returns compressed batches as they are stored',
  isInternal: true,
  isRouted: true,
  ...reading(true),
})

const uncommittedReads = [streamRead, streamFetch].map(command =>
  read({
    name: `${command.name}.UNCOMMITTED`,
    summary: `Like ${command.name}, but includes the records of open transactions`,
    isInternal: true,
    isRouted: true,
    ...reading(command === streamFetch, 'uncommitted'),
  }),
)

const streamSeek = read({
  name: 'STREAM.SEEK',
  summary:
    'Returns the first offset with a timestamp at or after a Unix time in milliseconds, or the end offset',
  usage: `${partitionUsage} milliseconds`,
  rights: consumes,
  mayBeAtomic: false,
  check(args) {
    partitionOf(args)
    amountOf(args[3]!, 'time')
  },
  run: (keyspace, args) => count(keyspace.partitions.seek(partitionOf(args), amountOf(args[3]!, 'time'))),
})

/** The reply is the offset and the time of the record, or only the offset at which to continue, or empty. */
const streamSearch = read({
  name: 'STREAM.SEARCH',
  summary: "Searches from an offset for the first record whose producer's timestamp is at or after a time",
  usage: `${partitionUsage} milliseconds offset`,
  isInternal: true,
  isRouted: true,
  mayBeAtomic: false,
  run({ partitions }, args) {
    const [timestampMs, from] = [amountOf(args[3]!, 'time'), amountOf(args[4]!, 'offset')]
    const step = partitions.producerTimes.search(partitions, partitionOf(args), timestampMs, from)
    if (step.kind === 'none') return texts()
    return step.kind === 'more' ? texts(step.offset) : texts(step.offset, step.timestampMs)
  },
})

/** If some records are open or aborted, the reply continues with the stable offset, the end of the log and their number. */
const streamInfo = read({
  name: 'STREAM.INFO',
  summary:
    "Returns a partition's start and end offsets, last timestamp, size on the responding node's disk, and number of records",
  usage: partitionUsage,
  rights: consumes,
  mayBeAtomic: false,
  check: args => void partitionOf(args),
  run(keyspace, args) {
    const id = partitionOf(args)
    const found = keyspace.partitions.find(id)
    if (found === null) return texts(0, 0, 0, 0, 0)
    const { start, visibleEnd, stable, end } = keyspace.partitions.rangeOf(id, found)
    const hidden = keyspace.partitions.hiddenCount(id, found)
    const more = visibleEnd === end && hidden === 0 ? [] : [stable, end, hidden]
    return texts(
      start,
      visibleEnd,
      found.timestampMs,
      keyspace.partitions.bytesOf(id),
      recordCount(found),
      ...more,
    )
  },
})

const streamTrim = write({
  name: 'STREAM.TRIM',
  summary: 'Deletes the records before an offset and returns the start offset',
  usage: `${partitionUsage} start`,
  rights: administersStream,
  frees: true,
  destroys: true,
  check(args) {
    partitionOf(args)
    amountOf(args[3]!, 'start')
  },
  run: (keyspace, args) => count(keyspace.partitions.trim(partitionOf(args), amountOf(args[3]!, 'start'))),
})

export const streamDrop = write({
  name: 'STREAM.DROP',
  summary:
    'Permanently deletes the partitions of all streams with an ID below next, except those listed, or with an ID in a range, and returns their number',
  usage: 'next|RANGES [id …]',
  keys: 'every-shard',
  mayBeAtomic: false,
  frees: true,
  destroys: true,
  check: args => void droppedBy(args),
  gather: parts =>
    count(parts.reduce((sum, { reply }) => sum + (reply.kind === 'count' ? Number(reply.count) : 0), 0)),
  run(keyspace, args) {
    if (hasRanges(args))
      return count(droppedBy(args).reduce((sum, range) => sum + keyspace.partitions.dropRange(range), 0))
    const [next, ...alive] = idsOf(args)
    return count(keyspace.partitions.drop(next!, alive))
  },
})

const idsOf = (args: readonly Bytes[]) => args.map(each => amountOf(each, 'stream id', 1))
const hasRanges = ([first]: readonly Bytes[]) => first !== undefined && toLatin1(first) === 'RANGES'

/** Returns the streams that a STREAM.DROP with these arguments deletes. Throws INVALID_ARGUMENT. */
export function droppedBy(args: readonly Bytes[]): IdRange[] {
  if (!hasRanges(args)) {
    const [next, ...alive] = idsOf(args)
    return rangesOf({ next: next!, alive: alive.sort((a, b) => a - b) })
  }
  const bounds = idsOf(args.slice(1))
  const ranges = rangesIn(bounds)
  if (bounds.length % 2 === 0 && ranges.every(([from, to]) => from < to)) return ranges
  throw invalid('ranges of stream IDs', 'for each range its first ID and a higher ID at which it ends')
}

/**
 * Segment boundaries differ between nodes, so the reply is only a proposal. The STREAM.TRIM that uses it decides for
 * all.
 */
const streamRetain = read({
  name: 'STREAM.RETAIN',
  summary:
    'Returns the offset at which to truncate a partition to meet a size limit and an age limit; - means no limit',
  usage: `${partitionUsage} bytes|- milliseconds|-`,
  rights: consumes,
  mayBeAtomic: false,
  check(args) {
    partitionOf(args)
    optionalAmountOf(args[3]!, 'bytes')
    optionalAmountOf(args[4]!, 'time')
  },
  run(keyspace, args) {
    const bytesMax = optionalAmountOf(args[3]!, 'bytes')
    const expiredBeforeMs = optionalAmountOf(args[4]!, 'time')
    return count(keyspace.partitions.trimOffsetFor(partitionOf(args), bytesMax, expiredBeforeMs))
  },
})

/** For a node's own cleanup, one shard at a time. The items are arguments of STREAM.DROP. Only RANGES has all deletions. */
const streamGone = read({
  name: 'STREAM.GONE',
  summary:
    'Returns the streams that a shard knows to be deleted: all below an ID, except those listed, or the ranges of their IDs',
  usage: '[RANGES]',
  check(args) {
    if (args.length > 0 && !hasRanges(args)) throw invalid('option of STREAM.GONE', 'RANGES')
  },
  keys: 'every-shard',
  gather: parts => ({
    kind: 'list',
    items: parts.flatMap(({ reply }) => (reply.kind === 'list' ? reply.items : [])),
  }),
  run({ partitions: { deleted } }, args) {
    if (hasRanges(args)) return texts(...deleted.ranges().flat())
    const { next, alive } = deleted.list()
    return texts(next, ...alive)
  },
})

/** The reply's cursor is `<from> <to> <flag>`. The flag is 1 if tombstones or truncated records await removal. */
const streamCompactable = read({
  name: 'STREAM.COMPACTABLE',
  summary:
    'Returns which records before the first time the next STREAM.COMPACT retains, and whether tombstones before the second time remain to be removed',
  usage: `${partitionUsage} milliseconds milliseconds`,
  mayBeAtomic: false,
  check(args) {
    partitionOf(args)
    amountOf(args[3]!, 'time')
    amountOf(args[4]!, 'time')
  },
  run(keyspace, args) {
    const cutoffs = { supersededMs: amountOf(args[3]!, 'time'), tombstoneMs: amountOf(args[4]!, 'time') }
    const step = keyspace.partitions.nextStep(partitionOf(args), cutoffs)
    const { from, to, offsets, records, isSweepDue } = step
    return {
      kind: 'list',
      items: records.map((value, i) => ({ key: fromLatin1(String(offsets[i])), value })),
      cursor: fromLatin1(`${from} ${to} ${isSweepDue ? 1 : 0}`),
    }
  },
})

export const streamCommands = [
  streamAppend,
  streamBatch,
  streamCopy,
  streamRead,
  streamSeek,
  streamInfo,
  streamTrim,
  streamDrop,
  streamRetain,
  streamGone,
  streamPlace,
  streamFill,
  streamCompact,
  streamCompactable,
  streamProduce,
  streamProduceOnce,
  streamProduceResume,
  streamSearch,
  streamCompressed,
  streamCopyCompressed,
  streamFetch,
  streamRevise,
  streamTrimChecked,
  streamCompactChecked,
  streamLoad,
  streamLoaded,
  streamProduceTransactional,
  streamEnd,
  streamOpen,
  ...uncommittedReads,
]
