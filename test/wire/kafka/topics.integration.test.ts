/** Metadata and topic administration on three real nodes. */
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { Prng } from '../../../src/lib/prng.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { apis } from '../../../src/wire/kafka/apis.ts'
import { formatOf, type RequestOf } from '../../../src/wire/kafka/codec/message.ts'
import { errorCodes } from '../../../src/wire/kafka/errors.ts'
import { createTopicsSchema } from '../../../src/wire/kafka/topics/create-topics.ts'
import { deleteTopicsSchema } from '../../../src/wire/kafka/topics/delete-topics.ts'
import { describeConfigsSchema, resourceTypes } from '../../../src/wire/kafka/topics/describe-configs.ts'
import { metadataSchema } from '../../../src/wire/kafka/topics/metadata.ts'
import { until } from '../grpc/harness.ts'
import { randomMessage } from './random-messages.ts'
import { RawKafkaClient } from './raw-client.ts'

let cluster: Cluster
let clients: RawKafkaClient[]
let client: RawKafkaClient

before(async () => {
  cluster = await startCluster()
  clients = await Promise.all(cluster.addresses.map(address => RawKafkaClient.connect(address)))
  client = clients[0]!
})
after(() => cluster.stop())

type NewTopic = Partial<RequestOf<typeof createTopicsSchema>['topics'][number]>

const configured = (configs: Readonly<Record<string, string>>): NewTopic => ({
  configs: Object.entries(configs).map(([name, value]) => ({ name, value })),
})
const create = async (name: string, topic: NewTopic = {}, validateOnly = false) =>
  (await client.call(createTopicsSchema, { topics: [{ name, ...topic }], validateOnly })).topics[0]!
const find = async (name: string, allowAutoTopicCreation = false, through = client) =>
  (await through.call(metadataSchema, { topics: [{ name }], allowAutoTopicCreation })).topics[0]!
const http = async <Body>(path: string, init?: RequestInit) =>
  (await (await fetch(`http://${cluster.addresses[0]}${path}`, init)).json()) as Body

async function configsOf(resourceName: string, resourceType: number = resourceTypes.topic) {
  const { results } = await client.call(describeConfigsSchema, {
    resources: [{ resourceType, resourceName }],
  })
  return Object.fromEntries(results[0]!.configs.map(({ name, value }) => [name, value]))
}

describe('Kafka metadata', () => {
  it('names the same brokers on every node, in every version', async () => {
    const expected = cluster.addresses.map((address, i) => `${i + 1} ${address}`)
    for (let version = 0; version <= 9; version++) {
      const { brokers } = await clients[version % 3]!.call(metadataSchema, { topics: [] }, version)
      assert.deepEqual(
        brokers.map(({ nodeId, host, port }) => `${nodeId} ${host}:${port}`),
        expected,
      )
    }
  })

  it('names the real leader of each partition', async () => {
    await create('led', { numPartitions: 6 })
    await until('the leaders agree', async () => {
      const { parts } = await http<{ parts: { leader: string }[] }>('/streams/led')
      const named = (await find('led')).partitions.map(({ leaderId }) => `node${leaderId}`)
      return named.join() === parts.map(({ leader }) => leader).join()
    })
    assert.deepEqual([...(await find('led')).partitions[0]!.isrNodes].sort(), [1, 2, 3])
  })

  it('creates a missing topic with murmur2 if the client allows it and the name is valid', async () => {
    assert.equal((await find('auto')).errorCode, errorCodes.UNKNOWN_TOPIC_OR_PARTITION)
    for (const each of await Promise.all(clients.map(through => find('auto', true, through))))
      assert.equal(each.partitions.length, 1)
    assert.match(JSON.stringify(await http('/streams/auto')), /"partitioner":"murmur2"/)
    for (const name of ['', '..', 'a b', 'a\0', 'x'.repeat(250)])
      assert.equal((await find(name, true)).errorCode, errorCodes.INVALID_TOPIC_EXCEPTION)
  })

  it('shows a creation and a deletion on every node at once', async () => {
    const listedBy = (name: string) =>
      Promise.all(
        clients.map(async each =>
          (await each.call(metadataSchema, { topics: null })).topics.some(topic => topic.name === name),
        ),
      )
    const assertListed = async (expected: boolean) => {
      const startedMs = performance.now()
      const listed = await listedBy('brief')
      // A node that cannot catch up within 500 ms responds with what it has.
      if (performance.now() - startedMs < 500) assert.deepEqual(listed, [expected, expected, expected])
    }
    for (const through of clients) {
      await through.call(createTopicsSchema, { topics: [{ name: 'brief' }] })
      await assertListed(true)
      await through.call(deleteTopicsSchema, { topics: [{ name: 'brief' }] })
      await assertListed(false)
    }
  })

  it('is timed in the metrics', async () => {
    const text = await (await fetch(`http://${cluster.addresses[0]}/metrics`)).text()
    assert.match(text, /^roundhouse_kafka_request_duration_seconds_count\{api="Metadata"\} [1-9]/m)
  })
})

