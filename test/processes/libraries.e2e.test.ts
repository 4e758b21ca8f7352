/** Unmodified Redis libraries on three nodes: a job queue, a lock and a rate limiter. */

import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { describe, it, type TestContext } from 'node:test'
import { FlowProducer, type Job, Queue, QueueEvents, Worker } from 'bullmq'
import { Redis } from 'ioredis'
import { RateLimiterRedis, RateLimiterRes } from 'rate-limiter-flexible'
import { shardOfDatabase } from '../../src/base/api/databases.ts'
import { shardingOf } from '../../src/base/api/slot.ts'
import { Cluster, eventually, fastFlags } from '../support/cluster-harness.ts'
import type { NodeProcess } from '../support/cluster-node.ts'
import { failoverOptions, portOfAddress } from '../support/redis-failover.ts'

interface Lock {
  extend(ms: number): Promise<Lock>
  unlock(): Promise<void>
}

/** The package has no type declarations. */
const Redlock = createRequire(import.meta.url)('redlock') as new (
  servers: readonly Redis[],
  options: { retryCount: number; retryDelay?: number; retryJitter?: number },
) => { lock(resource: string, ms: number): Promise<Lock> }

const shardCount = 4
const waitMs = 40_000
/** These locks and limits outlast every test. */
const longMs = 600_000

const at = (node: NodeProcess, db = 0) => ({ host: '127.0.0.1', port: portOfAddress(node.address), db })

function open(t: TestContext, node: NodeProcess, db = 0): Redis {
  // Without a listener, ioredis prints each failure to reconnect to a killed node.
  const redis = new Redis(at(node, db)).on('error', () => {})
  t.after(() => redis.disconnect())
  return redis
}

function closedAfter<T extends { close(): Promise<void> }>(t: TestContext, resource: T): T {
  t.after(() => resource.close())
  return resource
}

const limiterOn = (storeClient: Redis, points: number) =>
  new RateLimiterRedis({ storeClient, points, duration: longMs / 1_000 })

/** The limiter rejects with its result if the limit is reached, and with an error if the store fails. */
const isAllowed = (limiter: RateLimiterRedis, key: string): Promise<boolean> =>
  limiter.consume(key).then(
    () => true,
    (reason: unknown) => (reason instanceof RateLimiterRes ? false : Promise.reject(reason)),
  )

