/**
 * Kafka transactions. Each appends its number to every partition and commits the next number as a group's offset, so the offset
 * decides an unknown outcome. Some abort first. Every partition must have each number once, in order.
 */
import assert from 'node:assert/strict'
import kafkajs from 'kafkajs'
import { kafkaOf } from './topics.ts'
import type { Traffic, Workload } from './traffic.ts'

const topic = 'ledger'
const groupId = 'bookkeeper'
const partitions = [0, 1, 2]
const abortEvery = 5

export async function ledger(traffic: Traffic): Promise<Workload> {
  const kafka = kafkaOf(traffic)
  const admin = kafka.admin()
  await admin.createTopics({ topics: [{ topic, numPartitions: partitions.length }] })
  let producer: kafkajs.Producer | null = null
  let committed = 0

  /** Starting a transaction fences the previous producer, so the offset is final afterward. */
  const recover = async (): Promise<void> => {
    const createPartitioner = kafkajs.Partitioners.DefaultPartitioner
    producer = kafka.producer({ transactionalId: groupId, maxInFlightRequests: 1, createPartitioner })
    await producer.connect()
    await (await producer.transaction()).abort()
    const [found] = await admin.fetchOffsets({ groupId, topics: [topic] })
    const offset = Math.max(0, ...found!.partitions.map(each => Number(each.offset)))
    assert.ok(offset === committed || offset === committed + 1, `offset ${offset} after ${committed} commits`)
    committed = offset
  }

  const transact = async (value: string, end: 'commit' | 'abort'): Promise<void> => {
    const transaction = await producer!.transaction()
    await transaction.send({ topic, messages: partitions.map(partition => ({ partition, value })) })
    const offsets = [{ partition: 0, offset: String(committed + 1) }]
    await transaction.sendOffsets({ consumerGroupId: groupId, topics: [{ topic, partitions: offsets }] })
    await transaction[end]()
  }

  const step = (n: number) =>
    traffic.retried('Kafka transaction', async () => {
      try {
        if (producer === null) await recover()
        if (committed > n) return
        if (n % abortEvery === 0) await transact('aborted', 'abort')
        await transact(String(n), 'commit')
        committed++
      } catch (error) {
        const failed = producer
        producer = null
        await failed?.disconnect()
        throw error
      }
    })

  return {
    tasks: [{ name: 'Kafka transaction', perSecond: 3, step }],
    async finish() {
      await Promise.all([producer?.disconnect(), admin.disconnect()])
    },
    async check(client) {
      const found = partitions.map((): string[] => [])
      for await (const { partition, value } of client.consume(topic)) found[partition]!.push(value)
      const expected = Array.from({ length: committed }, (_, n) => String(n))
      for (const values of found) assert.deepEqual(values, expected)
    },
  }
}
