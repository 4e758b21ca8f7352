/** Applications keep running while their cluster is lost, replaced at the same address, and restored. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { join, resolve } from 'node:path'
import { createInterface } from 'node:readline'
import { it } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { Queue, Worker } from 'bullmq'
import { Redis } from 'ioredis'
import kafkajs from 'kafkajs'
import { connect } from '../../../src/client/entry.ts'
import { backupSubcommand } from '../../../src/tools/cli/backup/backup.ts'
import { restoreSubcommand } from '../../../src/tools/cli/backup/restore.ts'
import { healthSubcommand } from '../../../src/tools/cli/cluster/health.ts'
import { statusSubcommand } from '../../../src/tools/cli/cluster/status.ts'
import { runCli } from '../../../src/tools/cli/core/cli.ts'
import { streamSubcommands } from '../../../src/tools/cli/streams/streams.ts'
import { Cluster, eventually } from '../../support/cluster-harness.ts'
import { removeDirectory } from '../../support/cluster-node.ts'
import { fakeShell } from '../../tools/cli/fake-cluster.ts'
import { debianPython, missing } from '../../wire/kafka/programs.ts'

const subcommands = [
  ...streamSubcommands,
  backupSubcommand(() => Promise.reject(new Error('not needed'))),
  restoreSubcommand,
  healthSubcommand,
  statusSubcommand,
]

const pythons: Record<string, string> = {}
for (const [name, python] of Object.entries({ debian: debianPython, current: 'python-kafka' }))
  if (!(await missing(python, '-c', 'import confluent_kafka'))) pythons[`librdkafka-${name}`] = python

it('a cluster waits for its restore, and Kafka and Redis clients then continue without a restart', t =>
  Cluster.with({ nodes: 1, shardCount: 2 }, async cluster => {
    const node = cluster.node(1)
    const { address } = node
    const roundhouse = async (...args: string[]) => {
      const shell = fakeShell({ ROUNDHOUSE_NODE: address })
      const code = await runCli(args, shell, subcommands)
      return `${code} ${shell.stdout.text()}${shell.stderr.text()}`
    }
    /** For each application, when the latest item that it has consumed was produced. */
    const consumed = new Map<string, number>()
    const failures = new Map<string, string>()
    const topics = [...Object.keys(pythons), 'kafkajs', 'kafkajs-idempotent']
    const progress = async () => {
      const sinceMs = Date.now()
      await eventually('all applications make progress', 30_000, async () => {
        const stuck = [...topics, 'bullmq'].filter(name => (consumed.get(name) ?? 0) <= sinceMs)
        assert.equal(stuck.map(name => `${name}: ${failures.get(name)}`).join('\n'), '')
        return true
      })
    }
    let isRunning = true
    t.after(() => (isRunning = false))
    const keepSending = async (name: string, send: (time: string) => Promise<unknown>) => {
      for (; isRunning; await sleep(50))
        await send(String(Date.now())).catch((error: Error) => failures.set(name, error.message))
    }

    for (const topic of topics) await roundhouse('stream', 'create', topic, '--partitions', '1')
    for (const [name, python] of Object.entries(pythons)) {
      const child = spawn(python, [resolve(import.meta.dirname, 'through-loss.py'), address, name])
      t.after(() => child.kill('SIGKILL'))
      createInterface(child.stdout).on('line', line => consumed.set(name, Number(line)))
      child.stderr.on('data', text => failures.set(name, String(text)))
    }
    const retry = { initialRetryTime: 50, maxRetryTime: 200 }
    const kafka = new kafkajs.Kafka({ brokers: [address], logLevel: kafkajs.logLevel.NOTHING, retry })
    const consumer = kafka.consumer({
      groupId: 'kafkajs',
      heartbeatInterval: 200,
      maxWaitTimeInMs: 200,
      retry,
    })
    consumer.on('consumer.crash', ({ payload }) =>
      failures.set('kafkajs', `${payload.error}, restart: ${payload.restart}`),
    )
    await consumer.subscribe({ topics: ['kafkajs', 'kafkajs-idempotent'], fromBeginning: true })
    await consumer.run({
      eachMessage: async ({ topic, message }) => void consumed.set(topic, Number(message.value)),
    })
    const closers: (() => Promise<unknown>)[] = [() => consumer.disconnect()]
    for (const topic of ['kafkajs', 'kafkajs-idempotent']) {
      const producer = kafka.producer({ idempotent: topic !== 'kafkajs', retry })
      await producer.connect()
      closers.push(() => producer.disconnect())
      void keepSending(topic, value => producer.send({ topic, messages: [{ value }] }))
    }
    const connection = { host: '127.0.0.1', port: Number(address.split(':')[1]), retryStrategy: () => 100 }
    const queue = new Queue('jobs', { connection }).on('error', () => {})
    const worker = new Worker('jobs', async ({ name }) => void consumed.set('bullmq', Number(name)), {
      connection,
      drainDelay: 1,
    })
    worker.on('error', error => failures.set('bullmq', error.message))
    closers.push(
      () => queue.close(),
      () => worker.close(true),
    )
    void keepSending('bullmq', time => queue.add(time, {}, { removeOnComplete: true }))

    try {
      await progress()
      const backup = join(cluster.directory, 'backup')
      assert.match(await roundhouse('backup', backup), /^0 /)
      // The clients are now ahead of the backup.
      await progress()

      await node.kill()
      removeDirectory(node.dataDir)
      node.env = { ...node.env, AWAIT_RESTORE: 'true' }
      node.start()
      assert.match(await roundhouse('health', '--wait'), /^0 SERVING.*\n.*until a backup has been restored/)
      // The wait belongs to the cluster, not to the process.
      await node.kill()
      node.env = { ...node.env, AWAIT_RESTORE: 'false' }
      node.start()
      await roundhouse('health', '--wait')
      assert.match(await roundhouse('status'), /^0 unavailable.*\n.*until a backup has been restored/)

      const redis = new Redis({ ...connection, enableReadyCheck: false })
      const client = await connect({ addresses: [address], timeout: 300 })
      closers.push(
        () => redis.quit(),
        () => client.close(),
      )
      await assert.rejects(redis.call('GEO.SAVE', 'cars', 'a', '1', '2'), /^ReplyError: LOADING/)
      assert.match(await redis.info('persistence'), /^loading:1/m)
      await assert.rejects(client.with({ timeout: 1_000 }).run('DBSIZE'), { code: 'RESTORING' })
      await assert.rejects(client.with({ timeout: 1_000 }).streams.create('early'), { code: 'RESTORING' })
      assert.match(
        await roundhouse('stream', 'create', 'early', '--timeout', '300ms'),
        /^75 .*waiting for a backup/,
      )
      const statusOf = async (path: string) => (await fetch(`http://${address}${path}`)).status
      assert.deepEqual(
        await Promise.all(['/kv/a', '/streams', '/', '/readyz'].map(statusOf)),
        [503, 503, 200, 200],
      )

      assert.match(await roundhouse('restore', backup), /^0 /)
      await progress()
    } finally {
      isRunning = false
      await Promise.race([
        Promise.allSettled(closers.map(close => close())),
        sleep(5_000, null, { ref: false }),
      ])
    }
  }))
