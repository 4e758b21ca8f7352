/** Applies the configs of a topic to a producer's batch, before it is decoded. */
import { crc32c } from '@node-rs/crc32'
import type { StreamRecord } from '../../../metadata/metadata.ts'
import { messageBytesMaxOf, usesAppendTime } from '../../../metadata/topic-configs.ts'
import { kafkaLimits } from '../../../node/streams/batch.ts'
import { KafkaError } from '../errors.ts'
import { batchAt, batchAttributes } from './batch-format.ts'

/**
 * Checks `max.message.bytes`, which in Kafka limits the batch as it was sent, and marks the batch for `LogAppendTime`.
 * Returns the size limit of a record. Throws KafkaError.
 */
export function applyTopicRules(batch: Buffer, topic: Pick<StreamRecord, 'name' | 'configs'>): number {
  const bytesMax = messageBytesMaxOf(topic)
  if (bytesMax !== null && batch.length > bytesMax)
    throw new KafkaError(
      'MESSAGE_TOO_LARGE',
      `the batch has ${batch.length} bytes, but max.message.bytes of ${topic.name} is ${bytesMax}`,
    )
  if (usesAppendTime(topic)) markAppendTime(batch)
  return bytesMax === null ? kafkaLimits.recordBytesMax : kafkaLimits.batchBytesMax
}

/** The timestamps of such a batch are ignored. A corrupt batch stays as it is, so that decoding rejects it. */
function markAppendTime(batch: Buffer): void {
  if (batch.length < batchAt.records) return
  const checked = batch.subarray(batchAt.attributes)
  if (batch.readUInt32BE(batchAt.crc) !== crc32c(checked)) return
  batch[batchAt.attributes + 1]! |= batchAttributes.appendTime
  batch.writeUInt32BE(crc32c(checked), batchAt.crc)
}
