/** `import URL --follow`: the rate of the first copy, the lag under load, the drain and the process's memory. */
import { Queue, Worker } from 'bullmq'
import { amount } from '../../../../src/base/lib/plural.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { Importer } from '../../../backup/import/follow/importer.ts'
import { RealRedis, RedisConnection } from '../../../core/commands/redis/real-redis.ts'
import { portOfAddress } from '../../../support/redis-failover.ts'
import { spaceNeeded } from './disk-space.ts'
import { memoryOfProcess } from './memory.ts'
import { pause } from './pause.ts'
import { type Cell, type Context, eachOf, type Suite, withCluster } from './suite.ts'

const targets = { keysPerSecond: 5_000, behindS: 5, drainS: 5, memoryMib: 256 }
const writesPerSecond = 2_000
const jobsPerSecond = 200
const tickMs = 50
const reportEveryMs = 10_000
const catchUpMs = 120_000
const hourMs = 3_600_000
const value = 'v'.repeat(64)
/** The command that creates a small key of each type. */
const creators: Readonly<Record<string, readonly string[]>> = {
  string: ['SET', value],
  hash: ['HSET', 'a', value, 'b', '1', 'c', '2'],
  list: ['RPUSH', value, 'b', 'c'],
  set: ['SADD', value, 'b', 'c'],
  zset: ['ZADD', '1', value, '2', 'b', '3', 'c'],
  stream: ['XADD', '*', 'a', value],
}

const plurals: Readonly<Record<string, string>> = { hash: 'hashes', zset: 'sorted sets' }

type Kind = 'Redis' | 'Roundhouse'

interface Pair {
  readonly kind: Kind
  readonly source: RedisConnection
  readonly port: number
  readonly target: RedisConnection
  readonly targetPort: number
  run(...flags: string[]): Importer
  nodesCpuS(): number
}

export const follow: Suite = {
  name: 'follow',
  summary: 'Importing from a Redis or a cluster that is in use',
  limitMs: 3 * hourMs,
  spaceNeeded: ({ followKeys, followNodes }) => spaceNeeded(followNodes, Math.max(...followKeys), 150),
  async run(context) {
    const { followKeys, followTypeKeys, followJobs } = context.options
    const rates = followTypeKeys === 0 ? [] : await withPair(context, 'Redis', pair => ratesOf(context, pair))
    const loads: Cell[][] = []
    const cases = [
      ...followKeys.map(keys => ['Redis', keys] as const),
      ['Roundhouse', followKeys[0]!] as const,
    ].filter(([kind]) => context.options.followSources.includes(kind.toLowerCase()))
    const missing = await eachOf(context, cases, String, async ([kind, keys]) => {
      loads.push([kind, ...(await withPair(context, kind, pair => underLoad(context, pair, keys)))])
    })
    const tables = [
      {
        caption: `The first copy of ${followTypeKeys.toLocaleString('en')} small keys`,
        head: ['type', 'keys/s', 'importer’s CPU µs/key', 'nodes’', `at least ${targets.keysPerSecond}`],
        rows: rates,
      },
      {
        caption: `${writesPerSecond} writes per second, and a BullMQ queue with ${followJobs.toLocaleString('en')} waiting jobs`,
        head: [
          'source',
          'keys',
          'first copy, keys/s',
          'behind p50, s',
          'behind p99, s',
          'queue behind at most, s',
          'importer’s cores',
          'nodes’',
          'drain, s',
          'peak MiB',
          'targets',
        ],
        rows: loads,
      },
    ]
    const notes = [
      `The destination has ${amount(context.options.followNodes, 'node')} and 64 shards, and a Roundhouse source has one node and 8. A rate includes the start of the process. The queue gains and completes ${jobsPerSecond} jobs per second. The lag is the time until a new small key can be read from the destination, sampled every ${tickMs} ms once the import prints "following", or ${catchUpMs / 1_000} s after the first copy. That of the queue is the time until its list, sorted set and stream have the same newest element. The memory is the importer's peak resident size, and --compare finds no difference after the drain.`,
      `The targets are under ${targets.behindS} s behind at all times, a drain under ${targets.drainS} s, and at most ${targets.memoryMib} MiB.`,
    ]
    return { tables, charts: [], notes, missing, data: { rates, loads } }
  },
}

const verdict = (isMet: boolean) => (isMet ? 'met' : 'missed')

async function withPair<T>(context: Context, kind: Kind, work: (pair: Pair) => Promise<T>): Promise<T> {
  if (kind === 'Roundhouse')
    return await withCluster(context, { nodes: 1, shardCount: 8 }, ({ nodes }) =>
      withTarget(context, kind, portOfAddress(nodes[0]!.address), work),
    )
  const redis = await RealRedis.start()
  if (redis === null) throw new Error('redis-server is not in PATH')
  return await withTarget(context, kind, redis.port, work).finally(() => redis.stop())
}

