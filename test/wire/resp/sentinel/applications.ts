/** Applications that write all the time through real Sentinel clients. They use database 1 and the master name `db1`. */
import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { createInterface } from 'node:readline'
import { setTimeout as delay } from 'node:timers/promises'
import { Queue, Worker } from 'bullmq'
import { Redis, type RedisOptions } from 'ioredis'
import { createSentinel } from 'redis'
import { eventually } from '../../../support/cluster-harness.ts'

const python = '/usr/bin/python3'
export const hasRedisPy = spawnSync(python, ['-c', 'import redis']).status === 0

const paceMs = 40
const waitMs = 40_000
let runs = 0
const ignore = () => {}

/** The settings that docs/guides/redis.md gives for a frozen node. */
const timeouts = {
  ioredis: { failoverDetector: true, sentinelCommandTimeout: 1_000, sentinelReconnectStrategy: () => 1_000 },
  nodeRedis: { pingInterval: 1_000, socket: { socketTimeout: 3_000 } },
  redisPy: ', socket_timeout=3',
}

const pythonProgram = (ports: readonly number[], prefix: string, options: string) => `
import itertools, time, redis.sentinel
sentinel = redis.sentinel.Sentinel([('127.0.0.1', port) for port in [${ports}]]${options})
master = sentinel.master_for('db1', db=1)
for number in itertools.count():
    try:
        master.sadd('redis-py', f'${prefix}{number}')
        print(f'${prefix}{number}', flush=True)
    except redis.RedisError:
        pass
    time.sleep(${paceMs / 1_000})
`

export class Applications {
  /** What each application has completed, and when it first did. */
  private readonly completed = new Map<string, Map<string, number>>()
  private readonly closers: (() => unknown)[] = []
  private readonly redis: Redis
  /** Keeps the IDs apart from those of earlier tests on the same cluster. */
  private readonly prefix = `run${++runs}-`
  private isWriting = true

  constructor(ports: readonly number[], hasTimeouts: boolean) {
    const sentinels = ports.map(port => ({ host: '127.0.0.1', port }))
    const connection = {
      sentinels,
      name: 'db1',
      db: 1,
      ...(hasTimeouts && timeouts.ioredis),
    } satisfies RedisOptions
    this.redis = new Redis(connection).on('error', ignore)
    this.closers.push(() => this.redis.disconnect())
    void this.repeat('ioredis', id => this.redis.sadd('ioredis', id))

    const nodeRedis = createSentinel({
      name: 'db1',
      sentinelRootNodes: sentinels,
      nodeClientOptions: { database: 1 },
      ...(hasTimeouts && { sentinelClientOptions: timeouts.nodeRedis }),
    }).on('error', ignore)
    const connected = nodeRedis.connect()
    this.closers.push(() => nodeRedis.destroy())
    void this.repeat('node-redis', id => connected.then(() => nodeRedis.sAdd('node-redis', id)))

    const queue = new Queue('jobs', { connection }).on('error', ignore)
    void this.repeat('BullMQ queue', jobId => queue.add('job', {}, { jobId }))
    const noteJob = this.recorder('BullMQ worker')
    // A job whose delivery is lost with the node runs again once it is stalled, which takes a minute by default.
    const stalling = { lockDuration: 2_000, stalledInterval: 1_000, maxStalledCount: 100 }
    const worker = new Worker('jobs', async job => noteJob(job.id!), {
      connection,
      concurrency: 4,
      ...stalling,
    })
    worker.on('error', ignore)
    this.closers.push(
      () => worker.close(true),
      () => queue.close(),
    )

    if (!hasRedisPy) return
    const program = pythonProgram(ports, this.prefix, hasTimeouts ? timeouts.redisPy : '')
    const child = spawn(python, ['-c', program], { stdio: ['ignore', 'pipe', 'inherit'] })
    const ended = once(child, 'close')
    createInterface(child.stdout).on('line', this.recorder('redis-py'))
    this.closers.push(() => child.kill() && ended)
  }

  /** Waits until each application has completed several more operations. Returns its longest pause since `sinceMs`. */
  async pausesMs(sinceMs = performance.now()): Promise<Record<string, number>> {
    const nowMs = performance.now()
    const pausesMs: Record<string, number> = {}
    for (const [name, completed] of this.completed) {
      const timesAfter = (ms: number) => [...completed.values()].filter(atMs => atMs > ms)
      await eventually(`${name} continues`, waitMs, () => timesAfter(nowMs).length >= 10)
      const gapsMs = timesAfter(sinceMs).map((atMs, i, all) => atMs - (all[i - 1] ?? sinceMs))
      pausesMs[name] = Math.round(Math.max(...gapsMs))
    }
    return pausesMs
  }

  /** Checks that every acknowledged write is stored, and that every acknowledged job runs. */
  async assertNothingLost(): Promise<void> {
    const idsOf = (name: string) => [...(this.completed.get(name)?.keys() ?? [])]
    for (const name of ['ioredis', 'node-redis', 'redis-py']) {
      const acknowledged = idsOf(name)
      const stored = new Set(await this.redis.smembers(name))
      assert.deepEqual(
        acknowledged.filter(id => !stored.has(id)),
        [],
        name,
      )
    }
    const [added, run] = [idsOf('BullMQ queue'), this.completed.get('BullMQ worker')!]
    await eventually('every job runs', waitMs, () => added.every(id => run.has(id)))
  }

  async close(): Promise<void> {
    this.isWriting = false
    await Promise.all(this.closers.map(close => close()))
  }

  private recorder(name: string): (id: string) => void {
    const completed = new Map<string, number>()
    this.completed.set(name, completed)
    return id => void completed.set(id, completed.get(id) ?? performance.now())
  }

  private async repeat(name: string, write: (id: string) => Promise<unknown>): Promise<void> {
    const note = this.recorder(name)
    for (let number = 0; this.isWriting; number++) {
      const id = `${this.prefix}${number}`
      await write(id).then(() => note(id), ignore)
      await delay(paceMs)
    }
  }
}
