/** Metadata and topic administration on three real nodes. */
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { promisify } from 'node:util'
import { gzipSync } from 'node:zlib'
import { credentials, status } from '@grpc/grpc-js'
import {
  ChangeStreamRequest,
  CreateStreamRequest,
  StreamsClient,
} from '../../../src/base/gen/roundhouse/v1/streams.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { apis } from '../../../src/wire/kafka/apis.ts'
import { describeClusterSchema } from '../../../src/wire/kafka/cluster/describe-cluster.ts'
import { describeLogDirsSchema } from '../../../src/wire/kafka/cluster/describe-log-dirs.ts'
import { formatOf, type RequestOf } from '../../../src/wire/kafka/codec/message.ts'
import { errorCodes } from '../../../src/wire/kafka/errors.ts'
import { deleteRecordsSchema } from '../../../src/wire/kafka/records/delete-records.ts'
import { specialTimes } from '../../../src/wire/kafka/records/list-offsets.ts'
import {
  alterConfigsSchema,
  configOperations,
  incrementalAlterConfigsSchema,
} from '../../../src/wire/kafka/topics/alter-configs.ts'
import { createPartitionsSchema } from '../../../src/wire/kafka/topics/create-partitions.ts'
import { createTopicsSchema } from '../../../src/wire/kafka/topics/create-topics.ts'
import { deleteTopicsSchema } from '../../../src/wire/kafka/topics/delete-topics.ts'
import { describeConfigsSchema, resourceTypes } from '../../../src/wire/kafka/topics/describe-configs.ts'
import { metadataSchema } from '../../../src/wire/kafka/topics/metadata.ts'
import { type SharedCluster, sharedCluster } from '../../support/shared-cluster.ts'
import { until } from '../grpc/harness.ts'
import { randomMessage } from './random-messages.ts'
import { RawKafkaClient } from './raw-client.ts'
import { batchOf } from './records/batches.ts'
import { fetchFrom, offsetAt, produce } from './records/calls.ts'

const replicas = process.env.TEST_REMOTE_SHARDS === '1' ? 1 : 3
let cluster: SharedCluster
let clients: RawKafkaClient[]
let client: RawKafkaClient

function useCluster(): void {
  before(async () => {
    cluster = await sharedCluster({ nodes: 3 })
    clients = await Promise.all(cluster.addresses.map(address => RawKafkaClient.connect(address)))
    client = clients[0]!
  })
  after(() => {
    for (const each of clients) each.close()
  })
}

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

/** Uses version 0, which has its own way to mark a default. */
async function setConfigsOf(resourceName: string) {
  const request = { resources: [{ resourceType: resourceTypes.topic, resourceName }] }
  const { configs } = (await clients[1]!.call(describeConfigsSchema, request, 0)).results[0]!
  return Object.fromEntries(configs.filter(each => !each.isDefault).map(({ name, value }) => [name, value]))
}

async function edit(resourceName: string, edits: readonly string[], through = client, validateOnly = false) {
  const configs = edits.map(text => {
    const [operation, name = '', value = null] = text.split(' ')
    return { name, value, operation: configOperations[operation as keyof typeof configOperations] }
  })
  const resources = [{ resourceType: resourceTypes.topic, resourceName, configs }]
  return (await through.call(incrementalAlterConfigsSchema, { resources, validateOnly })).responses[0]!
    .errorCode
}

