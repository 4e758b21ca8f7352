/**
 * When kafkajs 2.2 retries a `send`, it skips the brokers that have already responded, even if they have become the leaders of further
 * partitions. It then resolves without those records. The nodes therefore name one leader for all its partitions.
 */
import assert from 'node:assert/strict'
import { it } from 'node:test'
import kafkajs from 'kafkajs'
import { connect } from '../../../src/client/entry.ts'
import { Cluster, eventually } from '../../support/cluster-harness.ts'

const topics = ['orders', 'payments']
const partitions = [0, 1, 2, 3, 4, 5, 6, 7]
const batchOf = (value: string) => ({
  topicMessages: topics.map(topic => ({
    topic,
    messages: partitions.map(partition => ({ partition, value })),
  })),
})

it('stores every record of a send to several topics and partitions whose broker fails', () =>
  Cluster.with({ nodes: 3, shardCount: 8 }, async cluster => {
    const addresses = [1, 2, 3].map(number => cluster.node(number).address)
    const kafka = new kafkajs.Kafka({
      brokers: addresses,
      logLevel: kafkajs.logLevel.NOTHING,
      connectionTimeout: 10_000,
      retry: { retries: 60, maxRetryTime: 1_000 },
    })
    const admin = kafka.admin()
    const producer = kafka.producer({ createPartitioner: kafkajs.Partitioners.DefaultPartitioner })
    const client = await connect({ addresses, timeout: 60_000 })
    try {
      await admin.createTopics({ topics: topics.map(topic => ({ topic, numPartitions: partitions.length })) })
      const described = (await admin.fetchTopicMetadata({ topics })).topics
      assert.equal(new Set(described.flatMap(each => each.partitions.map(({ leader }) => leader))).size, 1)

      const brokers: string[] = []
      producer.on(producer.events.REQUEST, ({ payload }) => {
        if (payload.apiName === 'Produce') brokers.push(payload.broker)
      })
      await producer.connect()
      await producer.sendBatch(batchOf('before'))
      const failing = cluster.node(addresses.indexOf(brokers.at(-1)!) + 1)
      failing.freeze()
      const sent = producer.sendBatch(batchOf('during'))
      // Any part of the send that went to another broker would be acknowledged by then.
      await eventually('the other nodes accept records', 60_000, () =>
        client.produce(topics[0]!, { value: 'other' }).then(Boolean, () => false),
      )
      await failing.kill()
      await sent
      for (const topic of topics) {
        const stored = new Set<number>()
        for await (const { value, partition } of client.consume(topic))
          if (value === 'during') stored.add(partition)
        assert.deepEqual([...stored].sort(), partitions)
      }
    } finally {
      await Promise.all([client.close(), admin.disconnect(), producer.disconnect()])
    }
  }))