describe('Redis libraries on three nodes', () => {
  const hasOneReplica = process.env.TEST_REMOTE_SHARDS === '1'
  const flags = [...fastFlags, '--replication-factor', hasOneReplica ? '1' : '3']
  const shared = Cluster.shared({ shardCount, flags })
  // BullMQ's default key names have no hash tag, so its scripts cross shards in database 0.
  const databases = [1, 0]

  for (const db of databases) {
    it(
      `BullMQ orders, delays and retries jobs in database ${db}`,
      shared(async (cluster, t) => {
        const queue = closedAfter(t, new Queue('mail', { connection: at(cluster.node(1), db) }))
        const events = closedAfter(t, new QueueEvents('mail', { connection: at(cluster.node(2), db) }))
        await events.waitUntilReady()
        const jobs = [
          await queue.add('low', {}, { priority: 9 }),
          await queue.add('high', {}, { priority: 1 }),
          await queue.add('bouncing', {}, { priority: 20, attempts: 2 }),
        ]
        const started: string[] = []
        const send = async ({ name, attemptsMade: attemptCount }: Job) => {
          started.push(name)
          if (name === 'bouncing' && attemptCount === 0) throw new Error('mailbox full')
          return `sent ${name}`
        }
        closedAfter(t, new Worker('mail', send, { connection: at(cluster.node(3), db) }))
        const results = await Promise.all(jobs.map(job => job.waitUntilFinished(events, waitMs)))
        assert.deepEqual(results, ['sent low', 'sent high', 'sent bouncing'])
        assert.deepEqual(started, ['high', 'low', 'bouncing', 'bouncing'])

        const later = await queue.add('later', {}, { delay: 200 })
        assert.equal(await later.waitUntilFinished(events, waitMs), 'sent later')
        assert.ok((await queue.getJob(later.id!))!.processedOn! >= later.timestamp + 200)
        assert.deepEqual(await queue.getJobCounts('completed', 'failed'), { completed: 4, failed: 0 })
      }),
    )

    it(
      `BullMQ runs a parent job after its children in database ${db}`,
      shared(async (cluster, t) => {
        const flows = closedAfter(t, new FlowProducer({ connection: at(cluster.node(1), db) }))
        const children = [2, 3, 4].map(data => ({ name: 'square', queueName: 'squares', data }))
        await flows.add({ name: 'sum', queueName: 'sums', children })
        let squares: number[] | null = null
        const collect = async (job: Job) => {
          squares = Object.values(await job.getChildrenValues<number>())
        }
        const square = async (job: Job<number>) => job.data ** 2
        closedAfter(t, new Worker('sums', collect, { connection: at(cluster.node(2), db) }))
        closedAfter(t, new Worker('squares', square, { connection: at(cluster.node(3), db) }))
        await eventually('the parent job runs', waitMs, () => squares !== null)
        assert.deepEqual(new Set(squares), new Set([4, 9, 16]))
      }),
    )
  }

  it(
    'Redlock admits one holder at a time across nodes',
    shared(async (cluster, t) => {
      const turns = 4
      const takeTurns = async (node: NodeProcess) => {
        const redis = open(t, node)
        const redlock = new Redlock([redis], { retryCount: 2_000, retryDelay: 15, retryJitter: 10 })
        for (let turn = 0; turn < turns; turn++) {
          const lock = await redlock.lock('lock:total', longMs)
          // Two holders at once would lose an increment.
          await redis.set('total', Number(await redis.get('total')) + 1)
          await (await lock.extend(longMs)).unlock()
        }
      }
      await Promise.all(cluster.nodes.map(takeTurns))
      assert.equal(await open(t, cluster.node(1)).get('total'), String(turns * cluster.nodes.length))
    }),
  )

  it(
    'rate-limiter-flexible enforces one limit across nodes',
    shared(async (cluster, t) => {
      const limiters = cluster.nodes.map(node => limiterOn(open(t, node), 25))
      const requests = limiters.flatMap(limiter => Array.from({ length: 20 }, () => isAllowed(limiter, 'u7')))
      assert.equal((await Promise.all(requests)).filter(Boolean).length, 25)
      assert.equal((await limiters[0]!.get('u7'))?.consumedPoints, requests.length)
    }),
  )

  it(
    'acknowledged jobs, a held lock and a used limit survive kill -9 of their leader',
    { skip: hasOneReplica },
    shared(async (cluster, t) => {
      const { shards } = await cluster.settled()
      const { leader } = shards.find(
        ({ shardId }) => shardId === shardOfDatabase(1, shardingOf({ shardCount })),
      )!
      const victim = cluster.nodes.find(({ id }) => id === leader)!
      const survivor = cluster.nodes.find(node => node !== victim)!
      const before = open(t, victim, 1)
      await new Redlock([before], { retryCount: 0 }).lock('lock:report', longMs)
      assert.equal(await isAllowed(limiterOn(before, 1), 'u8'), true)

      // The clients start at the victim, so they also lose the replies to their calls in flight.
      const failover = failoverOptions(() => at(victim.isAwake ? victim : survivor).port)
      const jobCount = 40
      const queues = databases.map(db => {
        const connection = { ...failover, db }
        const processed = new Set<number>()
        // A job whose delivery was lost returns to the queue when its lock expires.
        const recovery = { lockDuration: 2_000, stalledInterval: 500, maxStalledCount: 100 }
        const record = async (job: Job<number>) => void processed.add(job.data)
        const worker = new Worker('orders', record, { connection, concurrency: 4, ...recovery })
        const queue = new Queue('orders', { connection })
        closedAfter(t, worker).on('error', () => {})
        closedAfter(t, queue).on('error', () => {})
        return { queue, processed }
      })
      let acknowledged = 0
      const produce = async ({ queue }: { queue: Queue }) => {
        for (let number = 0; number < jobCount; number++) {
          // The ID makes it safe for ioredis to resend the call.
          await queue.add('order', number, { jobId: `order-${number}` })
          if (++acknowledged === jobCount / 2) void victim.kill()
        }
      }
      await Promise.all(queues.map(produce))
      for (const { queue, processed } of queues) {
        await eventually(
          'all jobs complete',
          waitMs,
          async () => (await queue.getCompletedCount()) === jobCount,
        )
        assert.equal(processed.size, jobCount)
      }

      assert.equal(victim.isAwake, false)
      const after = open(t, survivor, 1)
      const redlock = new Redlock([after], { retryCount: 0 })
      await assert.rejects(redlock.lock('lock:report', longMs), { name: 'LockError' })
      await redlock.lock('lock:other', longMs)
      assert.equal(await isAllowed(limiterOn(after, 1), 'u8'), false)
    }),
  )
})
