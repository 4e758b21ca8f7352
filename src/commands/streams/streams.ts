/** Commands on one partition of a stream. */

import { limits } from '../../keyspace/limits.ts'
import { recordCount } from '../../keyspace/streams/partitions.ts'
import { fromLatin1 } from '../../lib/bytes.ts'
import { pack } from '../../lib/packed.ts'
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
import { streamBatch } from './stream-batch.ts'
import { streamCompact } from './stream-compact.ts'
import { streamCopy } from './stream-copy.ts'
import { streamPlace } from './stream-place.ts'

const streamAppend = write({
  name: 'STREAM.APPEND',
  summary: 'Appends records to a partition of a stream; answers the offset of the first',
  usage: `${partitionUsage} record [record …]`,
  rights: produces,
  check(args) {
    partitionOf(args)
    args.slice(3).forEach(checkRecord)
  },
  run: (keyspace, args) =>
    count(keyspace.partitions.append(partitionOf(args), args[0]!, [pack(args.slice(3))])),
})

/**
 * The reply's cursor is `<start> <end>` of the partition, as the replica that answers has it. Records have their offsets beside
 * them where they do not follow the one that was asked for without a gap.
 */
const streamRead = read({
  name: 'STREAM.READ',
  summary: 'Records of a partition from an offset on, at least one if there is one',
  usage: `${partitionUsage} offset bytes`,
  rights: consumes,
  mayBeAtomic: false,
  check(args) {
    partitionOf(args)
    amountOf(args[3]!, 'offset')
    amountOf(args[4]!, 'bytes')
  },
  run(keyspace, args) {
    const from = amountOf(args[3]!, 'offset')
    const bytesMax = Math.min(amountOf(args[4]!, 'bytes'), limits.recordReadBytesMax)
    const { records, offsets, start, end } = keyspace.partitions.read(
      partitionOf(args),
      from,
      limits.rowsVisitedMax,
      bytesMax,
    )
    const items = records.map((value, i) =>
      offsets === null ? { value } : { key: fromLatin1(String(offsets[i])), value },
    )
    return { kind: 'list', items, cursor: fromLatin1(`${start} ${end}`) }
  },
})

const streamSeek = read({
  name: 'STREAM.SEEK',
  summary: 'The first offset whose record is of a time (ms since 1970) or later; the end when there is none',
  usage: `${partitionUsage} milliseconds`,
  rights: consumes,
  mayBeAtomic: false,
  check(args) {
    partitionOf(args)
    amountOf(args[3]!, 'time')
  },
  run: (keyspace, args) => count(keyspace.partitions.seek(partitionOf(args), amountOf(args[3]!, 'time'))),
})

const streamInfo = read({
  name: 'STREAM.INFO',
  summary:
    "A partition's start, end, time of its last record (ms since 1970), bytes on the disk of who answers, and number of records",
  usage: partitionUsage,
  rights: consumes,
  mayBeAtomic: false,
  check: args => void partitionOf(args),
  run(keyspace, args) {
    const id = partitionOf(args)
    const found = keyspace.partitions.find(id)
    if (found === null) return texts(0, 0, 0, 0, 0)
    const { start, end, timestampMs } = found
    return texts(start, end, timestampMs, keyspace.partitions.bytesOf(id), recordCount(found))
  },
})

const streamTrim = write({
  name: 'STREAM.TRIM',
  summary: "Deletes the records before an offset; answers the partition's start",
  usage: `${partitionUsage} start`,
  rights: administersStream,
  frees: true,
  check(args) {
    partitionOf(args)
    amountOf(args[3]!, 'start')
  },
  run: (keyspace, args) => count(keyspace.partitions.trim(partitionOf(args), amountOf(args[3]!, 'start'))),
})

const streamDrop = write({
  name: 'STREAM.DROP',
  summary:
    'All streams with ids below one are gone, but for those listed: removes their partitions, for good; answers how many',
  usage: 'next [id …]',
  keys: 'every-shard',
  mayBeAtomic: false,
  frees: true,
  check: args => void idsOf(args),
  gather: parts =>
    count(parts.reduce((sum, { reply }) => sum + (reply.kind === 'count' ? Number(reply.count) : 0), 0)),
  run(keyspace, args) {
    const [next, ...alive] = idsOf(args)
    return count(keyspace.partitions.drop(next!, alive))
  },
})

const idsOf = (args: Parameters<Command['run']>[1]) => args.map(each => amountOf(each, 'stream id', 1))

/** Files end at other offsets on other nodes: the answer is a proposal, and the TRIM that names it decides for all. */
const streamRetain = read({
  name: 'STREAM.RETAIN',
  summary:
    'Where a partition would be cut to fit so many bytes, and to hold nothing older than a time (- for either: any)',
  usage: `${partitionUsage} bytes|- milliseconds|-`,
  mayBeAtomic: false,
  check(args) {
    partitionOf(args)
    optionalAmountOf(args[3]!, 'bytes')
    optionalAmountOf(args[4]!, 'time')
  },
  run(keyspace, args) {
    const bytesMax = optionalAmountOf(args[3]!, 'bytes')
    const expiredBeforeMs = optionalAmountOf(args[4]!, 'time')
    return count(keyspace.partitions.cutFor(partitionOf(args), bytesMax, expiredBeforeMs))
  },
})

/** For the node's own housekeeping, a shard at a time. Items: the id below which, then those listed. */
const streamGone = read({
  name: 'STREAM.GONE',
  summary: 'Deleted streams that a shard knows: all below an id but for those listed',
  usage: '',
  keys: 'every-shard',
  gather: parts => ({
    kind: 'list',
    items: parts.flatMap(({ reply }) => (reply.kind === 'list' ? reply.items : [])),
  }),
  run(keyspace) {
    const { next, alive } = keyspace.partitions.gone()
    return texts(next, ...alive)
  },
})

/** The reply's cursor is `<from> <to> <1 where deletions or trimmed records wait to be removed, else 0>`. */
const streamCompactable = read({
  name: 'STREAM.COMPACTABLE',
  summary:
    'What the next STREAM.COMPACT is to keep of the records before a time; and whether it has deletions from before another to remove',
  usage: `${partitionUsage} milliseconds milliseconds`,
  since: 3,
  mayBeAtomic: false,
  check(args) {
    partitionOf(args)
    amountOf(args[3]!, 'time')
    amountOf(args[4]!, 'time')
  },
  run(keyspace, args) {
    const [beforeMs, deletedBeforeMs] = [amountOf(args[3]!, 'time'), amountOf(args[4]!, 'time')]
    const step = keyspace.partitions.nextStep(partitionOf(args), beforeMs, deletedBeforeMs)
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
  streamCompact,
  streamCompactable,
]
