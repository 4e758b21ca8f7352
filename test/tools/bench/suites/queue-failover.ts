/**
 * Counts the acknowledged BullMQ jobs that a store loses in failovers. The jobs are added in phases. Each phase has one
 * fault in its middle, under full load, and the next phase starts when the store has its redundancy back.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { type Job, Queue, Worker } from 'bullmq'
import type { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { type RealRedis, RedisConnection } from '../../../core/commands/redis/real-redis.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { failoverOptions, portOfAddress } from '../../../support/redis-failover.ts'
import { cellText } from './markdown.ts'
import { durableRedis, leaderOfQueue } from './queue-stores.ts'
import { type Context, eachOf, type SuiteResult, withCluster } from './suite.ts'

export const failoverParts = ['failover', 'failover-sharded', 'failover-redis']

const queueName = 'failover'
const producers = 50
/**
 * A job whose delivery was lost returns to the queue when its lock expires. A worker fills its slots one by one before it
 * starts any job, so the lock must outlast that many calls, also while they are slow.
 */
const workerOptions = { concurrency: 20, lockDuration: 15_000, stalledInterval: 1_000, maxStalledCount: 100 }
const pollMs = 200
/** Counting starts when the queue is empty, or when no job has finished for this long. */
const stuckMs = 30_000
const syncMsMax = 30_000

interface Store {
  readonly db: number
  /** Returns the port for a client's next connection. */
  readonly portOf: () => number
  /** Each fault resolves when the store has recovered from it. */
  readonly faults: readonly (() => Promise<void>)[]
}

interface Outcome {
  readonly acknowledged: number
  /** Acknowledged jobs that the store does not list as completed at the end. */
  readonly notCompleted: number
  /** Acknowledged jobs that no worker ever received. */
  readonly neverRun: number
  readonly runAgain: number
  /** Calls of `add` that returned an error. */
  readonly rejected: number
  readonly seconds: number
}

export async function measureFailovers(context: Context): Promise<SuiteResult> {
  const onCluster = (db: number) => () =>
    withCluster(context, {}, cluster => runJobs(context, storeOf(context, cluster, db)))
  const cases = [
    { part: 'failover', name: 'Roundhouse, database 1', run: onCluster(1) },
    { part: 'failover-sharded', name: 'Roundhouse, database 0', run: onCluster(0) },
    { part: 'failover-redis', name: 'Redis with a replica', run: () => onRedis(context) },
  ].filter(({ part }) => context.options.queueParts.includes(part))
  const data: (Outcome & { name: string; part: string })[] = []
  const missing = await eachOf(
    context,
    cases,
    ({ name }) => name,
    async ({ name, part, run }) => void data.push({ name, part, ...(await run()) }),
  )
  for (const { name, part, notCompleted, neverRun } of data)
    if (part !== 'failover-redis' && notCompleted + neverRun > 0)
      missing.push(`a run without losses: ${name} did not complete every acknowledged job`)
  return {
    tables: [
      {
        caption: `${cellText(context.options.queueJobs)} BullMQ jobs from ${producers} producers, with three failovers`,
        head: ['store', 'acknowledged', 'not completed', 'never run', 'run again', 'add failed', 'seconds'],
        rows: data.map(each => [
          each.name,
          each.acknowledged,
          each.notCompleted,
          each.neverRun,
          each.runAgain,
          each.rejected,
          each.seconds,
        ]),
      },
    ],
    charts: [],
    notes: [
      'In Roundhouse, the leader of the queue is killed with SIGKILL and restarted three times, and a fourth node joins.',
      'In Redis, the primary is killed with SIGKILL three times, and its synchronized replica is promoted at once. ' +
        'Both have `appendfsync always`. They replicate over loopback, so the replica lags less than on a network.',
    ],
    missing,
    data,
  }
}

function storeOf({ print }: Context, cluster: OwnCluster, db: number): Store {
  let connections = 0
  const portOf = () => {
    const running = cluster.nodes.filter(({ process }) => process.isRunning)
    return portOfAddress((running[connections++ % running.length] ?? cluster.nodes[0]!).address)
  }
  const killLeader = async () => {
    const { id } = await leaderOfQueue(cluster, db, queueName)
    print(`killing ${id}`)
    await cluster.kill(id)
    await eventually('another node leads the queue', syncMsMax, async () => {
      return (await leaderOfQueue(cluster, db, queueName)).id !== id
    })
    cluster.restart(id)
    await cluster.ready()
  }
  const join = async () => {
    print(`${(await cluster.addNode()).id} joins`)
    await cluster.ready()
  }
  return { db, portOf, faults: [killLeader, killLeader, join, killLeader] }
}