describe('Kafka metadata', () => {
  useCluster()

  it('names the same brokers on every node, in every version', async () => {
    const expected = cluster.addresses.map((address, i) => `${i + 1} ${address}`)
    for (let version = 0; version <= 13; version++) {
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
    const { isrNodes, leaderId } = (await find('led')).partitions[0]!
    assert.deepEqual([...isrNodes].sort(), replicas === 1 ? [leaderId] : [1, 2, 3])
  })

  it('creates a missing topic with murmur2 if the client allows it and the name is valid', async () => {
    assert.equal((await find('auto')).errorCode, errorCodes.UNKNOWN_TOPIC_OR_PARTITION)
    for (const each of await Promise.all(clients.map(through => find('auto', true, through))))
      assert.equal(each.partitions.length, 1)
    assert.match(JSON.stringify(await http('/streams/auto')), /"partitioner":"murmur2"/)
    for (const name of ['', '..', 'a b', 'a\0', 'x'.repeat(250)])
      assert.equal((await find(name, true)).errorCode, errorCodes.INVALID_TOPIC_EXCEPTION)
  })

  it('never creates an internal topic of Kafka automatically', async () => {
    for (const name of [
      '__consumer_offsets',
      '__transaction_state',
      '__share_group_state',
      '__cluster_metadata',
    ])
      assert.equal((await find(name, true)).errorCode, errorCodes.UNKNOWN_TOPIC_OR_PARTITION, name)
    assert.equal((await find('__debezium-heartbeat.shop', true)).errorCode, 0)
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
  useCluster()

  it('maps configs to retention and compaction, and returns them as they were set', async () => {
    const cases: readonly (readonly [Record<string, string>, string])[] = [
      [{ 'segment.bytes': '1000', 'local.retention.ms': '-2' }, 'null null null'],
      [{ 'retention.ms': '60000', 'retention.bytes': '1' }, '60000 67108864 null'],
      [{ 'retention.ms': '9223372036854775807' }, 'null null null'],
      [
        { 'cleanup.policy': 'compact', 'retention.ms': '5000', 'min.compaction.lag.ms': '0' },
        'null null 1000',
      ],
      [{ 'cleanup.policy': 'delete, compact', 'retention.ms': '5000' }, '5000 null 60000'],
    ]
    for (const [i, [configs, expected]] of cases.entries()) {
      assert.equal((await create(`configured${i}`, configured(configs))).replicationFactor, replicas)
      assert.deepEqual(await setConfigsOf(`configured${i}`), configs)
      const stream = await http<Record<string, unknown>>(`/streams/configured${i}`)
      assert.equal(`${stream.retention_ms} ${stream.retention_bytes} ${stream.compact_after_ms}`, expected)
    }
    assert.equal((await configsOf('1', resourceTypes.broker))['num.partitions'], '1')
  })

  it('describes where the value of a config comes from, and what it accepts', async () => {
    const described = async (resourceType: number, resourceName: string, key: string, isFull = true) => {
      const resources = [{ resourceType, resourceName, configurationKeys: [key] }]
      const request = { resources, includeSynonyms: isFull, includeDocumentation: isFull }
      return (await client.call(describeConfigsSchema, request)).results[0]!.configs[0]!
    }
    const fallback = { name: 'log.segment.bytes', value: String(2 ** 30), source: 5 }
    const set = await described(resourceTypes.topic, 'configured0', 'segment.bytes')
    assert.deepEqual(set.synonyms, [{ name: 'segment.bytes', value: '1000', source: 1 }, fallback])
    assert.match(set.documentation!, /an integer from 14.*no effect/)
    const unset = await described(resourceTypes.topic, 'configured1', 'segment.bytes')
    const broker = await described(resourceTypes.broker, '1', 'log.segment.bytes')
    assert.deepEqual([unset.synonyms, broker.synonyms, broker.configType], [[fallback], [fallback], 3])
    const short = await described(resourceTypes.topic, 'configured0', 'segment.bytes', false)
    assert.deepEqual([short.synonyms, short.documentation], [[], null])
  })

  it('accepts every config at the value that it reports', async () => {
    const defaults = (await configsOf('configured0')) as Record<string, string>
    assert.equal((await create('explicit', configured(defaults))).errorCode, 0)
    assert.deepEqual(await setConfigsOf('explicit'), defaults)
  })

  it('rejects a min.insync.replicas above the majority, through Kafka and gRPC, but restores one', async () => {
    const key = 'min.insync.replicas'
    const provided = String(Math.floor(replicas / 2) + 1)
    const tooMany = { [key]: String(Number(provided) + 1) }
    assert.equal((await create('insync', configured({ [key]: provided }))).errorCode, 0)
    const resources = [
      { resourceType: resourceTypes.topic, resourceName: 'insync', configs: configured(tooMany).configs! },
    ]
    for (const validateOnly of [true, false])
      for (const { errorCode, errorMessage } of [
        await create('insync-more', configured(tooMany), validateOnly),
        (await client.call(alterConfigsSchema, { resources, validateOnly })).responses[0]!,
        (
          await client.call(incrementalAlterConfigsSchema, {
            resources: resources.map(each => ({
              ...each,
              configs: each.configs.map(config => ({ ...config, operation: 0 })),
            })),
            validateOnly,
          })
        ).responses[0]!,
      ]) {
        assert.equal(errorCode, errorCodes.INVALID_CONFIG)
        assert.match(errorMessage!, new RegExp(`${key} .* at most ${provided}`))
      }

    const grpc = new StreamsClient(cluster.addresses[0]!, credentials.createInsecure())
    const createWith = (fields: Partial<CreateStreamRequest>) =>
      promisify<CreateStreamRequest, unknown>(grpc.create).call(
        grpc,
        CreateStreamRequest.fromPartial({ name: 'insync-more', kafkaConfigs: tooMany, ...fields }),
      )
    const change = ChangeStreamRequest.fromPartial({ name: 'insync', kafkaConfigs: { configs: tooMany } })
    try {
      await assert.rejects(createWith({}), { code: status.INVALID_ARGUMENT })
      await assert.rejects(promisify<ChangeStreamRequest, unknown>(grpc.change).call(grpc, change), {
        code: status.INVALID_ARGUMENT,
      })
      await createWith({ leastId: 1n })
    } finally {
      grpc.close()
    }
    await edit('insync-more', ['set retention.ms 5000'])
    assert.deepEqual(await setConfigsOf('insync-more'), { 'retention.ms': '5000' })
    assert.equal((await configsOf('insync-more'))[key], provided)
  })

  it('accepts the extreme values that Kafka accepts, and serves such a topic', async () => {
    const amounts = ['retention.ms', 'retention.bytes', 'delete.retention.ms', 'min.compaction.lag.ms']
    const cases: readonly Record<string, string>[] = [
      ...['0', '9007199254740991', '9223372036854775807', `+${'0'.repeat(20)}1`].map(value => ({
        'cleanup.policy': 'compact, delete',
        ...Object.fromEntries(amounts.map(name => [name, value])),
      })),
      { 'max.message.bytes': '2147483647', 'retention.bytes': '-2', 'remote.storage.enable': 'true' },
      { 'flush.messages': '0', 'segment.index.bytes': '0', 'min.cleanable.dirty.ratio': '+1.0E-2d' },
      { 'cleanup.policy': '', 'leader.replication.throttled.replicas': '0:1,,1:2' },
    ]
    for (const [i, configs] of cases.entries()) {
      assert.equal((await create(`extreme${i}`, configured(configs))).errorMessage, null)
      assert.deepEqual(await setConfigsOf(`extreme${i}`), configs)
      assert.equal((await produce(client, `extreme${i}`, batchOf([{ key: 'k' }]))).errorCode, 0)
    }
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
      ['bad', configured({ 'message.timestamp.type': 'Now' }), 'INVALID_CONFIG'],
      ['bad', configured({ 'max.message.bytes': '2147483648' }), 'INVALID_CONFIG'],
      ['bad', configured({ 'min.cleanable.dirty.ratio': '-0.5' }), 'INVALID_CONFIG'],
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

  it('deletes nothing for an empty, missing or repeated name', async () => {
    await create('default')
    const { responses } = await client.call(deleteTopicsSchema, {
      topics: [{ name: '' }, { name: null }, { name: 'none' }, { name: 'default' }, { name: 'default' }],
    })
    const { UNKNOWN_TOPIC_OR_PARTITION: unknown, INVALID_REQUEST } = errorCodes
    assert.deepEqual(
      responses.map(({ errorCode }) => errorCode),
      [unknown, INVALID_REQUEST, unknown, INVALID_REQUEST],
    )
    assert.equal((await find('default')).errorCode, 0)
  })
})

describe('topic IDs', () => {
  useCluster()

  it('name one topic on every node, and never its successor', async () => {
    const { topicId } = await create('identified')
    const findById = async (through: RawKafkaClient) =>
      (await through.call(metadataSchema, { topics: [{ name: null, topicId }] })).topics[0]!
    const remove = async (name: string | null) =>
      (await clients[2]!.call(deleteTopicsSchema, { topics: [{ name, topicId }] })).responses[0]!.errorCode
    await until('the ID is known', async () => (await findById(clients[1]!)).name === 'identified')
    assert.equal(await remove('identified'), errorCodes.INVALID_REQUEST)
    await until('the topic is deleted', async () => (await remove(null)) === 0)
    const next = await create('identified')
    assert.notDeepEqual(next.topicId, topicId)
    assert.deepEqual((await find('identified')).topicId, next.topicId)
    assert.equal((await findById(client)).errorCode, errorCodes.UNKNOWN_TOPIC_ID)
    assert.equal(await remove(null), errorCodes.UNKNOWN_TOPIC_ID)
  })
})

describe('altering a topic', () => {
  useCluster()

  it('replaces all configs with AlterConfigs', async () => {
    await create('replaced', configured({ 'cleanup.policy': 'compact', 'segment.ms': '100' }))
    const configs = [{ name: 'retention.ms', value: '5000' }]
    await client.call(alterConfigsSchema, {
      resources: [{ resourceType: resourceTypes.topic, resourceName: 'replaced', configs }],
    })
    assert.deepEqual(await setConfigsOf('replaced'), { 'retention.ms': '5000' })
    const stream = await http<Record<string, unknown>>('/streams/replaced')
    assert.deepEqual([stream.retention_ms, stream.compact_after_ms], [5_000, null])
  })

  it('keeps the settings of other protocols, and the concurrent edits of other clients', async () => {
    await http('/streams/edited?retention=1h', { method: 'PUT' })
    const edits = ['append cleanup.policy compact', 'set segment.ms 100', 'set flush.ms 5']
    assert.deepEqual(await Promise.all(edits.map((each, i) => edit('edited', [each], clients[i]))), [0, 0, 0])
    const expected = { 'retention.ms': '3600000', 'cleanup.policy': 'delete,compact', 'segment.ms': '100' }
    assert.deepEqual(await setConfigsOf('edited'), { ...expected, 'flush.ms': '5' })
    assert.equal(await edit('edited', ['subtract cleanup.policy delete', 'delete flush.ms']), 0)
    assert.deepEqual(await setConfigsOf('edited'), { ...expected, 'cleanup.policy': 'compact' })
    assert.equal((await http<Record<string, unknown>>('/streams/edited')).retention_ms, null)
  })

  it('changes nothing if an edit is invalid or only validated', async () => {
    await create('unedited')
    const cases: readonly (readonly [string, keyof typeof errorCodes])[] = [
      ['set retention.ms soon', 'INVALID_CONFIG'],
      ['append retention.ms 1', 'INVALID_CONFIG'],
      ['delete no.such.config', 'INVALID_CONFIG'],
      ['set retention.ms', 'INVALID_REQUEST'],
      ['delete segment.ms', 'INVALID_REQUEST'],
    ]
    for (const [text, error] of cases)
      assert.equal(await edit('unedited', ['set segment.ms 1', text]), errorCodes[error], text)
    assert.equal(await edit('unedited', ['set segment.ms 1'], client, true), 0)
    assert.deepEqual(await setConfigsOf('unedited'), {})
    assert.equal(await edit('none', []), errorCodes.UNKNOWN_TOPIC_OR_PARTITION)
  })

  it('adds partitions that every node serves at once, and never removes any', async () => {
    await create('grown', { numPartitions: 2 })
    const grow = async (count: number, validateOnly = false) =>
      (await client.call(createPartitionsSchema, { topics: [{ name: 'grown', count }], validateOnly }))
        .results[0]!.errorCode
    await produce(client, 'grown', batchOf(['old']), 1)
    for (const count of [1, 2, 1025]) assert.equal(await grow(count), errorCodes.INVALID_PARTITIONS)
    assert.equal(await grow(9, true), 0)
    for (const [i, through] of clients.entries()) {
      assert.equal(await grow(3 + i), 0)
      assert.equal((await produce(through, 'grown', batchOf(['new']), 2 + i)).baseOffset, 0)
    }
    assert.equal((await find('grown')).partitions.length, 5)
    assert.equal((await fetchFrom(client, 'grown', 0, { partition: 1 })).records[0]?.value, 'old')
  })
})

describe('the configs of a topic', () => {
  useCluster()

  it('accept a large compressed record by default', async () => {
    await create('reports')
    const batch = batchOf(['x'.repeat(5_000_000)], { attributes: 1, compress: gzipSync })
    for (const through of clients) assert.equal((await produce(through, 'reports', batch)).errorCode, 0)
    assert.equal((await fetchFrom(clients[1]!, 'reports', 0)).records[0]?.value?.length, 5_000_000)
  })

  it('limit a batch to max.message.bytes, below and above 1 MiB', async () => {
    await create('sized', configured({ 'max.message.bytes': '1000' }))
    const send = async (bytes: number) =>
      (await produce(client, 'sized', batchOf(['x'.repeat(bytes)]))).errorCode
    assert.deepEqual([await send(900), await send(1_000)], [0, errorCodes.MESSAGE_TOO_LARGE])
    await edit('sized', ['set max.message.bytes 2100000'])
    assert.deepEqual([await send(2_000_000), await send(2_100_000)], [0, errorCodes.MESSAGE_TOO_LARGE])
    assert.equal((await fetchFrom(clients[1]!, 'sized', 1)).records[0]?.value?.length, 2_000_000)
    assert.equal(await edit('sized', ['set max.message.bytes 10485760']), 0)
    assert.deepEqual([await send(9_000_000), await send(2_100_000)], [errorCodes.MESSAGE_TOO_LARGE, 0])
  })

  it('replace the timestamps of later records with LogAppendTime', async () => {
    await create('stamped')
    await produce(client, 'stamped', batchOf([{ timestampMs: 7 }]))
    await edit('stamped', ['set message.timestamp.type LogAppendTime'])
    const send = async () =>
      (await produce(client, 'stamped', batchOf([{ timestampMs: 8 }, { timestampMs: 9 }]))).logAppendTimeMs
    const first = await send()
    await until('time passes', () => Date.now() > first + 20)
    const second = await send()
    assert.ok(Math.abs(first - Date.now()) < 60_000 && second >= first)
    const { records } = await fetchFrom(client, 'stamped', 0)
    assert.deepEqual(
      records.map(({ timestampMs }) => timestampMs),
      [7, first, first, second, second],
    )
    assert.equal((await offsetAt(client, 'stamped', 8)).offset, 1)
  })

  it('name every record that lacks a key or is too old or too new, with the start of the partition', async () => {
    await create(
      'checked',
      configured({
        'cleanup.policy': 'compact,delete',
        'message.timestamp.difference.max.ms': '3600000',
        'message.timestamp.after.max.ms': '600000',
      }),
    )
    const at = (minutes: number, key: string | null = 'k') => ({
      key,
      timestampMs: Date.now() + minutes * 60_000,
    })
    const send = async (records: Parameters<typeof batchOf>[0], options = {}) => {
      const found = await produce(client, 'checked', batchOf(records, options))
      return [found.errorCode, found.logStartOffset, found.recordErrors.map(({ batchIndex }) => batchIndex)]
    }
    assert.deepEqual(await send([at(-50), at(5)]), [0, 0, []])
    await client.call(deleteRecordsSchema, {
      topics: [{ name: 'checked', partitions: [{ partition: 0, offset: 1 }] }],
    })
    for (const options of [{}, { attributes: 1, compress: gzipSync }])
      assert.deepEqual(await send([at(0), at(0, null), at(0), at(0, null)], options), [
        errorCodes.INVALID_RECORD,
        1,
        [1, 3],
      ])
    assert.deepEqual(await send([at(0, null), at(-70), at(0), at(20)]), [
      errorCodes.INVALID_TIMESTAMP,
      1,
      [0, 1, 3],
    ])
    assert.equal((await produce(client, 'absent', batchOf(['a']))).logStartOffset, -1)
  })

  it('protect the records of a topic that is only compacted', async () => {
    await create('table', configured({ 'cleanup.policy': 'compact' }))
    await produce(client, 'table', batchOf([{ key: 'k', value: 'v' }]))
    const topics = [{ name: 'table', partitions: [{ partition: 0, offset: -1 }] }]
    const empty = async () =>
      (await clients[1]!.call(deleteRecordsSchema, { topics })).topics[0]!.partitions[0]!
    assert.equal((await empty()).errorCode, errorCodes.POLICY_VIOLATION)
    await edit('table', ['append cleanup.policy delete'])
    assert.equal((await empty()).lowWatermark, 1)
  })
})

describe('the cluster', () => {
  useCluster()

  it('is described with its brokers and the sizes of their partitions', async () => {
    const { clusterId, brokers } = await client.call(describeClusterSchema, {})
    assert.equal(clusterId, (await client.call(metadataSchema, { topics: [] })).clusterId)
    assert.deepEqual(
      brokers.map(({ nodeId }) => nodeId),
      [1, 2, 3],
    )
    await create('measured', { numPartitions: 2 })
    await produce(client, 'measured', batchOf(['x'.repeat(5_000)]), 1)
    const topics = [{ name: 'measured', partitions: [0, 1] }]
    const responses = await Promise.all(clients.map(each => each.call(describeLogDirsSchema, { topics })))
    const results = responses.flatMap(each => each.results)
    const stored = results.flatMap(each => each.topics).flatMap(each => each.partitions)
    assert.deepEqual(
      stored.map(({ partition, bytes }) => `${partition} ${bytes >= 5_000}`).sort(),
      ['0 false', '1 true'].flatMap(each => Array(replicas).fill(each)),
    )
    assert.ok(results[0]!.usableBytes > 0 && results[0]!.usableBytes <= results[0]!.totalBytes)
  })
})

describe('ListOffsets', () => {
  useCluster()

  it('finds the highest timestamp, and has no tiered storage', async () => {
    await create('timed')
    assert.equal((await offsetAt(client, 'timed', specialTimes.maxTimestamp)).offset, -1)
    await produce(
      client,
      'timed',
      batchOf([5, 2 ** 41 + 1, 2 ** 41 + 2, 2 ** 41 + 2, 9].map(timestampMs => ({ timestampMs }))),
    )
    const found = await Promise.all(Object.values(specialTimes).map(time => offsetAt(client, 'timed', time)))
    assert.deepEqual(
      found.map(({ offset }) => offset),
      [5, 0, 2, 0, -1, -1],
    )
    assert.equal(
      (await offsetAt(client, 'timed', specialTimes.maxTimestamp, 6)).errorCode,
      errorCodes.UNSUPPORTED_VERSION,
    )
    assert.deepEqual((await offsetAt(client, 'timed', specialTimes.latest, 0)).oldStyleOffsets, [5])
  })
})

describe('random Kafka requests', () => {
  useCluster()

  it('get a response without an internal error, in every version of every API', async () => {
    const random = new Prng(48)
    await create('a', { numPartitions: 2 })
    for (const { schema } of apis.values())
      for (let [min, max] = schema.versions, i = 0; i < 3 * (max - min + 1); i++) {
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
