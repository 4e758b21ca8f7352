/** What happens to a request that has to wait: for its turn, for memory, or for a paused node. */
import assert from 'node:assert/strict'
import { after, before, describe, it, type TestContext } from 'node:test'
import { systemClock } from '../../../src/base/lib/clock.ts'
import { deferred } from '../../../src/base/lib/deferred.ts'
import { Pauses } from '../../../src/cluster/node/pauses.ts'
import { Streams } from '../../../src/cluster/node/streams/streams.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { describeLogDirsSchema } from '../../../src/wire/kafka/cluster/describe-log-dirs.ts'
import { KafkaConnection } from '../../../src/wire/kafka/connection.ts'
import { offsetCommitSchema, offsetFetchSchema } from '../../../src/wire/kafka/groups/schemas.ts'
import { memoryLineLimits, Reservation } from '../../../src/wire/kafka/memory-lines.ts'
import { addPartitionsToTxnSchema } from '../../../src/wire/kafka/producers/schemas.ts'
import { produceSchema } from '../../../src/wire/kafka/records/produce.ts'
import { createTopicsSchema } from '../../../src/wire/kafka/topics/create-topics.ts'
import { metadataSchema } from '../../../src/wire/kafka/topics/metadata.ts'
import { setLimits } from '../../support/limits/shrink.ts'
import { until } from '../grpc/harness.ts'
import { offsetOf, RawProducer } from './producers/raw-producer.ts'
import { encodeRequest, RawKafkaClient } from './raw-client.ts'
import { batchOf } from './records/batches.ts'
import { fetchFrom, offsetAt, produceRequest } from './records/calls.ts'

const waitMs = 60_000

describe('a Kafka request', () => {
  let cluster: Cluster
  let client: RawKafkaClient
  const connect = () => RawKafkaClient.connect(cluster.addresses[0]!)
  const create = (name: string, numPartitions = 1) =>
    client.call(createTopicsSchema, { topics: [{ name, numPartitions }] })
  const endOf = async (name: string) => (await offsetAt(client, name, -1)).offset
  const commitOf = (name: string) => ({
    groupId: name,
    topics: [
      { name, partitions: [{ partitionIndex: 0, committedOffset: 5, committedMetadata: 'x'.repeat(2_000) }] },
    ],
  })
  before(async () => {
    cluster = await startCluster({ nodes: 1, shardCount: 2, timeout: 90_000 })
    client = await connect()
  })
  after(() => cluster.stop())

  /** Otherwise a stall of this process would count as a pause of the node. */
  function controlPauses(t: TestContext) {
    const state = { isWaking: false }
    t.mock.getter(Pauses.prototype, 'isWaking', () => state.isWaking)
    t.mock.method(Pauses.prototype, 'hold', (resume: () => void) => void setImmediate(resume))
    return state
  }

  for (const acks of [0, -1])
    it(`runs in its order although the client has closed its connection, with acks=${acks}`, async t => {
      controlPauses(t)
      const name = `closed${acks}`
      const topics = Array.from({ length: 20 }, (_, i) => ({ name: `${name}-${i}`, numPartitions: 1 }))
      const last = topics.at(-1)!.name
      const values = Array.from({ length: 100 }, (_, i) => String(i))
      const leaving = await connect()
      const requests = [
        encodeRequest(metadataSchema, 9, { topics: [] }),
        encodeRequest(metadataSchema, 9, { topics: null }),
        encodeRequest(createTopicsSchema, 5, { topics }),
        ...values.map(value =>
          encodeRequest(produceSchema, 9, { acks, ...produceRequest(last, batchOf([value])) }),
        ),
      ]
      leaving.socket.write(Buffer.concat(requests), () => leaving.close())
      await until('all records are stored', async () => (await endOf(last)) === values.length, waitMs)
      assert.deepEqual(
        (await fetchFrom(client, last, 0)).records.map(({ value }) => String(value)),
        values,
      )
    })

  for (const isPaused of [false, true])
    it(`${isPaused ? 'is dropped' : 'still acts'} if its client leaves while it waits, ${isPaused ? 'during' : 'without'} a pause of the node`, async t => {
      const name = `waiting-${isPaused}`
      await create(name)
      const producer = new RawProducer(client, name, name)
      await producer.init()
      const requests = [
        encodeRequest(offsetCommitSchema, 8, commitOf(name)),
        encodeRequest(addPartitionsToTxnSchema, 3, {
          ...producer.fields,
          topics: [{ name, partitions: [0] }],
        }),
      ]
      const pauses = controlPauses(t)
      const gate = deferred<void>()
      const { find } = Streams.prototype
      const lookups = t.mock.method(
        Streams.prototype,
        'find',
        function (this: Streams, ...args: Parameters<typeof find>) {
          return gate.promise.then(() => find.apply(this, args))
        },
      )
      const closes = t.mock.method(KafkaConnection.prototype, 'interrupt')
      const leaving = await Promise.all(requests.map(connect))
      for (const [i, each] of leaving.entries()) each.socket.write(requests[i]!)
      await until('the requests wait', () => lookups.mock.callCount() === requests.length, waitMs)
      pauses.isWaking = isPaused
      for (const each of leaving) each.socket.end()
      await until('the node sees the closes', () => closes.mock.callCount() >= requests.length, waitMs)
      pauses.isWaking = false
      gate.resolve()
      await Promise.all(leaving.map(({ closed }) => closed))
      // Any close stops the request of a transaction.
      assert.deepEqual([await offsetOf(client, name), await producer.state()], [isPaused ? -1 : 5, 'Empty'])
    })

  it('waits for memory if its response is large, and delays no small one', async t => {
    await create('wide', 20)
    await create('narrow')
    await client.call(offsetCommitSchema, commitOf('wide'), 8)
    t.after(setLimits(new Map([['wire/kafka/memory-lines:memoryLineLimits.smallBytesMax', 2_000]])))
    const holders = [new Reservation(systemClock, 'responses'), new Reservation(systemClock, 'responses')]
    for (const each of holders) assert.ok(each.tryRaise(memoryLineLimits.bytesMax))
    const waits = t.mock.method(Reservation.prototype, 'renew')
    const counts = [
      connect().then(
        async each =>
          (await each.call(metadataSchema, { topics: [{ name: 'wide' }] })).topics[0]!.partitions.length,
      ),
      connect().then(
        async each =>
          (await each.call(describeLogDirsSchema, { topics: [{ name: 'wide', partitions: [0, 1] }] }))
            .results[0]!.topics[0]!.partitions.length,
      ),
      connect().then(
        async each =>
          (await each.call(offsetFetchSchema, { groupId: 'wide', topics: null }, 7)).topics.length,
      ),
      connect().then(
        async each =>
          (await each.call(offsetFetchSchema, { groups: [{ groupId: 'wide', topics: null }] }, 8)).groups[0]!
            .topics.length,
      ),
    ]
    await until('the large responses wait', () => waits.mock.callCount() === counts.length, waitMs)
    assert.equal((await client.call(metadataSchema, { topics: [{ name: 'narrow' }] })).topics.length, 1)
    for (const each of holders) each.release()
    assert.deepEqual(await Promise.all(counts), [20, 2, 1, 1])
  })
})
