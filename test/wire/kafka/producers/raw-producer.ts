import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import type { ApiSchema } from '../../../../src/wire/kafka/codec/message.ts'
import type { Decoded, Encodable } from '../../../../src/wire/kafka/codec/schema.ts'
import { errorCodes } from '../../../../src/wire/kafka/errors.ts'
import { offsetFetchSchema } from '../../../../src/wire/kafka/groups/schemas.ts'
import {
  addOffsetsToTxnSchema,
  addPartitionsToTxnSchema,
  describeTransactionsSchema,
  endTxnSchema,
  txnOffsetCommitSchema,
} from '../../../../src/wire/kafka/producers/schemas.ts'
import { batchAt, batchAttributes } from '../../../../src/wire/kafka/records/batch-format.ts'
import { fetchSchema } from '../../../../src/wire/kafka/records/fetch.ts'
import { initProducerIdSchema } from '../../../../src/wire/kafka/records/init-producer-id.ts'
import { produceSchema } from '../../../../src/wire/kafka/records/produce.ts'
import { errorName } from '../groups/raw-member.ts'
import type { RawKafkaClient } from '../raw-client.ts'
import { batchOf, recordsOf } from '../records/batches.ts'
import { produceRequest } from '../records/calls.ts'

const { NOT_COORDINATOR, COORDINATOR_LOAD_IN_PROGRESS, NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT } =
  errorCodes
const retriable = new RegExp(
  `"errorCode":(${[NOT_COORDINATOR, COORDINATOR_LOAD_IN_PROGRESS, NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT].join('|')})\\b`,
)

/** Repeats a request that has met an election or a slow shard. */
async function call<Schema extends ApiSchema>(
  client: RawKafkaClient,
  schema: Schema,
  request: Encodable<Schema['request']>,
  version?: number,
): Promise<Decoded<Schema['response']>> {
  for (const untilMs = Date.now() + 60_000; ; await sleep(50)) {
    const response = await client.call(schema, request, version)
    if (!retriable.test(JSON.stringify(response)) || Date.now() > untilMs) return response
  }
}

/** A transactional producer. Its topic has a group of the same name. Steps return the name of their error. */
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
    const response = await call(this.client, initProducerIdSchema, { ...this.fields, transactionTimeoutMs })
    const { producerId, producerEpoch, errorCode } = response
    if (errorCode === 0) this.fields = { ...this.fields, producerId, producerEpoch }
    this.sequences = []
    return errorName(response)
  }

  async add(...partitions: number[]): Promise<string> {
    const request = { ...this.fields, topics: [{ name: this.topic, partitions }] }
    const { topics } = await call(this.client, addPartitionsToTxnSchema, request)
    return [...new Set(topics[0]!.partitions.map(errorName))].join(' ')
  }

  async send(value: string, partition = 0): Promise<string> {
    const { transactionalId, producerId: producer, producerEpoch: epoch } = this.fields
    const sequence = this.sequences[partition] ?? 0
    this.sequences[partition] = sequence + 1
    const batch = batchOf([value], { producer, epoch, sequence, attributes: 16 })
    const { topics } = await call(this.client, produceSchema, {
      transactionalId,
      ...produceRequest(this.topic, batch, partition),
    })
    return errorName(topics[0]!.partitions[0]!)
  }

  async addGroup(groupId = this.topic): Promise<string> {
    return errorName(await call(this.client, addOffsetsToTxnSchema, { ...this.fields, groupId }))
  }

  async stage(
    committedOffset: number,
    member: { generationId?: number; memberId?: string } = {},
  ): Promise<string> {
    const topics = [{ name: this.topic, partitions: [{ partitionIndex: 0, committedOffset }] }]
    const request = { ...this.fields, ...member, groupId: this.topic, topics }
    return errorName((await call(this.client, txnOffsetCommitSchema, request)).topics[0]!.partitions[0]!)
  }

  /** Sends the number as a record to each partition, and as an offset. */
  async fill(number: number, partitions: readonly number[] = [0]): Promise<string> {
    const added = [await this.add(...partitions), await this.addGroup(), await this.stage(number)]
    const sent = await Promise.all(partitions.map(partition => this.send(String(number), partition)))
    return [...new Set([...added, ...sent])].join(' ')
  }

  async end(outcome: 'commit' | 'abort', version?: number): Promise<string> {
    return errorName(
      await call(this.client, endTxnSchema, { ...this.fields, committed: outcome === 'commit' }, version),
    )
  }

  /** Returns the state of the ID, or the name of an error. */
  async state(): Promise<string> {
    const { states } = await call(this.client, describeTransactionsSchema, {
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
  const found = (await call(client, offsetFetchSchema, request, 7)).topics[0]!.partitions[0]!
  return found.errorCode === 0 ? found.committedOffset : errorName(found)
}

/** Returns the values below each partition's stable offset, with `…` if a transaction holds it back. It waits for no commit. */
export function committedIn(
  client: RawKafkaClient,
  name: string,
  partitions: readonly number[] = [0],
): Promise<string[]> {
  return Promise.all(partitions.map(partition => readCommitted(client, name, partition)))
}

async function readCommitted(client: RawKafkaClient, name: string, partition: number): Promise<string> {
  const fetch = async (fetchOffset: number) => {
    const request = {
      isolationLevel: 1,
      maxWaitMs: 0,
      topics: [{ name, partitions: [{ partition, fetchOffset }] }],
    }
    const found = (await call(client, fetchSchema, request)).topics[0]!.partitions[0]!
    assert.equal(errorName(found), 'NONE')
    return found
  }
  const { lastStableOffset, highWatermark } = await fetch(0)
  const values: (string | null)[] = []
  // A replica that lags returns only the first records.
  for (let next = 0; next < lastStableOffset; ) {
    const records = (await fetch(next)).records!
    const batch = records.subarray(0, batchAt.leaderEpoch + records.readInt32BE(batchAt.length))
    if ((batch.readInt16BE(batchAt.attributes) & batchAttributes.control) === 0)
      values.push(...recordsOf(batch).map(({ value }) => value))
    next = Number(batch.readBigInt64BE()) + batch.readInt32BE(batchAt.lastOffsetDelta) + 1
  }
  return values.join() + (lastStableOffset < highWatermark ? '…' : '')
}
