/** Applies the configs of a topic to a producer's batch, before it is decoded. */
import { crc32c } from '@node-rs/crc32'
import { kafkaLimits } from '../../../cluster/node/streams/batch.ts'
import { producerTimestampMsMax } from '../../../core/keyspace/streams/record-positions.ts'
import type { StreamRecord } from '../../../core/metadata/metadata.ts'
import { messageBytesMaxOf, usesAppendTime } from '../../../core/metadata/topic-configs.ts'
import { KafkaError } from '../errors.ts'
import { batchAt, batchAttributes } from './batch-format.ts'
import type { RecordRules } from './decode-batch.ts'

export type RuledTopic = Pick<StreamRecord, 'name' | 'configs' | 'compactAfterMs'>

/**
 * Checks `max.message.bytes`, which in Kafka limits the batch as it was sent, and marks the batch for `LogAppendTime`.
 * Returns the rules for its records. Throws KafkaError.
 */
export function applyTopicRules(batch: Buffer, topic: RuledTopic, nowMs: number): RecordRules {
  const bytesMax = messageBytesMaxOf(topic)
  if (bytesMax !== null && batch.length > bytesMax)
    throw new KafkaError(
      'MESSAGE_TOO_LARGE',
      `the batch has ${batch.length} bytes, but max.message.bytes of ${topic.name} is ${bytesMax}`,
    )
  if (usesAppendTime(topic)) markAppendTime(batch)
  const { configs } = topic
  const eitherMs = configs?.['message.timestamp.difference.max.ms']
  return {
    recordBytesMax: kafkaLimits.recordBytesMax,
    needsKeys: topic.compactAfterMs !== undefined,
    earliestMs: Math.max(0, nowMs - rangeOf(configs?.['message.timestamp.before.max.ms'] ?? eitherMs)),
    latestMs: Math.min(
      producerTimestampMsMax,
      nowMs + rangeOf(configs?.['message.timestamp.after.max.ms'] ?? eitherMs),
    ),
  }
}

/** Backups and gRPC clients can store any text as a config. */
function rangeOf(config: string | undefined): number {
  return config !== undefined && /^\+?\d+$/.test(config) ? Number(config) : Number.POSITIVE_INFINITY
}

/** The timestamps of such a batch are ignored. A corrupt batch stays as it is, so that decoding rejects it. */
function markAppendTime(batch: Buffer): void {
  if (batch.length < batchAt.records) return
  const checked = batch.subarray(batchAt.attributes)
  if (batch.readUInt32BE(batchAt.crc) !== crc32c(checked)) return
  batch[batchAt.attributes + 1]! |= batchAttributes.appendTime
  batch.writeUInt32BE(crc32c(checked), batchAt.crc)
}
