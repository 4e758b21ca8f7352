/**
 * Kafka's record batch, magic 2. Integers are big-endian.
 *
 * ```
 *  batch   base offset:8  length:4  leader epoch:4  magic:1  CRC-32C of the rest:4  attributes:2  last offset delta:4
 *          base timestamp:8  max timestamp:8  producer:8  epoch:2  base sequence:4  count:4  records, possibly compressed
 * ```
 *
 * keyspace/streams/batch-records.ts describes the records. Compressed ones are stored as they arrive, under a header of our
 * own. Others are converted to and from our records (keyspace/streams/record.ts).
 */

/** The positions of the header's fields. */
export const batchAt = {
  baseOffset: 0,
  length: 8,
  leaderEpoch: 12,
  magic: 16,
  crc: 17,
  attributes: 21,
  lastOffsetDelta: 23,
  baseTimestamp: 27,
  maxTimestamp: 35,
  producer: 43,
  epoch: 51,
  baseSequence: 53,
  count: 57,
  records: 61,
} as const

export const batchMagic = 2
export const batchAttributes = { compression: 7, appendTime: 8, transactional: 16, control: 32 } as const

/** Returns the timestamp of all records of a batch with LogAppendTime, and null for any other batch. */
export const appendTimeOf = (batch: Buffer): number | null =>
  (batch.readInt16BE(batchAt.attributes) & batchAttributes.appendTime) === 0
    ? null
    : Number(batch.readBigInt64BE(batchAt.maxTimestamp))

/** What is converted without a pause. */
export const incrementRecords = 2_048
export const incrementBytes = 256 * 1024

/** The number of records in an increment, if `count` of them have this size together. */
export const recordsPerIncrement = (count: number, bytes: number): number =>
  Math.min(incrementRecords, Math.ceil((count * incrementBytes) / bytes))
