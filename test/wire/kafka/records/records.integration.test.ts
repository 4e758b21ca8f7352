/** Producing and fetching on three real nodes, and the same records through the other protocols. */
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { gzipSync } from 'node:zlib'
import { murmur2 } from '../../../../src/base/api/streams/partitioner.ts'
import { connect } from '../../../../src/client/entry.ts'
import { errorCodes } from '../../../../src/wire/kafka/errors.ts'
import { deleteRecordsSchema } from '../../../../src/wire/kafka/records/delete-records.ts'
import { fetchSchema } from '../../../../src/wire/kafka/records/fetch.ts'
import { listOffsetsSchema } from '../../../../src/wire/kafka/records/list-offsets.ts'
import { produceSchema } from '../../../../src/wire/kafka/records/produce.ts'
import { type SharedCluster, sharedCluster } from '../../../support/shared-cluster.ts'
import { until } from '../../grpc/harness.ts'
import { RawKafkaClient } from '../raw-client.ts'
import { batchOf, kafkaRecord, recordsOf } from './batches.ts'
import { fetchFrom, newProducer, offsetAt, produce, produceRequest } from './calls.ts'

let cluster: SharedCluster
let clients: RawKafkaClient[]
let client: RawKafkaClient
let own: Awaited<ReturnType<typeof open>>
const open = () => connect({ addresses: cluster.addresses })

function useCluster(): void {
  before(async () => {
    // A node forwards a connection's batches one at a time, and their timeouts run meanwhile.
    cluster = await sharedCluster({ settings: { message_timeout: '30s' } })
    clients = await Promise.all(cluster.addresses.map(address => RawKafkaClient.connect(address)))
    client = clients[0]!
    own = await open()
  })
  after(async () => {
    for (const each of clients) each.close()
    await own.close()
  })
}

const valuesOf = async (name: string) => (await fetchFrom(client, name, 0)).records.map(({ value }) => value)
const range = (length: number) => Array.from({ length }, (_, i) => i)

describe('Produce and Fetch', () => {
  useCluster()

  it('work in every version, and every node returns what another has acknowledged', async () => {
    await own.streams.create('versions')
    for (let version = 4; version <= 12; version++) {
      const offset = version - 4
      const { baseOffset } = await produce(
        clients[version % 3]!,
        'versions',
        batchOf([`v${version}`]),
        0,
        version,
      )
      const found = await fetchFrom(clients[(version + 1) % 3]!, 'versions', offset, { version })
      assert.deepEqual(
        [baseOffset, found.records[0]?.value, found.highWatermark, found.lastStableOffset],
        [offset, `v${version}`, offset + 1, offset + 1],
      )
    }
    assert.equal(
      (await produce(client, 'versions', batchOf(['old']), 0, 2)).errorCode,
      errorCodes.UNSUPPORTED_VERSION,
    )
  })

  it('keep the order of pipelined requests on every node, compressed or not', async () => {
    for (const [i, through] of clients.entries()) {
      await own.streams.create(`order${i}`)
      const sent = range(15).map(n =>
        produce(
          through,
          `order${i}`,
          batchOf([`${n}`], n % 3 === 0 ? { attributes: 1, compress: gzipSync } : {}),
        ),
      )
      assert.deepEqual(
        (await Promise.all(sent)).map(({ baseOffset }) => baseOffset),
        range(15),
      )
    }
  })

  it('accept a batch of more records than our own protocols allow, through any node', async () => {
    await own.streams.create('many')
    const batch = batchOf(range(25_000).map(() => ''))
    for (const [i, through] of clients.entries())
      assert.equal((await produce(through, 'many', batch)).baseOffset, 25_000 * i)
  })

  it('store records that need no acknowledgment, and close the connection if they fail', async () => {
    await own.streams.create('silent')
    const silent = await RawKafkaClient.connect(cluster.addresses[1]!)
    silent.send(produceSchema, { ...produceRequest('silent', batchOf(['a'])), acks: 0 })
    assert.equal((await produce(silent, 'silent', batchOf(['b']))).baseOffset, 1)
    silent.send(produceSchema, { ...produceRequest('missing', batchOf(['c'])), acks: 0 })
    await silent.closed
  })

  it('fail each partition on its own', async () => {
    await own.streams.create('keyed', { partitions: 2, compactAfterMs: '1h' })
    const partitions = [
      { partition: 0, records: batchOf([{ key: 'k' }]) },
      { partition: 1, records: batchOf(['no key']) },
      { partition: 2, records: batchOf([{ key: 'k' }]) },
    ]
    const { topics } = await client.call(produceSchema, { topics: [{ name: 'keyed', partitions }] })
    assert.deepEqual(
      topics[0]!.partitions.map(({ errorCode }) => errorCode),
      [0, errorCodes.INVALID_RECORD, errorCodes.UNKNOWN_TOPIC_OR_PARTITION],
    )
    for (const name of ['', 'missing'])
      assert.equal((await fetchFrom(client, name, 0)).errorCode, errorCodes.UNKNOWN_TOPIC_OR_PARTITION)
    for (const offset of [-1, 2, 2 ** 62])
      assert.equal(
        (await fetchFrom(client, 'keyed', offset, { maxWaitMs: 60_000 })).errorCode,
        errorCodes.OFFSET_OUT_OF_RANGE,
      )
  })

  it('wait for the minimum size, and return an empty response when the time is up', async () => {
    await own.streams.create('waited')
    assert.deepEqual((await fetchFrom(client, 'waited', 0, { maxWaitMs: 20 })).records, [])
    const waiting = fetchFrom(client, 'waited', 0, { maxWaitMs: 60_000, minBytes: 1_000 })
    await produce(clients[1]!, 'waited', batchOf(['small']))
    await produce(clients[1]!, 'waited', batchOf(['x'.repeat(1_000)]))
    assert.equal((await waiting).records.length, 2)
  })

  it('respect the size limits, except for one record', async () => {
    await own.streams.create('sized', { partitions: 2 })
    for (const partition of [0, 1])
      await produce(client, 'sized', batchOf(range(5).map(() => 'x'.repeat(1_000))), partition)
    const counts = async (maxBytes: number, partitionMaxBytes: number) => {
      const partitions = [0, 1].map(partition => ({ partition, fetchOffset: 0, partitionMaxBytes }))
      const { topics } = await client.call(
        fetchSchema,
        { maxBytes, topics: [{ name: 'sized', partitions }] },
        12,
      )
      return topics[0]!.partitions.map(({ records }) => recordsOf(records).length)
    }
    assert.deepEqual(await counts(1, 1), [1, 0])
    assert.deepEqual(await counts(1 << 30, 1), [1, 1])
    assert.deepEqual(await counts(1 << 30, 2_500), [2, 2])
    assert.deepEqual(await counts(7_500, 1 << 20), [5, 2])
  })
})

