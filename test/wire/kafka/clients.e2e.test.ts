/** Real Kafka clients with their default options, on one cluster. They mostly wait, so they run concurrently. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { Admin, Consumer, Producer, stringDeserializers, stringSerializers } from '@platformatic/kafka'
import kafkajs from 'kafkajs'
import { connect } from '../../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { compiledMain, programArguments } from '../../support/program.ts'
import { until } from '../grpc/harness.ts'
import { debianPython, missing, run } from './programs.ts'

const root = resolve(import.meta.dirname, '../../..')
const mainArguments = compiledMain === null ? programArguments(join(root, 'src/main.ts')) : [compiledMain]
const read = (page: string) => readFileSync(join(root, page), 'utf8')
const waitMs = 90_000
const numbers = (count: number) => Array.from({ length: count }, (_, i) => String(i))

const pythonClients = [
  ['Debian’s confluent-kafka', debianPython, 'confluent_kafka', 'with_confluent.py'],
  ['the current confluent-kafka', 'python-kafka', 'confluent_kafka', 'with_confluent.py'],
  ['Debian’s kafka-python', debianPython, 'kafka, lz4, snappy, zstandard', 'with_kafka_python.py'],
  ['the current kafka-python', 'python-kafka', 'kafka', 'with_kafka_python.py'],
  ['aiokafka', 'python-aiokafka', 'aiokafka', 'with_aiokafka.py'],
] as const

const saramaSource = '/usr/share/gocode/src/github.com/Shopify/sarama'

const [noKcat, noSarama, ...noPython] = await Promise.all([
  missing('kcat', '-V'),
  missing('ls', '/usr/bin/go', saramaSource),
  ...pythonClients.map(([, python, modules]) => missing(python, '-c', `import ${modules}`)),
])

describe('Kafka clients', { concurrency: 4 }, () => {
  let cluster: Cluster
  let address: string
  before(async () => {
    // Members of the consumer protocol then send a heartbeat every two seconds.
    cluster = await startCluster({ settings: { kafka_session_timeout: '18s' } })
    address = cluster.addresses[0]!
  })
  after(() => cluster.stop())

  const kcat = (args: string, input?: string) => run('kcat', ['-b', address, ...args.split(' ')], input)
  const openKafkajs = () => new kafkajs.Kafka({ brokers: [address], logLevel: kafkajs.logLevel.NOTHING })

  it('Debian’s sarama produces, commits in a group and administers', { skip: noSarama }, async () => {
    const go = 'GO111MODULE=off GOPATH=/usr/share/gocode GOFLAGS= /usr/bin/go run'.split(' ')
    const output = await run('env', [...go, join(import.meta.dirname, 'go/main.go'), address, 'sarama'])
    const records = ['gzip', 'snappy', 'lz4', 'none'].map(codec => `record ${codec}`)
    assert.deepEqual(output.trim().split('\n'), ['topic 2 1 86400000', ...records, 'offset 4'])
  })

  for (const [i, [name, python, , script]] of pythonClients.entries())
    it(`${name} produces, consumes in a group and administers`, { skip: noPython[i] }, async () => {
      const path = join(import.meta.dirname, 'python', script)
      assert.equal(await run(python, ['-B', path, address, `python${i}`]), 'done\n')
    })

  it('the current confluent-kafka shares partitions in the consumer protocol', {
    skip: noPython[1],
  }, async () => {
    const path = join(import.meta.dirname, 'python/with_consumer_protocol.py')
    assert.equal(await run('python-kafka', ['-B', path, address, 'modern']), 'done\n')
  })

  it('@platformatic/kafka shares partitions in the consumer protocol', async t => {
    const topic = 'platformatic-modern'
    const options = { clientId: topic, bootstrapBrokers: [address] }
    const [admin, producer] = [
      new Admin(options),
      new Producer({ ...options, serializers: stringSerializers }),
    ]
    const members = [0, 1].map(
      () =>
        new Consumer({
          ...options,
          groupId: topic,
          groupProtocol: 'consumer',
          deserializers: stringDeserializers,
        }),
    )
    t.after(() => Promise.all([admin.close(), producer.close(), ...members.map(each => each.close(true))]))
    await admin.createTopics({ topics: [topic], partitions: 4, replicas: 3 })
    const found = new Set<string>()
    const shares = () => members.map(each => each.assignments?.[0]?.partitions.length ?? 0).join()
    for (const [i, expected] of ['4,0', '2,2'].entries()) {
      const stream = await members[i]!.consume({
        topics: [topic],
        mode: 'committed',
        fallbackMode: 'earliest',
        maxWaitTime: 200,
      })
      // Closing the client fails the fetch that is in flight.
      stream.on('data', ({ value }) => found.add(value)).on('error', () => {})
      await until(`shares of ${expected}`, () => shares() === expected, waitMs)
    }
    await producer.send({ messages: numbers(4).map(value => ({ topic, value, partition: Number(value) })) })
    await until('all records arrive', () => found.size === 4, waitMs)
    await members[0]!.close(true)
    await until('the other member has all partitions', () => shares().endsWith(',4'), waitMs)
  })

  it('kafkajs commits and aborts overlapping transactions, with offsets of an active group', async t => {
    const kafka = openKafkajs()
    const topic = 'kafkajs-transactions'
    const [admin, consumer] = [kafka.admin(), kafka.consumer({ groupId: topic, maxWaitTimeInMs: 200 })]
    const producers = ['committing', 'aborting'].map(transactionalId =>
      kafka.producer({ transactionalId, idempotent: true }),
    )
    const all = [admin, consumer, ...producers]
    t.after(() => Promise.all(all.map(each => each.disconnect())))
    await Promise.all(all.map(each => each.connect()))
    await admin.createTopics({ topics: [{ topic }] })
    const found: string[] = []
    await consumer.subscribe({ topics: [topic], fromBeginning: true })
    await consumer.run({
      autoCommit: false,
      eachMessage: async ({ message }) => void found.push(`${message.value}`),
    })
    for (const value of numbers(5)) {
      const [committing, aborting] = [await producers[0]!.transaction(), await producers[1]!.transaction()]
      for (const [transaction, offset] of [
        [aborting, '98'],
        [committing, value],
        [aborting, '99'],
      ] as const) {
        await transaction.send({ topic, messages: [{ value: offset }] })
        await transaction.sendOffsets({
          consumerGroupId: topic,
          topics: [{ topic, partitions: [{ partition: 0, offset }] }],
        })
      }
      await Promise.all([committing.commit(), aborting.abort()])
    }
    await until('the last record arrives', () => found.includes('4'), waitMs)
    assert.deepEqual(found, numbers(5))
    const [offsets] = await admin.fetchOffsets({ groupId: topic, topics: [topic] })
    assert.equal(offsets!.partitions[0]!.offset, '4')
  })

  it('kafkajs produces, rebalances, seeks and administers', async t => {
    const kafka = openKafkajs()
    const topic = 'kafkajs'
    const [admin, producer] = [kafka.admin(), kafka.producer()]
    const members = [kafka.consumer({ groupId: topic }), kafka.consumer({ groupId: topic })]
    t.after(() => Promise.all([admin, producer, ...members].map(each => each.disconnect())))
    await Promise.all([admin.connect(), producer.connect()])
    const topics = [{ topic, numPartitions: 4 }]
    assert.deepEqual(
      [await admin.createTopics({ topics }), await admin.createTopics({ topics })],
      [true, false],
    )

    const found: string[] = []
    const shares = [0, 0]
    const join = async (i: number) => {
      const member = members[i]!
      member.on(member.events.GROUP_JOIN, ({ payload }) => {
        shares[i] = payload.memberAssignment[topic]?.length ?? 0
      })
      await member.subscribe({ topics: [topic], fromBeginning: true })
      await member.run({ eachMessage: async ({ message }) => void found.push(`${message.value}`) })
    }
    const messages = numbers(100).map(value => ({ key: value, value }))
    await producer.send({ topic, messages: messages.slice(0, 50) })
    await join(0)
    await join(1)
    await until('both members have partitions', () => shares.join() === '2,2', waitMs)
    await producer.send({ topic, messages: messages.slice(50), compression: kafkajs.CompressionTypes.GZIP })
    await until('all records arrive', () => new Set(found).size === 100, waitMs)
    const [group] = (await admin.describeGroups([topic])).groups
    assert.deepEqual([group!.state, group!.members.length], ['Stable', 2])
    await Promise.all(members.map(each => each.disconnect()))

    const committed = async () =>
      (await admin.fetchOffsets({ groupId: topic, topics: [topic] }))[0]!.partitions.reduce(
        (sum, { offset }) => sum + Number(offset),
        0,
      )
    assert.equal(await committed(), 100)
    await admin.setOffsets({
      groupId: topic,
      topic,
      partitions: [0, 1, 2, 3].map(partition => ({ partition, offset: '1' })),
    })
    assert.equal(await committed(), 4)
    await admin.deleteTopicRecords({ topic, partitions: [{ partition: 0, offset: '3' }] })
    assert.equal((await admin.fetchTopicOffsets(topic)).find(({ partition }) => partition === 0)!.low, '3')
    await admin.createPartitions({ topicPartitions: [{ topic, count: 8 }] })
    assert.equal((await admin.fetchTopicOffsets(topic)).length, 8)
    await admin.deleteGroups([topic])
    await admin.deleteTopics({ topics: [topic] })
    assert.ok(!(await admin.listTopics()).includes(topic))
  })

  it('@platformatic/kafka produces with every codec, consumes in a group and administers', async t => {
    const topic = 'platformatic'
    const options = { clientId: topic, bootstrapBrokers: [address] }
    const admin = new Admin(options)
    const producer = new Producer({ ...options, serializers: stringSerializers })
    const idempotent = new Producer({ ...options, serializers: stringSerializers, idempotent: true })
    t.after(() => Promise.all([admin.close(), producer.close(), idempotent.close()]))
    const consume = async (count: number) => {
      const consumer = new Consumer({ ...options, groupId: topic, deserializers: stringDeserializers })
      const found: string[] = []
      try {
        for await (const message of await consumer.consume({
          topics: [topic],
          mode: 'committed',
          fallbackMode: 'earliest',
        })) {
          await message.commit()
          if (found.push(message.value) === count) break
        }
      } finally {
        await consumer.close(true)
      }
      return found.sort()
    }
    await admin.createTopics({ topics: [topic], partitions: 3, replicas: 3 })
    const codecs = ['gzip', 'lz4', 'none', 'snappy'] as const
    for (const compression of codecs)
      await producer.send({ messages: [{ topic, key: compression, value: compression }], compression })
    assert.deepEqual(await consume(codecs.length), codecs)
    await idempotent.send({ messages: [{ topic, key: 'later', value: 'later' }] })
    assert.deepEqual(await consume(1), ['later'])
    assert.ok((await admin.listGroups()).has(topic))
    await admin.deleteGroups({ groups: [topic] })
    await admin.deleteTopics({ topics: [topic] })
  })

  it('kcat lists the brokers, creates a topic by producing, and consumes', { skip: noKcat }, async () => {
    assert.match(await kcat('-L'), new RegExp(`3 brokers:[\\s\\S]*broker 3 at ${cluster.addresses[2]}`))
    const codecs = ['none', 'gzip', 'snappy', 'lz4', 'zstd']
    const lines = codecs.map(codec => `${codec.repeat(100)}\n`)
    for (const [i, codec] of codecs.entries()) await kcat(`-P -t kcat -z ${codec}`, lines[i])
    assert.equal(await kcat('-C -t kcat -e'), lines.join(''))
    assert.equal(await kcat('-C -t kcat -e -o -1'), lines.at(-1))
    assert.equal(await kcat('-G kcat -X auto.offset.reset=earliest -e kcat'), lines.join(''))
    assert.equal(await kcat('-G kcat -X auto.offset.reset=earliest -e kcat'), '')
  })

  it('our client and kafkajs send a key to the same partition', async t => {
    const kafka = openKafkajs()
    const [admin, producer, client] = [kafka.admin(), kafka.producer(), await connect(address)]
    t.after(() => Promise.all([admin.disconnect(), producer.disconnect(), client.close()]))
    await Promise.all([admin.connect(), producer.connect()])
    await admin.createTopics({ topics: [{ topic: 'mixed', numPartitions: 7 }] })
    for (const key of ['a', 'user:42', 'é€', 'a longer key']) {
      const [theirs] = await producer.send({ topic: 'mixed', messages: [{ key, value: 'theirs' }] })
      const ours = await client.produce('mixed', 'ours', { key })
      assert.deepEqual([ours.partition, ours.offset], [theirs!.partition, Number(theirs!.baseOffset) + 1])
    }
  })

  /** The first code block after a heading, with this cluster's address. */
  const example = (page: string, heading: string) => {
    const text = read(page)
    return /^```\w+\n([\s\S]*?)^```$/m
      .exec(text.slice(text.indexOf(`\n${heading}\n`)))![1]!
      .replaceAll('127.0.0.1:8081', address)
  }

  const shell = (script: string) => {
    const cli = `${[process.execPath, ...mainArguments].join(' ')} `
    return run('sh', [
      '-ec',
      `export ROUNDHOUSE_NODE=${address}\n${script.replaceAll(/(?:npx )?roundhouse /g, cli)}`,
    ])
  }

  it('the guide’s consumer moves a bad record to the dead-letter topic', { skip: noKcat }, async () => {
    await kcat('-P -t orders', '{"id":1}\nbroken\n{"id":2}\n')
    const script = `
      const handle = async ({ id }) => { console.log(id); if (id === 2) process.exit() }
      ${example('docs/guides/kafka.md', '## Dead letters').replace("'kafkajs'", `'${root}/node_modules/kafkajs/index.js'`)}`
    assert.match(await run(process.execPath, ['--input-type=module', '-e', script]), /^1\n2\n$/m)
    assert.match(await kcat('-C -t orders.dead -e -f %s/%h'), /^broken\/source=orders\/0\/1,error=/)
    await shell(/^roundhouse consume orders.dead .*$/m.exec(read('docs/guides/kafka.md'))![0])
    assert.equal(await kcat('-C -t orders -e -o -1'), 'broken\n')
  })
})
