/** The largest queues, transactions, commands and replies that the documentation promises, on three nodes with 1 GiB each. */

import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import { describe, it, type TestContext } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { FlowProducer, Queue, Worker } from 'bullmq'
import { Redis } from 'ioredis'
import { shardOfDatabase } from '../../src/base/api/databases.ts'
import { shardingOf } from '../../src/base/api/slot.ts'
import { Cluster, eventually } from '../support/cluster-harness.ts'
import type { NodeProcess } from '../support/cluster-node.ts'
import { portOfAddress } from '../support/redis-failover.ts'
import { scale } from '../support/scale.ts'

const shardCount = 8
const mebibyte = 2 ** 20
const jobCount = scale(10_000, 100_000)
const waitMs = scale(60_000, 600_000)

const times = <Item>(length: number, itemOf: (i: number) => Item) =>
  Array.from({ length }, (_, i) => itemOf(i))
const at = (node: NodeProcess, db: number) => ({ host: '127.0.0.1', port: portOfAddress(node.address), db })

function open(t: TestContext, connection: ReturnType<typeof at>): Redis {
  const redis = new Redis(connection)
  t.after(() => redis.disconnect())
  return redis
}

function closedAfter<T extends { close(): Promise<void> }>(t: TestContext, resource: T): T {
  t.after(() => resource.close())
  return resource
}

async function exec(redis: Redis, commands: (string | number)[][]): Promise<unknown[]> {
  const results = await redis.multi(commands).exec()
  return results!.map(([error, reply]) => (error === null ? reply : assert.fail(error)))
}

function privateBytesOf({ pid }: NodeProcess): number {
  const path = `/proc/${pid}/status`
  return existsSync(path) ? 1024 * Number(/RssAnon:\s*(\d+)/.exec(readFileSync(path, 'utf8'))![1]) : 0
}

interface Scene {
  readonly t: TestContext
  /** A node that forwards the writes of the database. */
  readonly connection: ReturnType<typeof at>
  readonly redis: Redis
}