describe('ListOffsets and DeleteRecords', () => {
  useCluster()

  it('reject a search in a partition that the request repeats', async () => {
    await own.streams.create('repeated', { partitions: 2 })
    const topicOf = (...partitions: number[]) => ({
      name: 'repeated',
      partitions: partitions.map(partition => ({ partition, timestampMs: 0 })),
    })
    const { topics } = await client.call(listOffsetsSchema, { topics: [topicOf(0, 1), topicOf(0)] })
    assert.deepEqual(
      topics.flatMap(({ partitions }) => partitions.map(({ errorCode }) => errorCode)),
      [errorCodes.INVALID_REQUEST, 0, errorCodes.INVALID_REQUEST],
    )
  })

  it("find records by the producer's timestamp, and follow the start of the partition", async () => {
    await own.streams.create('times')
    await produce(client, 'times', batchOf([200, 100, 300].map(timestampMs => ({ timestampMs }))))
    const offsets = () =>
      Promise.all(
        [-2, -1, 150, 201, 301].map(
          async (time, i) => (await offsetAt(clients[i % 3]!, 'times', time, i + 1)).offset,
        ),
      )
    assert.deepEqual(await offsets(), [0, 3, 0, 2, -1])
    assert.equal((await offsetAt(client, 'times', 201)).timestampMs, 300)
    const truncate = async (offset: number) =>
      (
        await client.call(deleteRecordsSchema, {
          topics: [{ name: 'times', partitions: [{ partition: 0, offset }] }],
        })
      ).topics[0]!.partitions[0]!
    assert.equal((await truncate(1)).lowWatermark, 1)
    assert.deepEqual(await offsets(), [1, 3, 2, 2, -1])
    assert.equal((await fetchFrom(client, 'times', 0)).errorCode, errorCodes.OFFSET_OUT_OF_RANGE)
    assert.equal((await truncate(4)).errorCode, errorCodes.OFFSET_OUT_OF_RANGE)
    assert.equal((await truncate(-1)).lowWatermark, 3)
  })
})

