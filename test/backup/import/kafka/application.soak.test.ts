/** A running application moves from Apache Kafka in each order. It must bill every order once, and those of a customer in sequence. */
import assert from 'node:assert/strict'
import { after, before, describe, it, type TestContext } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import { isDeepStrictEqual } from 'node:util'
import kafkajs from 'kafkajs'
import { startCluster } from '../../../../src/testing.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { deadlineMs, start } from '../cluster/pair.ts'
import { Broker, noBroker } from './broker.ts'

const customers = 7
const orderEveryMs = 10

const kafkaAt = (address: string) =>
  new kafkajs.Kafka({ brokers: [address], logLevel: kafkajs.logLevel.NOTHING, retry: { retries: 10 } })

/** Each half runs against one address at a time, until the function that its method returns is called. */
class Shop {
  ordered = 0
  readonly billed: number[] = []
  private readonly t: TestContext
  private readonly topic: string

  constructor(t: TestContext, topic: string) {
    this.t = t
    this.topic = topic
  }

  async takeOrders(address: string) {
    const producer = kafkaAt(address).producer({ createPartitioner: kafkajs.Partitioners.DefaultPartitioner })
    await producer.connect()
    let isStopped = false
    const running = (async () => {
      for (; !isStopped; this.ordered++, await pause(orderEveryMs)) {
        const messages = [{ key: `customer ${this.ordered % customers}`, value: `${this.ordered}` }]
        await producer.send({ topic: this.topic, messages })
      }
    })().finally(() => producer.disconnect())
    const stop = () => {
      isStopped = true
      return running
    }
    this.t.after(stop)
    return stop
  }

  async bill(address: string) {
    const consumer = kafkaAt(address).consumer({ groupId: `billing of ${this.topic}`, maxWaitTimeInMs: 100 })
    await consumer.subscribe({ topic: this.topic, fromBeginning: true })
    await consumer.run({ eachMessage: async ({ message }) => void this.billed.push(Number(message.value)) })
    this.t.after(() => consumer.disconnect())
    return () => consumer.disconnect()
  }

  /** Waits until one half has handled more orders. */
  async advances(half: 'ordered' | 'billed'): Promise<void> {
    const count = () => (half === 'ordered' ? this.ordered : this.billed.length)
    const wanted = count() + 100
    await eventually(`${wanted} orders ${half}`, deadlineMs, () => count() >= wanted)
  }

  async requireBilledOnce(): Promise<void> {
    await eventually('the last bill', deadlineMs, () => new Set(this.billed).size >= this.ordered)
    const byCustomer = (orders: number[]) => orders.toSorted((a, b) => (a % customers) - (b % customers))
    assert.deepEqual(byCustomer(this.billed), byCustomer(Array.from({ length: this.ordered }, (_, i) => i)))
  }
}

describe('an application that moves from Apache Kafka while it runs', { skip: noBroker }, () => {
  let broker: Broker
  /** The clusters outlive the clients of each test. */
  const closers: (() => Promise<void>)[] = []
  before(async () => {
    broker = (await Broker.startAll(1))[0]!
  })
  after(() => Promise.all([broker?.remove(), ...closers.map(close => close())]))

  async function running(t: TestContext, topic: string) {
    const cluster = await startCluster({ nodes: 1, shardCount: 2 })
    const [from, to] = [broker.address, cluster.addresses[0]!]
    const [old, fresh] = [kafkaAt(from).admin(), kafkaAt(to).admin()]
    closers.push(() => Promise.all([old.disconnect(), fresh.disconnect()]).then(() => cluster.stop()))
    await old.createTopics({ topics: [{ topic, numPartitions: 3 }] })
    const shop = new Shop(t, topic)
    const [stopOrders, stopBilling] = [await shop.takeOrders(from), await shop.bill(from)]
    await shop.advances('billed')
    const run = (flag: string) =>
      start(t, { ROUNDHOUSE_NODE: to }, 'import', `kafka://${from}`, '--prefix', topic, flag)
    await run('--follow').prints(/^following/m)
    await shop.advances('billed')
    const copied = (read: (admin: typeof old) => Promise<string[]>) =>
      eventually('the copy', deadlineMs, async () =>
        isDeepStrictEqual((await read(old)).sort(), (await read(fresh)).sort()),
      )
    const texts = (all: { partition: number; offset: string }[]) =>
      all.map(each => `${each.partition} ${each.offset}`)
    return {
      shop,
      old,
      async moveProducers() {
        await stopOrders()
        await copied(async admin => texts(await admin.fetchTopicOffsets(topic)))
        return await shop.takeOrders(to)
      },
      async moveConsumers() {
        await stopBilling()
        const group = { groupId: `billing of ${topic}`, topics: [topic] }
        await copied(async admin => texts((await admin.fetchOffsets(group))[0]!.partitions))
        return await shop.bill(to)
      },
      async finish() {
        const { exit, out, err } = await run('--finish').ended
        assert.equal(exit, 0, out + err)
        await shop.advances('billed')
      },
    }
  }

  it('bills each order once if the producers move first, and the idle topic is then deleted', async t => {
    const { shop, old, moveProducers, moveConsumers, finish } = await running(t, 'early')
    const stopOrders = await moveProducers()
    await shop.advances('ordered')
    const stopBilling = await moveConsumers()
    // The import needs a topic in its selection.
    await old.createTopics({ topics: [{ topic: 'early-other' }] })
    await old.deleteTopics({ topics: ['early'] })
    await finish()
    await stopOrders()
    await shop.requireBilledOnce()
    await stopBilling()
  })

  it('bills each order once if the consumers move first', async t => {
    const { shop, moveProducers, moveConsumers, finish } = await running(t, 'late')
    const stopBilling = await moveConsumers()
    await shop.advances('billed')
    const stopOrders = await moveProducers()
    await finish()
    await stopOrders()
    await shop.requireBilledOnce()
    await stopBilling()
  })
})
