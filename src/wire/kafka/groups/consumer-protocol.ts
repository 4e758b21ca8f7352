/**
 * The metadata and assignments of the protocol type `consumer`. The group treats them as opaque. They are decoded only to
 * check access rules and to show who reads which partition. Later versions append fields, so version 0 reads them all.
 */
import { Malformed } from '../../../base/lib/byte-reader.ts'
import { KafkaReader } from '../codec/reader.ts'
import {
  type AnyField,
  array,
  type Decoded,
  type Encodable,
  int16,
  int32,
  nullableBytes,
  string,
  struct,
  structs,
} from '../codec/schema.ts'
import { KafkaWriter } from '../codec/writer.ts'

export const consumerProtocolType = 'consumer'

const format = { version: 0, isFlexible: false }
const subscription = struct({ version: int16, topics: array(string) })
const assignment = struct({
  version: int16,
  topics: structs({ topic: string, partitions: array(int32) }),
})

export type TopicPartitions = Decoded<typeof assignment>['topics'][number]

/** Returns no topics if the bytes are not a subscription. */
export function decodeSubscription(bytes: Buffer): readonly string[] {
  return decode(subscription, bytes).topics
}

/** Returns no partitions if the bytes are not an assignment. */
export function decodeAssignment(bytes: Buffer): readonly TopicPartitions[] {
  return decode(assignment, bytes).topics
}

export function encodeSubscription(topics: readonly string[]): Buffer {
  return encode(subscription, { version: 0, topics })
}

export function encodeAssignment(topics: readonly TopicPartitions[]): Buffer {
  return encode(assignment, { version: 0, topics })
}

function decode<Schema extends AnyField>(schema: Schema, bytes: Buffer): Decoded<Schema> {
  try {
    return schema.codec.read(new KafkaReader(bytes), format)
  } catch (error) {
    if (error instanceof Malformed) return schema.fallback
    throw error
  }
}

function encode<Schema extends AnyField>(schema: Schema, value: Encodable<Schema>): Buffer {
  const writer = new KafkaWriter()
  schema.codec.write(writer, value, format)
  // The user data.
  nullableBytes.codec.write(writer, Buffer.alloc(0), format)
  return writer.finish()
}
