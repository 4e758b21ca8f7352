/** The requests about records, for one partition at a time. */
import type { RequestOf } from '../../../../src/wire/kafka/codec/message.ts'
import { fetchSchema } from '../../../../src/wire/kafka/records/fetch.ts'
import { initProducerIdSchema } from '../../../../src/wire/kafka/records/init-producer-id.ts'
import { listOffsetsSchema } from '../../../../src/wire/kafka/records/list-offsets.ts'
import { produceSchema } from '../../../../src/wire/kafka/records/produce.ts'
import type { RawKafkaClient } from '../raw-client.ts'
import { recordsOf } from './batches.ts'

export const produceRequest = (name: string, records: Buffer, partition = 0) => ({
  topics: [{ name, partitions: [{ partition, records }] }],
})

export async function produce(
  client: RawKafkaClient,
  name: string,
  batch: Buffer,
  partition = 0,
  version?: number,
) {
  return (await client.call(produceSchema, produceRequest(name, batch, partition), version)).topics[0]!
    .partitions[0]!
}

type FetchLimits = Partial<
  Pick<RequestOf<typeof fetchSchema>, 'maxWaitMs' | 'minBytes' | 'maxBytes' | 'isolationLevel'>
>

export async function fetchFrom(
  client: RawKafkaClient,
  name: string,
  fetchOffset: number,
  { partition = 0, version = 12, ...limits }: FetchLimits & { partition?: number; version?: number } = {},
) {
  const request = { ...limits, topics: [{ name, partitions: [{ partition, fetchOffset }] }] }
  const found = (await client.call(fetchSchema, request, version)).topics[0]!.partitions[0]!
  return { ...found, records: recordsOf(found.records) }
}

export async function offsetAt(client: RawKafkaClient, name: string, timestampMs: number, version?: number) {
  const request = { topics: [{ name, partitions: [{ partition: 0, timestampMs }] }] }
  return (await client.call(listOffsetsSchema, request, version)).topics[0]!.partitions[0]!
}

export async function newProducer(client: RawKafkaClient): Promise<number> {
  return (await client.call(initProducerIdSchema, {})).producerId
}
