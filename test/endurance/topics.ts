/** A Kafka topic with retention and one with compaction. A consumer group must read each acknowledged record at its offset. */
import assert from 'node:assert/strict'
import kafkajs from 'kafkajs'
import { eventually } from '../support/cluster-harness.ts'
import { callMsMax, type Traffic, type Workload } from './traffic.ts'

export const retainedTopic = 'retained'
export const topicsGroup = 'checker'
const compactedTopic = 'compacted'
const compactedKeys = 500
/** Neither topic may delete a record before the consumer has had time to recover from a fault. */
const keptMs = String(2 * callMsMax)
/** Retention deletes whole files of 64 MiB. With this size, a partition fills one in seven minutes. */
const retainedValueBytes = 16 * 1_024

const configEntries = (configs: Readonly<Record<string, string>>) =>
  Object.entries(configs).map(([name, value]) => ({ name, value }))

export const kafkaOf = (traffic: Traffic): kafkajs.Kafka =>
  new kafkajs.Kafka({
    brokers: [traffic.address],
    logLevel: kafkajs.logLevel.NOTHING,
    connectionTimeout: 10_000,
    retry: { maxRetryTime: 1_000 },
  })

export async function topics(traffic: Traffic): Promise<Workload> {
  const kafka = kafkaOf(traffic)
  const admin = kafka.admin()
  const compaction = { 'cleanup.policy': 'compact', 'min.compaction.lag.ms': keptMs }
  await admin.createTopics({
    topics: [
      { topic: retainedTopic, numPartitions: 2, configEntries: configEntries({ 'retention.ms': keptMs }) },
      { topic: compactedTopic, numPartitions: 4, configEntries: configEntries(compaction) },
    ],
  })

  // IDs by position. The consumer can receive a record before its producer receives the acknowledgment.
  const [unread, unacknowledged] = [new Map<string, number>(), new Map<string, number>()]
  const mismatches: string[] = []
  const match = (position: string, id: number, own: Map<string, number>, other: Map<string, number>) => {
    const known = other.get(position)
    if (known === undefined) own.set(position, id)
    else if (known !== id) mismatches.push(`${position} is both record ${known} and record ${id}`)
    other.delete(position)
  }

  const consumer = kafka.consumer({ groupId: topicsGroup, sessionTimeout: 15_000, maxWaitTimeInMs: 500 })
  consumer.on(consumer.events.CRASH, ({ payload }) => traffic.noteError('Kafka consumer', payload.error))
  await consumer.subscribe({ topics: [retainedTopic, compactedTopic], fromBeginning: true })
  await consumer.run({
    async eachMessage({ topic, partition, message: { offset, value } }) {
      match(`${topic}/${partition}/${offset}`, Number(String(value)), unacknowledged, unread)
    },
  })

  const producer = kafka.producer({ createPartitioner: kafkajs.Partitioners.DefaultPartitioner })
  await producer.connect()
  const produce = async (topic: string, id: number, key: string | null, bytes: number) => {
    const messages = [{ key, value: String(id).padEnd(bytes) }]
    const [sent] = await traffic.retried('Kafka producer', () => producer.send({ topic, messages }))
    match(`${topic}/${sent!.partition}/${sent!.baseOffset}`, id, unread, unacknowledged)
    assert.deepEqual(mismatches, [])
  }
  const latest = new Map<string, number>()
  const update = async (n: number) => {
    const key = `key-${n % compactedKeys}`
    await produce(compactedTopic, n, key, 512)
    latest.set(key, n)
  }

  return {
    tasks: [
      {
        name: 'retained record',
        perSecond: 20,
        step: n => produce(retainedTopic, n, null, retainedValueBytes),
      },
      { name: 'compacted record', perSecond: 20, step: update },
    ],
    async finish() {
      await eventually('the consumer has read every acknowledged record', callMsMax, () => {
        if (unread.size > 0) throw new Error(`${unread.size} are unread: ${[...unread.keys()].slice(0, 10)}`)
        return true
      })
      assert.deepEqual(mismatches, [])
      const unlimited = configEntries({ 'cleanup.policy': 'delete', 'retention.ms': '-1' })
      const resources = [retainedTopic, compactedTopic].map(name => ({
        type: kafkajs.ConfigResourceTypes.TOPIC,
        name,
        configEntries: unlimited,
      }))
      await traffic.retried('Kafka admin', () => admin.alterConfigs({ validateOnly: false, resources }))
      await Promise.all([consumer, producer, admin].map(each => each.disconnect()))
    },
    async check(client) {
      const found = new Map<string | null, number>()
      for await (const { key, value } of client.consume(compactedTopic)) found.set(key, Number(value))
      assert.deepEqual(found, latest)
    },
  }
}
