/** Real clients behind a network that delays a request until their next transaction. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import kafkajs from 'kafkajs'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { endTxnSchema, txnOffsetCommitSchema } from '../../../../src/wire/kafka/producers/schemas.ts'
import { createTopicsSchema } from '../../../../src/wire/kafka/topics/create-topics.ts'
import { isFull } from '../../../support/scale.ts'
import { javaArguments, noJava } from '../java.ts'
import { debianPython, missing, run } from '../programs.ts'
import { RawKafkaClient } from '../raw-client.ts'
import { committedIn, offsetOf } from './raw-producer.ts'

/** With `drop` and `stall`, the client sees its connection close. With `stall`, the node does not. */
type Fault = 'drop' | 'stall' | 'pass'

class Network {
  readonly server = createServer(client => this.relay(client))
  nodePort = 0
  /** The fate of the next requests with this API key. A stalled EndTxn arrives just before the next abort. */
  plan: { readonly key: number; readonly faults: Fault[] } = { key: -1, faults: [] }
  private stalled: { readonly node: Socket; readonly frame: Buffer } | null = null

  /** Resolves once the node has responded to the stalled request. */
  async deliver(): Promise<void> {
    const { node, frame } = this.stalled!
    this.stalled = null
    node.write(frame)
    await once(node.resume(), 'data')
    node.destroy()
  }

  get hasStalled(): boolean {
    return this.stalled !== null
  }

  private async relay(client: Socket): Promise<void> {
    const node = connect(this.nodePort, '127.0.0.1').on('error', () => client.destroy())
    node.pipe(client).on('error', () => {})
    let rest = Buffer.alloc(0)
    try {
      for await (const chunk of client) {
        rest = Buffer.concat([rest, chunk])
        while (rest.length >= 4 && rest.length >= 4 + rest.readInt32BE()) {
          const frame = rest.subarray(0, 4 + rest.readInt32BE())
          rest = rest.subarray(frame.length)
          const key = frame.readInt16BE(4)
          const fault = key === this.plan.key ? (this.plan.faults.shift() ?? 'pass') : 'pass'
          if (fault === 'stall') this.stalled = { node: node.unpipe(client), frame }
          if (fault !== 'pass') return
          // In the versions before 3, the last byte is the outcome. Later ones end with their tagged fields.
          const isAbort = key === endTxnSchema.key && frame.at(frame.readInt16BE(6) < 3 ? -1 : -2) === 0
          if (isAbort && key === this.plan.key && this.hasStalled) await this.deliver()
          node.write(frame)
        }
      }
    } catch {
      // The client has reset its connection.
    } finally {
      if (this.stalled?.node !== node) node.destroy()
    }
  }
}

const pythons = [debianPython, 'python-kafka']
const noPython = await Promise.all(pythons.map(each => missing(each, '-c', 'import confluent_kafka')))

describe('a delayed request', () => {
  const network = new Network()
  let cluster: Cluster
  let address: string
  let client: RawKafkaClient
  before(async () => {
    await once(network.server.listen(0, '127.0.0.1'), 'listening')
    address = `127.0.0.1:${(network.server.address() as AddressInfo).port}`
    const settings = { advertise_client_addr: address, internal_networks: '192.0.2.0/24' }
    cluster = await startCluster({ nodes: 1, shardCount: 2, settings })
    network.nodePort = Number(cluster.addresses[0]!.split(':')[1])
    client = await RawKafkaClient.connect(cluster.addresses[0]!)
  })
  after(async () => {
    await cluster.stop()
    network.server.close()
  })

  const create = (name: string) => client.call(createTopicsSchema, { topics: [{ name, numPartitions: 1 }] })

  async function assertAborted(name: string, produce: () => Promise<unknown>): Promise<void> {
    await create(name)
    // The second commit stalls on a connection that has had no part in its transaction, and succeeds on a third.
    network.plan = { key: endTxnSchema.key, faults: ['pass', 'drop', 'stall'] }
    await produce()
    assert.deepEqual([network.plan.faults, network.hasStalled], [[], false])
    assert.deepEqual(await committedIn(client, name), ['first,second'])
  }

  for (const [i, python] of pythons.entries())
    it(`does not commit what librdkafka aborts: ${python}`, { skip: noPython[i] }, () =>
      assertAborted(`python${i}`, () =>
        run(python, ['-B', join(import.meta.dirname, '../python/late.py'), address, `python${i}`]),
      ),
    )

  it('does not commit what the Java client aborts', { skip: isFull ? noJava : 'npm run test:full' }, () =>
    assertAborted('java', () => run('java', javaArguments('Late.java', [address, 'java']))),
  )

  const kafkajsProducer = (transactionalId: string) =>
    new kafkajs.Kafka({ brokers: [address], logLevel: kafkajs.logLevel.NOTHING }).producer({
      transactionalId,
      createPartitioner: kafkajs.Partitioners.DefaultPartitioner,
    })

  it('fails the commit of kafkajs, and does not commit the transaction of its next producer', async t => {
    const topic = 'kafkajs'
    await create(topic)
    const begin = async (value: string) => {
      const producer = kafkajsProducer(topic)
      t.after(() => producer.disconnect())
      await producer.connect()
      const transaction = await producer.transaction()
      await transaction.send({ topic, messages: [{ value }] })
      return transaction
    }
    network.plan = { key: endTxnSchema.key, faults: ['stall'] }
    await assert.rejects((await begin('failed')).commit())
    await (await begin('aborted')).abort()
    await (await begin('kept')).commit()
    assert.deepEqual([network.hasStalled, await committedIn(client, topic)], [false, ['kept']])
  })

  it('does not add the offsets that kafkajs has aborted to its next transaction', async t => {
    const topic = 'offsets'
    await create(topic)
    const producer = kafkajsProducer(topic)
    t.after(() => producer.disconnect())
    await producer.connect()
    const offsets = (offset: string) => ({
      consumerGroupId: topic,
      topics: [{ topic, partitions: [{ partition: 0, offset }] }],
    })
    const failed = await producer.transaction()
    network.plan = { key: txnOffsetCommitSchema.key, faults: ['stall'] }
    await assert.rejects(failed.sendOffsets(offsets('9')))
    // With one node, the transaction has lost its only connection. This takes part in it on the next one.
    await failed.send({ topic, messages: [{ value: 'aborted' }] })
    await failed.abort()
    const next = await producer.transaction()
    await next.sendOffsets(offsets('3'))
    await network.deliver()
    await next.commit()
    assert.equal(await offsetOf(client, topic), 3)
  })
})
