/** The CPU time of one node per call on hashes, lists, sets and sorted sets, beside that of Redis and of another build. */
import { setTimeout as sleep } from 'node:timers/promises'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { hostLimits } from '../../../../src/cluster/shard/loop/host-options.ts'
import { median } from '../../../../src/tools/bench/against/ratio.ts'
import { cpuOf } from '../../../../src/tools/bench/own-process.ts'
import { portOfAddress } from '../../../support/redis-failover.ts'
import { spaceNeeded } from './disk-space.ts'
import { MeasuredRedis } from './measured-redis.ts'
import { durableRedis } from './queue-stores.ts'
import { type Context, type Suite, type SuiteResult, withCluster } from './suite.ts'

interface Server {
  readonly port: number
  readonly pid: number
}

const keys = 200
const pipelined = 16
const random = new Prng(1)
const times = <Item>(count: number, itemOf: (i: number) => Item) =>
  Array.from({ length: count }, (_, i) => itemOf(i))
const element = (i: number) => `value-${i}-`.padEnd(32, 'v')
const some = (prefix: string) => prefix + random.below(keys)
const fields = times(20, i => [`field${i}`, element(i)]).flat()

/** By name: a call, and how its reply starts. */
const calls: Readonly<Record<string, readonly [words: () => string[], head: string]>> = {
  'HGETALL of 20 fields': [() => ['HGETALL', some('hash')], '*40'],
  'LRANGE of 100': [() => ['LRANGE', some('list'), '0', '-1'], '*100'],
  'SMEMBERS of 100': [() => ['SMEMBERS', some('set')], '*100'],
  'ZRANGE of 100 among 1,000': [() => ['ZRANGE', some('zset'), '400', '499', 'WITHSCORES'], '*200'],
  'ZRANK among 1,000': [() => ['ZRANK', some('zset'), element(700)], ':700'],
  'LREM through 4,000': [() => ['LREM', 'long', '0', 'absent'], ':0'],
  'HSET of 20 fields, new key': [
    () => ['HSET', `new${random.uint32()}-${random.uint32()}`, ...fields],
    ':20',
  ],
  'ZINCRBY among 1,000': [() => ['ZINCRBY', some('zset'), '77', element(random.below(keys))], '$'],
}

export const collections: Suite = {
  name: 'collections',
  summary: 'CPU time per call on collections, compared with Redis and --baseline',
  spaceNeeded: () => spaceNeeded(3),
  async run(context) {
    const { program, options } = context
    const mains = [program.at(-1)!, ...(options.baselinePath === null ? [] : [options.baselinePath])]
    const redis = await durableRedis()
    try {
      return await withNodes(context, mains, [redis], servers => compare(context, servers))
    } finally {
      await redis.stop()
    }
  },
}

function withNodes(
  context: Context,
  [main, ...later]: readonly string[],
  started: readonly Server[],
  use: (servers: readonly Server[]) => Promise<SuiteResult>,
): Promise<SuiteResult> {
  if (main === undefined) return use(started)
  return withCluster(
    { ...context, program: [...context.program.slice(0, -1), main] },
    { nodes: 1 },
    cluster => {
      const { address, process } = cluster.nodes[0]!
      return withNodes(context, later, [...started, { port: portOfAddress(address), pid: process.pid }], use)
    },
  )
}

/** The servers are Redis, this build and any baseline. */
async function compare(
  { options, print, signal }: Context,
  servers: readonly Server[],
): Promise<SuiteResult> {
  for (const server of servers) await fill(server)
  print('waiting until checkpoints have moved the rows out of memory')
  await sleep(1.5 * hostLimits.checkpointAgeMsMax, null, { signal })
  const measured: number[][] = []
  for (const name of Object.keys(calls)) {
    const runs = servers.map((): number[] => [])
    for (const server of servers) await cpuPerCall(server, name, options.warmUpMs)
    for (let round = 0; round < options.rounds; round++)
      for (const [i, server] of servers.entries())
        runs[i]!.push(await cpuPerCall(server, name, options.durationMs))
    measured.push(runs.map(each => median(each)!))
    print(`${name}: ${measured.at(-1)![1]!.toFixed(1)} µs`)
    signal.throwIfAborted()
  }
  const means = servers.map((_, i) =>
    Math.exp(measured.reduce((sum, row) => sum + Math.log(row[i]!), 0) / measured.length),
  )
  const rows = [...Object.keys(calls), 'Geometric mean'].map((name, i) => {
    const [redis, ours, baseline] = (measured[i] ?? means) as [number, number, number?]
    return [
      name,
      ours,
      redis,
      ours / redis,
      baseline ?? null,
      baseline === undefined ? null : ours / baseline,
    ]
  })
  const head = ['call', 'current', 'Redis', 'ratio to Redis', 'baseline', 'ratio to baseline']
  return {
    tables: [{ caption: 'CPU time of all threads of one server per call, in µs', head, rows }],
    charts: [],
    notes: [
      `Figures are medians of ${options.rounds} alternating runs, with ${pipelined} calls per round trip.`,
    ],
    data: measured,
  }
}

async function fill({ port }: Server): Promise<void> {
  const client = await MeasuredRedis.open(port)
  for (let key = 0; key < keys; key++)
    await client.call(
      ['HSET', `hash${key}`, ...fields],
      ['RPUSH', `list${key}`, ...times(100, element)],
      ['SADD', `set${key}`, ...times(100, element)],
      ['ZADD', `zset${key}`, ...times(1_000, i => [`${i}`, element(i)]).flat()],
    )
  await client.call(['RPUSH', 'long', ...times(4_000, element)])
  client.close()
}

async function cpuPerCall({ port, pid }: Server, name: string, durationMs: number): Promise<number> {
  const [wordsOf, expected] = calls[name]!
  const client = await MeasuredRedis.open(port)
  const before = cpuOf(pid)!
  let count = 0
  try {
    for (const endMs = performance.now() + durationMs; performance.now() < endMs; count += pipelined) {
      const { head } = await client.call(...times(pipelined, wordsOf))
      if (!head.startsWith(expected)) throw new Error(`${name} has returned ${head}`)
    }
  } finally {
    client.close()
  }
  return (1e6 * (cpuOf(pid)! - before)) / count
}