async function onRedis(context: Context): Promise<Outcome> {
  const started: RealRedis[] = []
  const start = async (...flags: readonly string[]) => {
    const redis = await durableRedis('--repl-diskless-sync-delay', '0', ...flags)
    started.push(redis)
    return redis
  }
  const call = async ({ port }: RealRedis, ...words: readonly string[]) => {
    const connection = await RedisConnection.open(port)
    return String(await connection.call(words).finally(() => connection.close()))
  }
  const replicaOf = async (primary: RealRedis) => {
    const replica = await start('--replicaof', '127.0.0.1', String(primary.port))
    // Redis starts to stream writes only after the replica's first acknowledgment, which WAIT observes.
    await eventually('the replica is synchronized', syncMsMax, async () => {
      const connection = await RedisConnection.open(primary.port)
      void connection.call(['INCR', 'probe']).catch(() => {})
      return (await connection.call(['WAIT', '1', '1000']).finally(() => connection.close())) === 1
    })
    return replica
  }
  try {
    let primary = await start()
    let replica = await replicaOf(primary)
    const failOver = async () => {
      context.print('killing the Redis primary')
      await primary.stop('SIGKILL')
      await call(replica, 'REPLICAOF', 'NO', 'ONE')
      primary = replica
      replica = await replicaOf(primary)
    }
    return await runJobs(context, {
      db: 0,
      portOf: () => primary.port,
      faults: [failOver, failOver, failOver],
    })
  } finally {
    await Promise.all(started.map(redis => redis.stop('SIGKILL')))
  }
}

async function runJobs({ options, print, signal }: Context, { db, portOf, faults }: Store): Promise<Outcome> {
  const connection = { ...failoverOptions(portOf), db }
  const runs = new Map<string, number>()
  const record = async ({ id }: Job) => void runs.set(id!, (runs.get(id!) ?? 0) + 1)
  // Both emit an error for each broken connection.
  const queue = new Queue(queueName, { connection }).on('error', () => {})
  const worker = new Worker(queueName, record, { connection, ...workerOptions }).on('error', () => {})
  const acknowledged: string[] = []
  const rejections: string[] = []
  let next = 0
  const startMs = performance.now()
  try {
    for (const [phase, fault] of faults.entries()) {
      const end = Math.round((options.queueJobs * (phase + 1)) / faults.length)
      const middle = Math.floor((next + end) / 2)
      let recovered = Promise.resolve()
      const produce = async () => {
        while (next < end && !signal.aborted) {
          if (next === middle) {
            recovered = fault()
            // A failure is reported below, after the producers have finished.
            recovered.catch(() => {})
          }
          // The ID makes it safe for ioredis to resend the call.
          const jobId = `job-${next++}`
          await queue.add('job', {}, { jobId }).then(
            () => acknowledged.push(jobId),
            (error: Error) => rejections.push(error.message),
          )
        }
      }
      await Promise.all(Array.from({ length: producers }, produce))
      await recovered
      signal.throwIfAborted()
      print(`${acknowledged.length} jobs acknowledged, ${runs.size} run`)
    }
    for (const message of new Set(rejections)) print(`add failed: ${message}`)
    await drained(queue, signal)
    const completed = new Set(await queue.getRanges(['completed'], 0, -1))
    return {
      acknowledged: acknowledged.length,
      notCompleted: acknowledged.filter(id => !completed.has(id)).length,
      neverRun: acknowledged.filter(id => !runs.has(id)).length,
      runAgain: [...runs.values()].filter(count => count > 1).length,
      rejected: rejections.length,
      seconds: (performance.now() - startMs) / 1_000,
    }
  } finally {
    await Promise.all([worker.close(true), queue.close()])
  }
}

async function drained(queue: Queue, signal: AbortSignal): Promise<void> {
  let min = Number.POSITIVE_INFINITY
  for (let untilMs = performance.now() + stuckMs; performance.now() < untilMs; ) {
    const left = await queue.getJobCountByTypes('waiting', 'active')
    if (left === 0) return
    if (left < min) [min, untilMs] = [left, performance.now() + stuckMs]
    await sleep(pollMs, undefined, { signal })
  }
}