describe('Kafka topic administration', () => {
  it('maps configs to retention and compaction', async () => {
    const cases: readonly (readonly [Record<string, string>, string])[] = [
      [{ 'segment.bytes': '1000' }, 'delete -1 -1 60000'],
      [{ 'retention.ms': '60000', 'retention.bytes': '1' }, 'delete 60000 67108864 60000'],
      [{ 'retention.ms': '9223372036854775807' }, 'delete -1 -1 60000'],
      [
        { 'cleanup.policy': 'compact', 'retention.ms': '5000', 'min.compaction.lag.ms': '0' },
        'compact -1 -1 1000',
      ],
      [{ 'cleanup.policy': 'delete, compact', 'retention.ms': '5000' }, 'compact,delete 5000 -1 60000'],
    ]
    for (const [i, [configs, expected]] of cases.entries()) {
      assert.equal((await create(`configured${i}`, configured(configs))).replicationFactor, 3)
      const found = await configsOf(`configured${i}`)
      const names = ['cleanup.policy', 'retention.ms', 'retention.bytes', 'min.compaction.lag.ms']
      assert.equal(names.map(name => found[name]).join(' '), expected)
    }
    assert.equal((await configsOf('1', resourceTypes.broker))['num.partitions'], '1')
  })

  it('rejects what it cannot create, with or without validateOnly', async () => {
    await create('taken')
    const cases: readonly (readonly [string, NewTopic, keyof typeof errorCodes])[] = [
      ['taken', {}, 'TOPIC_ALREADY_EXISTS'],
      ['a/b', {}, 'INVALID_TOPIC_EXCEPTION'],
      ['bad', { numPartitions: 0 }, 'INVALID_PARTITIONS'],
      ['bad', { numPartitions: 1025 }, 'INVALID_PARTITIONS'],
      ['bad', { replicationFactor: 4 }, 'INVALID_REPLICATION_FACTOR'],
      ['bad', { assignments: [{ partitionIndex: 0, brokerIds: [1] }] }, 'INVALID_REPLICA_ASSIGNMENT'],
      ['bad', configured({ 'retention.msec': '1' }), 'INVALID_CONFIG'],
      ['bad', configured({ 'retention.ms': '7d' }), 'INVALID_CONFIG'],
      ['bad', configured({ 'cleanup.policy': 'never' }), 'INVALID_CONFIG'],
      ['bad', configured({ 'message.timestamp.type': 'LogAppendTime' }), 'INVALID_CONFIG'],
    ]
    for (const [name, topic, error] of cases)
      for (const validateOnly of [true, false])
        assert.equal((await create(name, topic, validateOnly)).errorCode, errorCodes[error], error)
    const twice = await client.call(createTopicsSchema, { topics: [{ name: 'bad' }, { name: 'bad' }] })
    assert.deepEqual(
      twice.topics.map(({ errorCode }) => errorCode),
      [errorCodes.INVALID_REQUEST],
    )
    assert.equal((await create('bad', {}, true)).errorCode, 0)
    assert.equal((await find('bad')).errorCode, errorCodes.UNKNOWN_TOPIC_OR_PARTITION)
  })

  it('does not take an empty name or an ID for another topic', async () => {
    await create('default')
    const { responses } = await client.call(deleteTopicsSchema, {
      topics: [{ name: '' }, { name: null }, { name: 'none' }],
    })
    const { UNKNOWN_TOPIC_OR_PARTITION: unknown, UNKNOWN_TOPIC_ID } = errorCodes
    assert.deepEqual(
      responses.map(({ errorCode }) => errorCode),
      [unknown, UNKNOWN_TOPIC_ID, unknown],
    )
    assert.equal((await find('default')).errorCode, 0)
  })
})

describe('random Kafka requests', () => {
  it('get a response without an internal error, in every version of every API', async () => {
    const random = new Prng(48)
    await create('a', { numPartitions: 2 })
    for (const { schema } of apis.values())
      for (let i = 0; i < 24; i++) {
        const [min, max] = schema.versions
        const version = min + (i % (max - min + 1))
        const request = randomMessage(schema.request, formatOf(schema, version), random) as { acks?: number }
        if (request.acks === 0) request.acks = 1
        const own = await RawKafkaClient.connect(cluster.addresses[i % 3]!)
        const called = own.call(schema, request, version)
        // This ends the wait of a request with a long timeout.
        own.socket.end()
        const description = `${schema.name} ${version} ${show(request)}`
        assert.doesNotMatch(
          show(await called.catch(() => assert.fail(description))),
          /"errorCode":-1/,
          description,
        )
      }
  })
})

const show = (message: unknown) =>
  JSON.stringify(message, (_, value) => (typeof value === 'bigint' ? `${value}` : value))
