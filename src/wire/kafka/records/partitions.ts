/** What the requests about records share: each names topics and their partitions, and each partition fails on its own. */
import type { PartitionLocation } from '../../../metadata/partition-slots.ts'
import type { RequestContext } from '../api.ts'
import { KafkaError } from '../errors.ts'

interface Topic<Partition> {
  readonly name: string
  readonly partitions: readonly Partition[]
}

/** Calls `respond` for each partition, in the order of the request. */
export function mapPartitions<Partition, Response>(
  topics: readonly Topic<Partition>[],
  respond: (topic: string, partition: Partition) => Response,
): Topic<Response>[] {
  return topics.map(({ name, partitions }) => ({
    name,
    partitions: partitions.map(each => respond(name, each)),
  }))
}

/** Waits for the responses of all partitions. None may reject. */
export function allPartitions<Response>(
  topics: readonly Topic<Promise<Response>>[],
): Promise<Topic<Response>[]> {
  return Promise.all(
    topics.map(async ({ name, partitions }) => ({ name, partitions: await Promise.all(partitions) })),
  )
}

/** Our own APIs take an empty name for the stream `default`. Throws KafkaError. */
export function streamName(topic: string): string {
  if (topic === '') throw new KafkaError('UNKNOWN_TOPIC_OR_PARTITION', 'the topic name is empty')
  return topic
}

export async function locate(
  { service }: RequestContext,
  topic: string,
  partition: number,
): Promise<PartitionLocation> {
  return service.streams.find(streamName(topic), partition)
}