describe('an idempotent Kafka producer', () => {
  useCluster()

  it('has an ID of its own', async () => {
    const ids = await Promise.all(range(12).map(i => newProducer(clients[i % 3]!)))
    assert.equal(new Set(ids.filter(id => id > 0)).size, 12)
  })

  it('appends once and in order through any node, and starts over in a re-created topic', async () => {
    await own.streams.create('once')
    const producer = await newProducer(client)
    const send = async (sequence: number, through = client, epoch = 0) => {
      const { errorCode, baseOffset } = await produce(
        through,
        'once',
        batchOf([`${sequence}`], { producer, epoch, sequence }),
      )
      return errorCode === 0 ? baseOffset : -errorCode
    }
    for (const through of clients) assert.ok((await send(1, through)) < 0)
    for (const through of clients)
      assert.deepEqual(await Promise.all([send(0, through), send(1, through), send(3, through)]), [
        0,
        1,
        -errorCodes.OUT_OF_ORDER_SEQUENCE_NUMBER,
      ])
    assert.deepEqual(await valuesOf('once'), ['0', '1'])
    await own.streams.delete('once')
    const { id } = await own.streams.create('once')
    await until('the node knows the new stream', async () => {
      const response = await fetch(`http://${cluster.addresses[0]}/streams/once`)
      return ((await response.json()) as { id?: number }).id === id
    })
    assert.deepEqual(
      await Promise.all([send(2), send(3), send(2)]),
      [0, 1, 0],
      'it resumes in the new stream',
    )
    assert.equal(await send(0, client, 1), 2)
    assert.equal(await send(1), -errorCodes.INVALID_PRODUCER_EPOCH)
  })
})

describe('the other protocols', () => {
  useCluster()

  const records = [
    kafkaRecord({ key: '', value: '', timestampMs: 0 }),
    kafkaRecord({
      headers: [
        ['b', null],
        ['1', ''],
        ['b', 'x'],
      ],
      timestampMs: 5,
    }),
  ]

  it('show timestamps and nulls in added fields, and take them back', async () => {
    for (const name of ['source', 'by-client', 'by-http']) await own.streams.create(name)
    await produce(client, 'source', batchOf(records))
    const read = []
    for await (const record of own.consume('source', { from: 'earliest', follow: false })) read.push(record)
    assert.deepEqual(
      read.map(({ key, value, isNull, nullHeaders, producerTimestampMs }) => [
        key,
        value,
        isNull,
        nullHeaders,
        producerTimestampMs,
      ]),
      [
        ['', '', false, undefined, 0],
        [null, '', true, [0], 5],
      ],
    )
    await own.atomic([
      { stream: 'by-client', records: [{ key: '', value: '', isNull: false, producerTimestampMs: 0 }] },
    ])
    await own.produce('by-client', '', { isNull: true, headers: records[1]!.headers, producerTimestampMs: 5 })
    assert.deepEqual(
      (await fetchFrom(client, 'by-client', 0)).records,
      (await fetchFrom(client, 'source', 0)).records,
    )

    const url = (name: string) => `http://${cluster.addresses[0]}/streams/${name}/records`
    const body = `${await (await fetch(`${url('source')}?from=earliest`)).text()}{"value": null}\n{"value": ""}`
    assert.ok(
      (
        await fetch(url('by-http'), {
          method: 'POST',
          body,
          headers: { 'content-type': 'application/x-ndjson' },
        })
      ).ok,
      body,
    )
    assert.deepEqual(await valuesOf('by-http'), ['', null, null, ''])
    const [, second] = (await fetchFrom(client, 'by-http', 0)).records
    assert.deepEqual(
      [second!.timestampMs, second!.headers],
      [
        5,
        [
          ['b', null],
          ['1', ''],
          ['b', 'x'],
        ],
      ],
    )
  })

  it("place keys by Kafka's partitioner in a new stream", async () => {
    const created = await fetch(`http://${cluster.addresses[0]}/streams/put?partitions=2`, { method: 'PUT' })
    assert.equal(((await created.json()) as { partitioner: string }).partitioner, 'murmur2')
    assert.equal((await own.streams.create('hashed', { partitions: 7 })).partitioner, 'murmur2')
    for (const key of ['a', 'b', 'user-17', 'ключ']) {
      const expected = (murmur2(Buffer.from(key)) & 0x7fff_ffff) % 7
      assert.equal((await own.produce('hashed', 'v', { key })).partition, expected)
      const response = await fetch(`http://${cluster.addresses[0]}/streams/hashed/records?key=${key}`, {
        method: 'POST',
        body: 'v',
      })
      assert.equal(
        ((await response.json()) as { partitions: { partition: number }[] }).partitions[0]!.partition,
        expected,
      )
    }
  })
})