describe('large operations', () => {
  const shared = Cluster.shared({ shardCount, flags: ['--memory', '1GiB', '--heartbeat-interval', '200ms'] })

  /** Runs a test while another client writes to another shard, and checks that the cluster stays undisturbed. */
  const undisturbed = (db: number, test: (scene: Scene) => Promise<void>) =>
    shared(async (cluster, t) => {
      // A new cluster spreads its leaders once the replicas are in place, which must not count as elections.
      const shards = await eventually('the leaders are spread', waitMs, async () => {
        const all = (await cluster.status(cluster.node(1))).shards.slice(0, shardCount)
        const counts = cluster.nodes.map(({ id }) => all.filter(({ leader }) => leader === id).length)
        return counts.sort().join() === '2,3,3' && all
      })
      const { leader } = shards[shardOfDatabase(db, shardingOf({ shardCount }))]!
      const connection = at(cluster.nodes.find(({ id }) => id !== leader)!, db)
      const redis = open(t, connection)
      const other = open(t, { ...connection, db: 2 })
      const elections = () => cluster.nodes.map(({ output }) => output.split('became leader').length)
      const before = elections()
      const latenciesMs: number[] = []
      const failures: unknown[] = []
      let peakBytes = 0
      let isRunning = true
      const writing = (async () => {
        for (; isRunning; await sleep(scale(50, 10))) {
          const startMs = performance.now()
          await other.incr('n').catch(error => failures.push(error))
          latenciesMs.push(performance.now() - startMs)
          peakBytes = Math.max(peakBytes, ...cluster.nodes.map(privateBytesOf))
        }
      })()
      try {
        await test({ t, connection, redis })
        // A write across shards replies at its commit point. Applying it belongs to this test, and not to the next one.
        const keys = times(8 * shardCount, i => `${i}`)
        await eventually('all shards have applied their pieces', waitMs, () => redis.mget(keys))
      } finally {
        isRunning = false
        await writing
      }
      latenciesMs.sort((a, b) => a - b)
      const [p99, max] = [0.99, 1].map(share => latenciesMs[Math.ceil(share * latenciesMs.length) - 1]!)
      const peak = `${Math.round(peakBytes / mebibyte)} MiB`
      t.diagnostic(
        `another shard: p99 ${p99!.toFixed()} ms, at most ${max!.toFixed()} ms; largest node: ${peak}`,
      )
      assert.deepEqual({ failures, elections: elections() }, { failures: [], elections: before })
      assert.ok(peakBytes <= 1024 * mebibyte, peak)
    })

  /** Writes completed jobs as BullMQ leaves them, which is much faster than running them. */
  async function completedQueue({ t, connection, redis }: Scene, name: string): Promise<Queue> {
    const ids = times(jobCount, i => i + 1)
    const fields = ['name', 'job', 'data', '{}', 'timestamp', 1, 'finishedOn', 2]
    await exec(
      redis,
      ids.map(id => ['hset', `bull:${name}:${id}`, ...fields]),
    )
    await redis.call('ZADD', [`bull:${name}:completed`, ...ids.flatMap(id => [id, id])])
    await redis.set(`bull:${name}:id`, jobCount)
    return closedAfter(t, new Queue(name, { connection }))
  }

  const jobsLeft = (redis: Redis, name: string) =>
    redis.exists([1, jobCount / 2, jobCount].map(id => `bull:${name}:${id}`))

  it(
    'BullMQ adds jobs in bulk and drains them',
    undisturbed(1, async ({ t, connection, redis }) => {
      const queue = closedAfter(t, new Queue('drain', { connection }))
      await queue.addBulk(times(jobCount, n => ({ name: 'job', data: { n } })))
      assert.deepEqual([await queue.getWaitingCount(), await jobsLeft(redis, 'drain')], [jobCount, 3])
      await queue.drain()
      assert.deepEqual([await queue.getWaitingCount(), await jobsLeft(redis, 'drain')], [0, 0])
    }),
  )

  it(
    'BullMQ cleans completed jobs',
    undisturbed(1, async scene => {
      const queue = await completedQueue(scene, 'clean')
      assert.equal((await queue.clean(0, 0, 'completed')).length, jobCount)
      assert.deepEqual([await queue.getCompletedCount(), await jobsLeft(scene.redis, 'clean')], [0, 0])
    }),
  )

  it(
    'BullMQ obliterates a queue',
    undisturbed(1, async scene => {
      const queue = await completedQueue(scene, 'obliterate')
      await queue.obliterate({ count: jobCount })
      assert.deepEqual([await queue.getCompletedCount(), await jobsLeft(scene.redis, 'obliterate')], [0, 0])
    }),
  )

  it(
    'BullMQ removes old jobs when one completes',
    undisturbed(1, async scene => {
      const { t, connection, redis } = scene
      const queue = await completedQueue(scene, 'keep')
      const job = await queue.add('job', {}, { removeOnComplete: 1 })
      closedAfter(t, new Worker('keep', async () => {}, { connection }))
      await eventually('the job has ended', waitMs, async () => (await job.isCompleted()) || job.isFailed())
      assert.deepEqual(await queue.getJobCounts('completed', 'failed'), { completed: 1, failed: 0 })
      assert.equal(await jobsLeft(redis, 'keep'), 0)
    }),
  )

  it(
    'BullMQ returns stalled jobs to the queue',
    undisturbed(1, async ({ t, connection, redis }) => {
      const count = scale(500, 5_000)
      const queue = closedAfter(t, new Queue('stalled', { connection }))
      await queue.addBulk(times(count, () => ({ name: 'job', data: {} })))
      // Jobs that are active without a lock are those of a worker that has crashed.
      await redis.rename('bull:stalled:wait', 'bull:stalled:active')
      const worker = new Worker('stalled', async () => {}, {
        connection,
        autorun: false,
        stalledInterval: 200,
      })
      await closedAfter(t, worker).startStalledCheckTimer()
      await eventually('the jobs wait', waitMs, async () => (await queue.getWaitingCount()) === count)
    }),
  )

  it(
    'BullMQ adds a flow with many children',
    undisturbed(1, async ({ t, connection }) => {
      const count = scale(1_000, 10_000)
      const children = times(count, () => ({ name: 'child', queueName: 'children' }))
      const flows = closedAfter(t, new FlowProducer({ connection }))
      const { job } = await flows.add({ name: 'parent', queueName: 'parents', children })
      assert.equal((await job.getDependenciesCount({ unprocessed: true })).unprocessed, count)
      assert.equal(await closedAfter(t, new Queue('children', { connection })).getWaitingCount(), count)
    }),
  )

  it(
    'a script that never ends only makes the writes of its shard wait',
    undisturbed(1, async ({ t, connection, redis }) => {
      const looping = assert.rejects(
        redis.eval("redis.call('set', 'loop', 1) while true do end", 0),
        /killed/i,
      )
      await sleep(500)
      const waiting = open(t, connection).incr('loop')
      // Longer than an election timeout. At full size, also longer than two timeouts of a call.
      await sleep(scale(2_000, 12_000))
      const killer = open(t, connection)
      await eventually('the script is killed', waitMs, () => killer.script('KILL'))
      await looping
      assert.equal(await waiting, 1)
    }),
  )

  // Database 1 is in one shard, and database 0 in all of them.
  for (const db of [1, 0]) {
    it(
      `a transaction with the most commands, in database ${db}`,
      undisturbed(db, async ({ redis }) => {
        const count = scale(10_001, 100_000)
        const replies = await exec(
          redis,
          times(count, i => ['set', `many:${i}`, `${i}`.padEnd(100), 'PX', 3_600_000]),
        )
        assert.deepEqual([replies.length, new Set(replies)], [count, new Set(['OK'])])
        assert.deepEqual(
          await redis.mget('many:0', `many:${count - 1}`),
          ['0', `${count - 1}`].map(each => each.padEnd(100)),
        )
      }),
    )

    it(
      `a command with the most arguments, in database ${db}`,
      undisturbed(db, async ({ redis }) => {
        const count = scale(50_000, 500_000)
        const pairs = times(count, i => [`${i}`, `${i}`]).flat()
        if (db === 1) assert.equal(await redis.call('ZADD', ['ranks', ...pairs]), count)
        else assert.equal(await redis.call('MSET', pairs), 'OK')
        assert.equal(
          await (db === 1 ? redis.zscore('ranks', count - 1) : redis.get(`${count - 1}`)),
          `${count - 1}`,
        )
      }),
    )

    it(
      `the largest reply, in database ${db}`,
      undisturbed(db, async ({ redis }) => {
        const count = scale(10, 64)
        const value = 'x'.repeat(mebibyte)
        const keys = times(count, i => `result:${i}`)
        await Promise.all(keys.map(key => (db === 1 ? redis.rpush('chord', value) : redis.set(key, value))))
        // Celery reads the results of a chord in a transaction.
        const read = db === 1 ? ['lrange', 'chord', 0, -1] : ['mget', ...keys]
        for (const reply of [await redis.call(`${read[0]}`, read.slice(1)), (await exec(redis, [read]))[0]])
          assert.equal((reply as string[]).filter(each => each === value).length, count)
      }),
    )
  }
})
