/** The clients of the workloads about streams. Each has a partition of its own. */
import assert from 'node:assert/strict'
import { ProduceRequest } from '../../src/base/gen/log/v1/log.ts'
import { CreateStreamRequest } from '../../src/base/gen/roundhouse/v1/streams.ts'
import type { ApiSchema } from '../../src/wire/kafka/codec/message.ts'
import type { Decoded, Encodable } from '../../src/wire/kafka/codec/schema.ts'
import { fetchSchema } from '../../src/wire/kafka/records/fetch.ts'
import { initProducerIdSchema } from '../../src/wire/kafka/records/init-producer-id.ts'
import { produceSchema } from '../../src/wire/kafka/records/produce.ts'
import { decodeResponse, encodeRequest, namedVersionOf } from '../wire/kafka/raw-client.ts'
import { batchOf } from '../wire/kafka/records/batches.ts'
import { produceRequest } from '../wire/kafka/records/calls.ts'
import {
  type Client,
  type Connection,
  grpcConnection,
  grpcRequest,
  orderedConnection,
  type Request,
  responseTo,
} from './clients.ts'
import { type Cluster, portOf } from './cluster.ts'

const name = 'events'
const partitions = Array.from({ length: 12 }, (_, i) => i)
const values = new Array<string>(100).fill('v'.repeat(128))

export async function grpcProducers(): Promise<Client[]> {
  const create = CreateStreamRequest.fromPartial({ name, partitions: partitions.length })
  const request = grpcRequest('/roundhouse.v1.Streams/Create', CreateStreamRequest.encode(create).finish())
  await responseTo(grpcConnection(portOf(0)), request)
  const records = values.map(value => ({ value: Buffer.from(value) }))
  return partitions.map(partition => {
    const message = ProduceRequest.encode(
      ProduceRequest.fromPartial({ stream: name, partition, records }),
    ).finish()
    return {
      connection: grpcConnection(portOf(partition)),
      next: () => grpcRequest('/roundhouse.v1.Log/Produce', message),
    }
  })
}

export async function kafkaProducers(): Promise<Client[]> {
  await grpcProducers()
  return Promise.all(
    partitions.map(async partition => {
      let producer = -1
      const init = kafkaConnection(partition, initProducerIdSchema, response => {
        producer = response.producerId
      })
      await responseTo(init, kafkaRequest(initProducerIdSchema, {}))
      let batches = 0
      return {
        connection: kafkaConnection(partition, produceSchema, ({ topics }) =>
          assert.equal(topics[0]!.partitions[0]!.errorCode, 0),
        ),
        next() {
          const batch = batchOf(values, { producer, sequence: values.length * batches++ })
          return kafkaRequest(produceSchema, produceRequest(name, batch, partition))
        },
      }
    }),
  )
}

/** Each partition has one batch, in its files, which its consumer fetches again and again. */
export async function kafkaConsumers(cluster: Cluster): Promise<Client[]> {
  await Promise.all((await grpcProducers()).map(({ connection, next }) => responseTo(connection, next())))
  await cluster.checkpoint()
  return partitions.map(partition => ({
    connection: kafkaConnection(partition, fetchSchema, ({ topics }) =>
      assert.ok(topics[0]!.partitions[0]!.records!.length > values.length * values[0]!.length),
    ),
    next: () =>
      kafkaRequest(fetchSchema, { topics: [{ name, partitions: [{ partition, fetchOffset: 0 }] }] }),
  }))
}

function kafkaRequest<Schema extends ApiSchema>(schema: Schema, body: Encodable<Schema['request']>): Request {
  return { bytes: encodeRequest(schema, namedVersionOf(schema), body), responses: 1 }
}

function kafkaConnection<Schema extends ApiSchema>(
  client: number,
  schema: Schema,
  check: (response: Decoded<Schema['response']>) => void,
): Connection {
  const connection = orderedConnection(portOf(client), (bytes, at) => {
    const length = bytes.length - at < 4 ? 0 : 4 + bytes.readInt32BE(at)
    return at + length > bytes.length ? 0 : length
  })
  return (request, done) =>
    connection(request, frame => {
      check(decodeResponse(schema, namedVersionOf(schema), frame.subarray(4)))
      done(frame)
    })
}
