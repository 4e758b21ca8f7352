/**
 * When kafkajs 2.2 retries a `send`, it skips the brokers that have already responded, even if they have become the leaders of further
 * partitions. It then resolves without those records. The guide has two ways to avoid the loss, and this test checks both.
 */
import assert from 'node:assert/strict'
import { it } from 'node:test'
import kafkajs from 'kafkajs'
import { connect } from '../../../src/client/entry.ts'
import { Cluster, eventually } from '../../support/cluster-harness.ts'

const topic = 'orders'
const partitions = [0, 1, 2, 3, 4, 5, 6, 7]
const messagesOf = (value: string) => partitions.map(partition => ({ partition, value }))
const distinct = (items: readonly { partition: number }[]) =>
  partitions.filter(each => items.some(({ partition }) => partition === each))

it('after the loss of a broker, stores every send to one partition, and every partition in a result', context =>
  Cluster.with({ nodes: 3, shardCount: 8 }, async cluster => {
    const addresses = [cluster.node(1).address]
    const kafka = new kafkajs.Kafka({
      brokers: addresses,
      logLevel: kafkajs.logLevel.NOTHING,
      connectionTimeout: 10_000,
      retry: { retries: 60, maxRetryTime: 1_000 },
    })
    const options = { createPartitioner: kafkajs.Partitioners.DefaultPartitioner }
    const [admin, together, apart] = [kafka.admin(), kafka.producer(options), kafka.producer(options)]
    const client = await connect({ addresses, timeout: 60_000 })
    const stored = async (value: string) => {
      const records: { partition: number }[] = []
      for await (const record of client.consume(topic)) if (record.value === value) records.push(record)
      return distinct(records)
    }
    try {
      await admin.createTopics({ topics: [{ topic, numPartitions: partitions.length }] })
      for (const producer of [together, apart]) {
        await producer.connect()
        await producer.send({ topic, messages: messagesOf('before') })
      }
      let hasResponse = false
      together.on(together.events.REQUEST, ({ payload }) => {
        hasResponse ||= payload.apiName === 'Produce'
      })
      cluster.node(2).freeze()
      const sends = Promise.all([
        together.send({ topic, messages: messagesOf('together') }),
        ...messagesOf('apart').map(message => apart.send({ topic, messages: [message] })),
      ])
      await eventually('another broker has responded', 60_000, () => hasResponse)
      await cluster.node(2).kill()
      const [result] = await sends
      context.diagnostic(`the send to all partitions returned ${distinct(result)}`)
      assert.deepEqual(await stored('apart'), partitions)
      const found = await stored('together')
      for (const partition of distinct(result)) assert.ok(found.includes(partition))
    } finally {
      await Promise.all([client.close(), ...[admin, together, apart].map(each => each.disconnect())])
    }
  }))
