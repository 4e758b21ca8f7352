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

/** Returns a batch of empty records with any 64-bit timestamps. */
export function withTimes(offset: number, times: readonly bigint[]): Buffer {
  const records = times.map((time, i) => {
    const delta = BigInt.asIntN(64, time - times[0]!)
    const varint: number[] = []
    let rest = BigInt.asUintN(64, (delta << 1n) ^ (delta >> 63n))
    for (; rest >= 0x80n; rest >>= 7n) varint.push(Number(rest & 0x7fn) | 0x80)
    // The attributes, the timestamp, the offset, a null key, an empty value and no headers.
    const fields = [0, ...varint, Number(rest), 2 * i, 1, 0, 0]
    return Buffer.of(2 * fields.length, ...fields)
  })
  const header = batchAtOffset(offset, times.map(String)).subarray(0, batchAt.records)
  const batch = Buffer.concat([header, ...records])
  batch.writeInt32BE(batch.length - batchAt.leaderEpoch, batchAt.length)
  batch.writeBigInt64BE(times[0]!, batchAt.baseTimestamp)
  return sealed(batch)
}