async function withTarget<T>(context: Context, kind: Kind, port: number, work: (pair: Pair) => Promise<T>) {
  return await withCluster(context, { nodes: context.options.followNodes }, async cluster => {
    const { address } = cluster.nodes[0]!
    const [source, target] = [
      await RedisConnection.open(port),
      await RedisConnection.open(portOfAddress(address)),
    ]
    const importers: Importer[] = []
    const run = (...flags: string[]) => {
      importers.push(
        new Importer(context.program, address, `${kind.toLowerCase()}://127.0.0.1:${port}`, ...flags),
      )
      return importers.at(-1)!
    }
    const nodesCpuS = () => cluster.nodes.reduce((sum, { process }) => sum + (process.cpuS() ?? 0), 0)
    const printed = new Set<string>()
    const timer = setInterval(() => {
      const lines = importers.at(-1)?.output.trimEnd().split('\n') ?? ['filling']
      for (const line of lines.filter(each => each.startsWith('retrying') && !printed.has(each))) {
        printed.add(line)
        context.print(line)
      }
      context.print(lines.at(-1)!)
    }, reportEveryMs)
    const abort = () => importers.map(importer => importer.kill())
    context.signal.addEventListener('abort', abort)
    try {
      return await work({ kind, source, port, target, targetPort: portOfAddress(address), run, nodesCpuS })
    } finally {
      clearInterval(timer)
      context.signal.removeEventListener('abort', abort)
      await Promise.all(abort())
      source.close()
      target.close()
    }
  })
}

/** `onFilled` runs just before the import starts. */
async function firstCopy(
  { print, signal }: Context,
  pair: Pair,
  type: string,
  keys: number,
  onFilled: () => unknown = () => {},
) {
  const [command, ...args] = creators[type]!
  const script = `for i = ARGV[1], ARGV[2] do redis.call('${command}', '${type}:' .. i, unpack(ARGV, 3)) end`
  // A script would be one transaction across all shards of a cluster.
  for (let first = 0; pair.kind === 'Roundhouse' && first < keys; first += 2_000) {
    signal.throwIfAborted()
    const create = (_: unknown, i: number) => pair.source.call([command!, `${type}:${first + i}`, ...args])
    await Promise.all(Array.from({ length: Math.min(2_000, keys - first) }, create))
  }
  for (let first = 0; pair.kind === 'Redis' && first < keys; first += 100_000) {
    signal.throwIfAborted()
    const last = Math.min(keys, first + 100_000) - 1
    const reply = await pair.source.call(['EVAL', script, '0', `${first}`, `${last}`, ...args])
    if (reply !== null) throw new Error(String(reply))
  }
  onFilled()
  const startedMs = performance.now()
  const nodesCpuS = pair.nodesCpuS()
  const importer = pair.run('--follow', '--overwrite')
  await importer.prints(/^(following|lagging)/m, hourMs)
  const perSecond = (keys * 1_000) / (performance.now() - startedMs)
  const cpuUs = [importer.cpuS() ?? 0, pair.nodesCpuS() - nodesCpuS].map(seconds => (seconds * 1e6) / keys)
  const cost = `${cpuUs.map(Math.round).join(' + ')} µs of CPU per key`
  print(`${keys} keys of type ${type}: ${Math.round(perSecond)} per second, ${cost}`)
  return { importer, perSecond, cpuUs }
}

async function ratesOf(context: Context, pair: Pair): Promise<Cell[][]> {
  const rows: Cell[][] = []
  for (const type of Object.keys(creators)) {
    const { importer, perSecond, cpuUs } = await firstCopy(
      context,
      pair,
      type,
      context.options.followTypeKeys,
    )
    rows.push([plurals[type] ?? `${type}s`, perSecond, ...cpuUs, verdict(perSecond >= targets.keysPerSecond)])
    await importer.drain()
    // Without its records, the next import leaves these keys in the destination.
    await pair.source.call(['FLUSHALL'])
    for (const line of ['SELECT 15', 'FLUSHDB', 'SELECT 0']) await pair.target.call(line.split(' '))
  }
  return rows
}

