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

/** A request can name 250,000 partitions, and each may need a call of its own. */
export const partitionsAtOnceMax = 1_024

/** Runs `work` for each partition, in order and at most `partitionsAtOnceMax` at a time. It must not reject. */
export async function forEachPartition<Partition>(
  partitions: readonly Partition[],
  work: (partition: Partition) => Promise<void>,
): Promise<void> {
  let next = 0
  const run = async () => {
    while (next < partitions.length) await work(partitions[next++]!)
  }
  await Promise.all(Array.from({ length: Math.min(partitions.length, partitionsAtOnceMax) }, run))
}

/** Like `mapPartitions` for a `respond` that takes time and does not reject. */
export async function respondToPartitions<Partition, Response>(
  topics: readonly Topic<Partition>[],
  respond: (topic: string, partition: Partition) => Promise<Response>,
): Promise<Topic<Response>[]> {
  const slots = mapPartitions(topics, (topic, partition) => ({
    topic,
    partition,
    response: null as Response,
  }))
  await forEachPartition(
    slots.flatMap(({ partitions }) => partitions),
    async slot => {
      slot.response = await respond(slot.topic, slot.partition)
    },
  )
  return mapPartitions(slots, (_, { response }) => response)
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
