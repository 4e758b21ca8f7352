import { offsetFetchSchema } from '../../../../src/wire/kafka/groups/schemas.ts'
import {
  addOffsetsToTxnSchema,
  addPartitionsToTxnSchema,
  describeTransactionsSchema,
  endTxnSchema,
  txnOffsetCommitSchema,
} from '../../../../src/wire/kafka/producers/schemas.ts'
import { fetchSchema } from '../../../../src/wire/kafka/records/fetch.ts'
import { initProducerIdSchema } from '../../../../src/wire/kafka/records/init-producer-id.ts'
import { produceSchema } from '../../../../src/wire/kafka/records/produce.ts'
import { errorName } from '../groups/raw-member.ts'
import type { RawKafkaClient } from '../raw-client.ts'
import { batchOf, recordsOf } from '../records/batches.ts'
import { produceRequest } from '../records/calls.ts'

/** A transactional producer that repeats nothing. Its topic has a group of the same name. Steps return the name of their error. */
export class RawProducer {
  client: RawKafkaClient
  fields: { transactionalId: string; producerId: number; producerEpoch: number }
  private readonly topic: string
  private sequences: number[] = []

  constructor(client: RawKafkaClient, topic: string, transactionalId = topic) {
    this.client = client
    this.topic = topic
    this.fields = { transactionalId, producerId: -1, producerEpoch: -1 }
  }

  async init(transactionTimeoutMs = 600_000): Promise<string> {
    const response = await this.client.call(initProducerIdSchema, { ...this.fields, transactionTimeoutMs })
    const { producerId, producerEpoch, errorCode } = response
    if (errorCode === 0) this.fields = { ...this.fields, producerId, producerEpoch }
    this.sequences = []
    return errorName(response)
  }

  async add(...partitions: number[]): Promise<string> {
    const request = { ...this.fields, topics: [{ name: this.topic, partitions }] }
    const { topics } = await this.client.call(addPartitionsToTxnSchema, request)
    return [...new Set(topics[0]!.partitions.map(errorName))].join(' ')
  }

  async send(value: string, partition = 0): Promise<string> {
    const { transactionalId, producerId: producer, producerEpoch: epoch } = this.fields
    const sequence = this.sequences[partition] ?? 0
    this.sequences[partition] = sequence + 1
    const batch = batchOf([value], { producer, epoch, sequence, attributes: 16 })
    const { topics } = await this.client.call(produceSchema, {
      transactionalId,
      ...produceRequest(this.topic, batch, partition),
    })
    return errorName(topics[0]!.partitions[0]!)
  }

  async addGroup(groupId = this.topic): Promise<string> {
    return errorName(await this.client.call(addOffsetsToTxnSchema, { ...this.fields, groupId }))
  }

  async stage(
    committedOffset: number,
    member: { generationId?: number; memberId?: string } = {},
  ): Promise<string> {
    const topics = [{ name: this.topic, partitions: [{ partitionIndex: 0, committedOffset }] }]
    const request = { ...this.fields, ...member, groupId: this.topic, topics }
    return errorName((await this.client.call(txnOffsetCommitSchema, request)).topics[0]!.partitions[0]!)
  }

  /** Sends the number as a record to each partition, and as an offset. */
  async fill(number: number, partitions: readonly number[] = [0]): Promise<string> {
    const added = [await this.add(...partitions), await this.addGroup(), await this.stage(number)]
    const sent = await Promise.all(partitions.map(partition => this.send(String(number), partition)))
    return [...new Set([...added, ...sent])].join(' ')
  }

  async end(outcome: 'commit' | 'abort', version?: number): Promise<string> {
    return errorName(
      await this.client.call(endTxnSchema, { ...this.fields, committed: outcome === 'commit' }, version),
    )
  }

  /** Returns the state of the ID, or the name of an error. */
  async state(): Promise<string> {
    const { states } = await this.client.call(describeTransactionsSchema, {
      transactionalIds: [this.fields.transactionalId],
    })
    return states[0]!.state || errorName(states[0]!)
  }
}

/** Returns the offset of the topic's group for partition 0, or the name of an error. */
export async function offsetOf(
  client: RawKafkaClient,
  name: string,
  requireStable = true,
): Promise<number | string> {
  const request = { groupId: name, topics: [{ name, partitionIndexes: [0] }], requireStable }
  const found = (await client.call(offsetFetchSchema, request, 7)).topics[0]!.partitions[0]!
  return found.errorCode === 0 ? found.committedOffset : errorName(found)
}

/** Returns the values that one `read_committed` fetch finds in each partition, with `…` if a transaction holds it back. */
export async function committedIn(
  client: RawKafkaClient,
  name: string,
  wanted: readonly number[] = [0],
): Promise<string[]> {
  const partitions = wanted.map(partition => ({ partition, fetchOffset: 0 }))
  const { topics } = await client.call(fetchSchema, {
    isolationLevel: 1,
    maxWaitMs: 0,
    topics: [{ name, partitions }],
  })
  return topics[0]!.partitions.map(({ records, lastStableOffset, highWatermark }) => {
    const isControl = ((records?.[22] ?? 0) & 32) !== 0
    const values = isControl ? [] : recordsOf(records).map(({ value }) => value)
    return values.join() + (lastStableOffset < highWatermark ? '…' : '')
  })
}