async function underLoad(context: Context, pair: Pair, keys: number): Promise<Cell[]> {
  const { options, signal, print } = context
  const { source, target } = pair
  const connection = { host: '127.0.0.1', port: pair.port, db: 1 }
  const queue = new Queue('jobs', { connection })
  const add = (count: number) =>
    queue.addBulk(Array.from({ length: count }, () => ({ name: 'job', data: { value } })))
  const limiter = { max: jobsPerSecond / 10, duration: 100 }
  const worker = new Worker('jobs', async () => {}, { connection, limiter, concurrency: 10, autorun: false })
  const random = new Prng(1)
  let isLoaded = true
  const load = async () => {
    void worker.run()
    for (let dueMs = performance.now(); isLoaded; dueMs += tickMs) {
      await pause(Math.max(0, dueMs - performance.now()), signal)
      const writes = Array.from({ length: (writesPerSecond * tickMs) / 1_000 }, () =>
        source.call(['SET', `string:${random.below(keys)}`, `${dueMs}`.padEnd(value.length)]),
      )
      await Promise.all([...writes, add((jobsPerSecond * tickMs) / 1_000)])
    }
  }
  let loading = Promise.resolve()
  const stopLoad = async () => {
    isLoaded = false
    await loading.finally(() => Promise.all([worker.close(), queue.close()]))
  }
  try {
    for (let left = options.followJobs; left > 0; left -= 1_000) await add(Math.min(left, 1_000))
    const startLoad = () => {
      loading = load()
      loading.catch(() => {})
    }
    const { importer, perSecond } = await firstCopy(
      context,
      pair,
      'string',
      keys,
      () => options.isFirstCopyLoaded && startLoad(),
    )
    if (!options.isFirstCopyLoaded) startLoad()
    await importer.prints(/^following/m, catchUpMs).catch(() => print('the import does not catch up'))
    const cpuS = () => [importer.cpuS() ?? 0, pair.nodesCpuS()] as const
    const [before, startedMs] = [cpuS(), performance.now()]
    const [lagS, queueS] = await Promise.all([lagsOf(context, source, target), queueLagOf(context, pair)])
    const cores = cpuS().map(
      (seconds, i) => ((seconds - before[i]!) * 1_000) / (performance.now() - startedMs),
    )
    await stopLoad()
    let peakMib = 0
    const timer = setInterval(() => {
      peakMib = memoryOfProcess(importer.pid)?.mostMib ?? peakMib
    }, 20)
    const stoppedMs = performance.now()
    await importer.drain().finally(() => clearInterval(timer))
    const drainS = (performance.now() - stoppedMs) / 1_000
    print(
      `behind at most ${lagS.at(-1)!.toFixed(1)} s, the queue ${queueS.toFixed(1)} s, drained in ${drainS.toFixed(1)} s with a peak of ${Math.round(peakMib)} MiB; comparing`,
    )
    const comparison = pair.run('--compare')
    if ((await comparison.ended).code !== 0) throw new Error(comparison.lastLines())
    print(comparison.lastLines())
    const [p50, p99] = [0.5, 0.99].map(share => lagS[Math.floor(share * lagS.length)]!) as [number, number]
    const isMet =
      Math.max(lagS.at(-1)!, queueS) < targets.behindS &&
      drainS < targets.drainS &&
      peakMib <= targets.memoryMib
    return [keys, perSecond, p50, p99, queueS, ...cores, drainS, peakMib, verdict(isMet)]
  } finally {
    await stopLoad()
  }
}

/** Returns the longest time in seconds until the destination had the newest element of one of the queue's large keys. */
async function queueLagOf({ options, signal }: Context, pair: Pair): Promise<number> {
  const sides = await Promise.all([pair.port, pair.targetPort].map(port => RedisConnection.open(port)))
  await Promise.all(sides.map(side => side.call(['SELECT', '1'])))
  // These numbers only grow.
  const newest = (side: RedisConnection) =>
    Promise.all([
      side.call(['LINDEX', 'bull:jobs:wait', '0']).then(Number),
      side.call(['ZCARD', 'bull:jobs:completed']).then(Number),
      side
        .call(['XREVRANGE', 'bull:jobs:events', '+', '-', 'COUNT', '1'])
        .then(reply => Number.parseInt(String(reply), 10) || 0),
    ])
  let waiting: (readonly [atMs: number, numbers: readonly number[]])[] = []
  let mostMs = 0
  try {
    for (
      const untilMs = performance.now() + options.followMs;
      performance.now() < untilMs;
      await pause(4 * tickMs, signal)
    ) {
      waiting.push([performance.now(), await newest(sides[0]!)])
      const copied = await newest(sides[1]!)
      mostMs = Math.max(mostMs, performance.now() - waiting[0]![0])
      waiting = waiting.filter(([, numbers]) => numbers.some((number, i) => number > copied[i]!))
    }
  } finally {
    for (const side of sides) side.close()
  }
  return mostMs / 1_000
}

/** Returns the seconds until each of a series of new keys is in the destination, in ascending order. */
async function lagsOf({ options, signal }: Context, source: RedisConnection, target: RedisConnection) {
  const lagS: number[] = []
  const waiting = new Map<string, number>()
  const untilMs = performance.now() + options.followMs
  for (let probe = 0; performance.now() < untilMs || waiting.size > 0; probe++) {
    if (performance.now() < untilMs) {
      waiting.set(`probe:${probe}`, performance.now())
      await source.call(['SET', `probe:${probe}`, '1'])
    }
    await pause(tickMs, signal)
    const check = async ([key, writtenMs]: [string, number]) => {
      if ((await target.call(['GET', key])) !== '1') return
      lagS.push((performance.now() - writtenMs) / 1_000)
      waiting.delete(key)
    }
    await Promise.all([...waiting].map(check))
  }
  return lagS.sort((a, b) => a - b)
}
