/** Jobs per second through one BullMQ queue, from `add` to completion, in alternating runs on Roundhouse and Redis. */
import { setTimeout as sleep } from 'node:timers/promises'
import { type Job, Queue, Worker } from 'bullmq'
import type { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { portOfAddress } from '../../../support/redis-failover.ts'
import { cellText } from './markdown.ts'
import { durableRedis, leaderOfQueue } from './queue-stores.ts'
import { type Context, defaultShardCount, type SuiteResult, withCluster } from './suite.ts'

export const rateParts = ['rate', 'rate-sharded']

/** The number of jobs between `add` and completion. */
const inFlight = 100
const concurrency = 50
/** A new node runs slowly until its code is compiled. Later runs only wait until the worker has filled its slots. */
const firstWarmUpJobs = 1_500
const pollMs = 50
const targets = { oneShardRatio: 0.25, shardedPerSecond: 100 }
export const queueName = 'rate'
const payload = 'x'.repeat(128)

interface Side {
  readonly name: string
  readonly port: number
  readonly db: number
  /** Jobs per second in each round. */
  readonly rates: number[]
}

export async function measureRates(context: Context): Promise<SuiteResult> {
  const { options, print } = context
  const redis = await durableRedis()
  const theirs: Side = { name: 'Redis, `appendfsync always`, no replica', port: redis.port, db: 0, rates: [] }
  const sides = await withCluster(context, { shardCount: defaultShardCount }, async cluster => {
    const all = [theirs, ...(await sidesOf(cluster, options.queueParts))]
    for (let round = 1; round <= options.rounds; round++)
      for (const side of all) {
        const rate = await rateOf(context, side, round === 1 ? firstWarmUpJobs : inFlight)
        print(`round ${round}, ${side.name}: ${Math.round(rate)} jobs per second`)
        side.rates.push(rate)
      }
    return all
  }).finally(() => redis.stop())
  const mean = ({ rates }: Side) => rates.reduce((sum, rate) => sum + rate) / rates.length
  return {
    tables: [
      {
        caption:
          `One BullMQ queue with default key names, ${inFlight} jobs in flight, one worker with concurrency ` +
          `${concurrency}; means of ${options.rounds} alternating runs of ${cellText(options.queueMs / 1_000)} s`,
        head: ['store', 'jobs/s', 'ratio to Redis'],
        rows: sides.map(side => [side.name, mean(side), mean(side) / mean(theirs)]),
      },
    ],
    charts: [],
    notes: [
      `Roundhouse has 3 nodes. The targets are ${targets.oneShardRatio} × Redis in one shard (database 1) and ` +
        `${targets.shardedPerSecond} jobs per second across shards (database 0).`,
    ],
    data: sides.map(({ name, rates }) => ({ name, rates })),
  }
}

async function sidesOf(cluster: OwnCluster, parts: readonly string[]): Promise<Side[]> {
  const sides: Side[] = []
  const add = (name: string, address: string, db: number) =>
    sides.push({ name: `Roundhouse, ${name}`, port: portOfAddress(address), db, rates: [] })
  if (parts.includes('rate')) {
    const leader = await leaderOfQueue(cluster, 1, queueName)
    add('database 1, through its leader', leader.address, 1)
    add('database 1, through a follower', cluster.nodes.find(node => node !== leader)!.address, 1)
  }
  if (parts.includes('rate-sharded')) add('database 0', cluster.nodes[0]!.address, 0)
  return sides
}

function rateOf({ options, signal }: Context, side: Side, warmUpJobs: number): Promise<number> {
  return whileJobsRun(side, signal, async completed => {
    while (completed() < warmUpJobs) await sleep(pollMs, null, { signal })
    const [before, startMs] = [completed(), performance.now()]
    await sleep(options.queueMs)
    return (1_000 * (completed() - before)) / (performance.now() - startMs)
  })
}

/** Runs a closed loop, in which each producer adds a job and waits for its completion. Any error fails the run. */
export async function whileJobsRun<Result>(
  { port, db }: Pick<Side, 'port' | 'db'>,
  signal: AbortSignal,
  observe: (completed: () => number) => Promise<Result>,
  beforeJob?: () => Promise<void>,
): Promise<Result> {
  const connection = { host: '127.0.0.1', port, db }
  const queue = new Queue(queueName, { connection, defaultJobOptions: { removeOnComplete: true } })
  const worker = new Worker(queueName, async () => {}, { connection, concurrency })
  const wakers: (() => void)[] = []
  let completed = 0
  let isOver = false
  worker.on('completed', (job: Job<{ producer: number }>) => {
    completed++
    wakers[job.data.producer]!()
  })
  const produce = async (producer: number) => {
    while (!isOver) {
      await beforeJob?.()
      const done = new Promise<void>(resolve => (wakers[producer] = resolve))
      await queue.add('job', { producer, payload })
      await done
    }
  }
  const count = async () => {
    const result = await observe(() => completed)
    isOver = true
    return result
  }
  const finished = new AbortController()
  const failed = new Promise<never>((_, reject) => {
    queue.on('error', reject)
    worker.on('error', reject)
    signal.addEventListener('abort', () => reject(signal.reason as Error), { signal: finished.signal })
  })
  try {
    const producers = Array.from({ length: inFlight }, (_, producer) => produce(producer))
    const [result] = await Promise.race([Promise.all([count(), ...producers]), failed])
    return result
  } finally {
    isOver = true
    finished.abort()
    await Promise.all([worker.close(), queue.close()])
  }
}
