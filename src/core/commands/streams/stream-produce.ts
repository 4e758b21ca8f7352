/**
 * The appends of Kafka producers. The commands return the offset of the first record, the partition's start and, if the
 * batch is the partition's last, the time of its append.
 */

import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, toUtf8 } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { limits } from '../../keyspace/limits.ts'
import { producerLock } from '../../keyspace/streams/producer-lock.ts'
import type { BatchSequence } from '../../keyspace/streams/producers.ts'
import {
  type BatchTransaction,
  TransactionalProducers,
} from '../../keyspace/streams/transactional-producers.ts'
import { type Reply, write } from '../command.ts'
import { amountOf, partitionOf, partitionUsage, texts } from '../shared/stream-arguments.ts'
import { checkPacked, packedOf } from './stream-batch.ts'

/** A producer's batch cannot be divided. This is more than fits in the 1 MiB that Kafka allows by default. */
export const producedRecordsMax = 200_000

const shared = {
  isInternal: true,
  isRouted: true,
  mayBeAtomic: false,
  bundles: 'values',
} as const

export const streamProduce = write({
  name: 'STREAM.PRODUCE',
  summary: 'Appends one batch of packed records to a partition',
  usage: `${partitionUsage} records`,
  ...shared,
  check,
  run: (keyspace, args) => produce(keyspace, args, null),
})

export const streamProduceOnce = write({
  name: 'STREAM.PRODUCE.ONCE',
  summary: 'Appends the next batch of an idempotent producer, unless it is a duplicate',
  usage: `${partitionUsage} records producer epoch sequence`,
  ...shared,
  isIdempotent: true,
  check(args) {
    check(args)
    sequenceOf(args)
  },
  run: (keyspace, args) => produce(keyspace, args, sequenceOf(args)),
})

export const streamProduceResume = write({
  name: 'STREAM.PRODUCE.RESUME',
  summary:
    'Like STREAM.PRODUCE.ONCE, but a producer that the partition does not know may start at any sequence',
  usage: `${partitionUsage} records producer epoch sequence`,
  ...shared,
  isIdempotent: true,
  check(args) {
    check(args)
    sequenceOf(args)
  },
  run: (keyspace, args) => produce(keyspace, args, { ...sequenceOf(args), resumes: true }),
})

export const streamProduceTransactional = write({
  name: 'STREAM.PRODUCE.TXN',
  summary: 'Like STREAM.PRODUCE.ONCE, but the records are hidden until STREAM.END commits them',
  usage: `${partitionUsage} records producer epoch sequence resumes number deadline transactional-id`,
  ...shared,
  isIdempotent: true,
  lockOf: args => producerLock(amountOf(args[4]!, 'producer')),
  check(args) {
    check(args)
    sequenceOf(args)
    transactionOf(args)
  },
  run(keyspace, args) {
    const batch = sequenceOf(args)
    const resumes = amountOf(args[7]!, 'flag') === 1
    return produce(keyspace, args, resumes ? { ...batch, resumes } : batch, transactionOf(args))
  },
})

function transactionOf(args: readonly Bytes[]): BatchTransaction {
  return {
    id: toUtf8(args[10]!),
    number: amountOf(args[8]!, 'transaction'),
    deadlineMs: amountOf(args[9]!, 'time'),
  }
}

function check(args: readonly Bytes[]): void {
  partitionOf(args)
  checkPacked(args[3]!, producedRecordsMax, { recordBytesMax: limits.callBytesMax, allowsBatches: true })
}

function sequenceOf(args: readonly Bytes[]): BatchSequence {
  return {
    producer: amountOf(args[4]!, 'producer'),
    epoch: amountOf(args[5]!, 'epoch'),
    sequence: amountOf(args[6]!, 'sequence'),
  }
}

function produce(
  { keys, partitions, producers, level }: Keyspace,
  args: readonly Bytes[],
  batch: BatchSequence | null,
  transaction?: BatchTransaction,
): Reply {
  const id = partitionOf(args)
  const records = packedOf(args[3]!)
  const append = () => partitions.append(id, args[0]!, [records])
  // The rows of a deleted stream's producers stay until they expire, but its partitions go at once. `append` then fails.
  const isDeleted = partitions.find(id) === null && partitions.isGone(id.stream)
  let offset: number
  if (batch === null || isDeleted) offset = append()
  else if (transaction === undefined) offset = producers.appendOnce(id, batch, records.count, append)
  else {
    const transactional = new TransactionalProducers(keys, partitions, producers)
    offset = transactional.appendOnce(id, batch, transaction, records.count, append)
  }
  const { start, end, timestampMs } = partitions.find(id)!
  return level >= featureLevels.appendTime && end === offset + records.count
    ? texts(offset, start, timestampMs)
    : texts(offset, start)
}
