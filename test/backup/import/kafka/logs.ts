/** The batches of a Kafka's log, as a broker returns them. */
import { batchAt, batchAttributes } from '../../../../src/wire/kafka/records/batch-format.ts'
import { type BatchOptions, batchOf, type KafkaRecord, sealed } from '../../../wire/kafka/records/batches.ts'

export function batchAtOffset(
  offset: number,
  records: readonly (string | Partial<KafkaRecord>)[],
  options: BatchOptions = {},
): Buffer {
  const batch = batchOf(records, options)
  batch.writeBigInt64BE(BigInt(offset))
  return batch
}

export const inTransaction = (offset: number, producer: number, ...values: string[]) =>
  batchAtOffset(offset, values, { producer, sequence: 0, attributes: batchAttributes.transactional })

export const marker = (offset: number, producer: number, outcome: 'abort' | 'commit') =>
  batchAtOffset(offset, [{ key: outcome === 'abort' ? '\0\0\0\0' : '\0\0\0\x01', value: '\0'.repeat(6) }], {
    producer,
    attributes: batchAttributes.transactional | batchAttributes.control,
  })

/** Returns the batch as compaction leaves it after removing this many records from its end. */
export function compacted(batch: Buffer, removed: number): Buffer {
  batch.writeInt32BE(batch.readInt32BE(batchAt.lastOffsetDelta) + removed, batchAt.lastOffsetDelta)
  return sealed(batch)
}
