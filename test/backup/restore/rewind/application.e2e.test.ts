/** One team rewinds its billing after a bad deployment, while another team's application keeps running. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { it } from 'node:test'
import { setTimeout as pause } from 'node:timers/promises'
import { promisify } from 'node:util'
import { Queue, Worker } from 'bullmq'
import { Redis } from 'ioredis'
import { Kafka, logLevel } from 'kafkajs'
import { connect } from '../../../../src/client/entry.ts'
import { Cluster, eventually, fastFlags } from '../../../support/cluster-harness.ts'
import { temporaryDirectory } from '../../../support/cluster-node.ts'
import { programPath } from '../../../support/cluster-program.ts'
import { moment } from '../../archive/cli.ts'

const waitMs = 90_000
const numbers = (count: number) => Array.from({ length: count }, (_, i) => i + 1)

it('leaves the result of a running application right', async () => {
  const directory = temporaryDirectory()
  const flags = [...fastFlags, '--backup-dir', directory, '--backup-continuous']
  await Cluster.with({ nodes: 3, shardCount: 4, flags }, async cluster => {
    const addresses = cluster.awake.map(({ address }) => address)
    const at = (node: number) => ({ host: '127.0.0.1', port: Number(addresses[node]!.split(':').at(-1)) })
    const env = { ...process.env, ROUNDHOUSE_NODE: addresses.join(), TMPDIR: temporaryDirectory() }
    const roundhouse = (...args: string[]) =>
      promisify(execFile)(process.execPath, [programPath(), ...args], { env })
    const client = await connect({ addresses, timeout: waitMs })
    const redis = new Redis(at(0))
    const kafka = new Kafka({ brokers: addresses, logLevel: logLevel.NOTHING })
    const producer = kafka.producer()
    const consumer = kafka.consumer({ groupId: 'billing', heartbeatInterval: 200, maxWaitTimeInMs: 100 })
    const order = (...amounts: number[]) =>
      producer.send({ topic: 'orders', messages: amounts.map(amount => ({ value: String(amount) })) })
    const startBilling = async () => {
      await consumer.subscribe({ topic: 'orders', fromBeginning: true })
      await consumer.run({
        eachMessage: async ({ message }) => void (await redis.incrby('billing:total', String(message.value))),
      })
    }
    const billed = (total: number) =>
      eventually(`${total} is billed`, waitMs, async () => Number(await redis.get('billing:total')) >= total)

    // The other team has no retries of its own, so any error or repetition shows in its results.
    const mailed: number[] = []
    const errors: unknown[] = []
    const queue = new Queue('mail', { connection: { ...at(1), db: 1 } })
    const worker = new Worker('mail', async job => void mailed.push(job.data), {
      connection: { ...at(2), db: 1 },
    })
    worker.on('error', error => errors.push(error))
    const steps: readonly ((count: number) => Promise<unknown>)[] = [
      count => queue.add('send', count),
      count => redis.multi().incr('visits').rpush('pages', count).exec(),
      count => client.atomic([['INCR', 'clicked'], { stream: 'clicks', records: [String(count)] }]),
      async count => {
        const response = await fetch(`http://${addresses[1]}/kv/latest`, {
          method: 'PUT',
          body: String(count),
        })
        assert.ok(response.ok, await response.text())
      },
    ]
    const counts = steps.map(() => 0)
    let isRunning = true
    let loops: Promise<void>[] = []
    const progress = (from = [...counts]) =>
      eventually('the other team works', waitMs, () => counts.every((count, i) => count > from[i]! + 5))
    try {
      for (const name of ['orders', 'clicks']) await client.streams.create(name, { partitions: 1 })
      await producer.connect()
      await order(1, 2, 3)
      await startBilling()
      await billed(6)
      await eventually('the archive has a backup', waitMs, async () => {
        const { archives } = await cluster.status(cluster.node(1))
        return archives[0]?.state === 'covered'
      })
      const command = ['restore', directory, '--at', await moment(), '--rewind', '--yes']
      command.push('--database', '0', '--prefix', 'billing:', '--stream', 'orders')
      await order(1_000, 2_000)
      await billed(3_006)
      loops = steps.map(async (step, i) => {
        for (; isRunning; await pause(5)) await step(++counts[i]!).catch(error => errors.push(error))
      })
      await progress()

      await assert.rejects(roundhouse(...command), {
        stderr: /group "billing" of stream orders has 1 member/,
      })
      await consumer.disconnect()
      await roundhouse(...command)
      await startBilling()
      await order(10)
      await billed(16)
      await progress()
      isRunning = false
      await Promise.all(loops)
      await eventually('all mail is sent', waitMs, () => mailed.length >= counts[0]!)

      assert.deepEqual(errors, [])
      assert.equal(await redis.get('billing:total'), '16')
      assert.deepEqual(mailed, numbers(counts[0]!))
      assert.deepEqual((await redis.lrange('pages', 0, -1)).map(Number), numbers(counts[1]!))
      const clicks: number[] = []
      for await (const { value } of client.consume('clicks', { from: 'earliest', follow: false }))
        clicks.push(Number(value))
      assert.deepEqual(clicks, numbers(counts[2]!))
      assert.deepEqual((await redis.mget('visits', 'clicked', 'latest')).map(Number), counts.slice(1))
    } finally {
      isRunning = false
      await Promise.all([
        ...loops,
        worker.close(true),
        queue.close(),
        producer.disconnect(),
        consumer.disconnect(),
      ])
      redis.disconnect()
      await client.close()
    }
  })
})
