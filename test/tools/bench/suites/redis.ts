/**
 * Runs `redis-benchmark` alternately against three nodes and against a Redis Cluster of three masters that sync every
 * write.
 */
import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { freePort, RealRedis } from '../../../core/commands/redis/real-redis.ts'
import { spaceNeeded } from './disk-space.ts'
import { EmptyRedis } from './empty-redis.ts'
import type { Cell, Context, Suite } from './suite.ts'

const load = '-c 50 -r 100000 -d 128'
/** Each case has enough calls to run for a few seconds. The first case runs twice, once as a warm-up. */
const cases = [
  { command: 'SET', pipeline: 16, calls: 60_000 },
  { command: 'SET', pipeline: 1, calls: 25_000 },
  { command: 'GET', pipeline: 16, calls: 250_000 },
  { command: 'GET', pipeline: 1, calls: 60_000 },
]

type Case = (typeof cases)[number]

export const redis: Suite = {
  name: 'redis',
  summary: 'redis-benchmark, compared with Redis Cluster',
  spaceNeeded: () => 2 * spaceNeeded(3, 400_000, 150),
  async run(context) {
    const { program, signal } = context
    const theirs = await RealRedis.cluster('--appendonly', 'yes', '--appendfsync', 'always')
    const empty = await EmptyRedis.start()
    try {
      const ports = await Promise.all(theirs.map(freePort))
      const flagsOf = (id: string) => ['--redis-cluster-port', `${ports[Number(id.at(-1)) - 1]}`]
      const ours = await OwnCluster.start({ program, nodes: 3, shardCount: 64, flagsOf, signal })
      const sides = [
        `-p ${ours.nodes[0]!.address.split(':')[1]}`,
        `-p ${ports[0]} --cluster`,
        `-p ${theirs[0]!.port} --cluster`,
      ]
      const rows = await measured(context, sides, `-p ${empty.port} --cluster`).finally(() => ours.stop())
      const caption = `\`redis-benchmark ${load}\`, calls a second; means of ${context.options.rounds} runs of each, in turn`
      const head = [
        '',
        '-P',
        'all at one node',
        '--cluster',
        'Redis Cluster',
        'ratio of the last two',
        'empty Node.js',
        'to Redis',
      ]
      const notes = [
        'Redis has `appendfsync always` and no replicas: it writes each value once, and confirms no read.',
        'Empty Node.js is three processes that answer each GET with a constant.',
      ]
      return { tables: [{ caption, head, rows }], charts: [], notes, data: rows }
    } finally {
      empty.stop()
      await Promise.all(theirs.map(node => node.stop()))
    }
  },
}

async function measured(context: Context, stores: readonly string[], empty: string): Promise<Cell[][]> {
  const { rounds } = context.options
  for (const side of stores) await rateOf(context, side, cases[0]!)
  const rows: Cell[][] = []
  for (const each of cases) {
    const sides = each.command === 'GET' ? [...stores, empty] : stores
    const rates = sides.map(() => 0)
    for (let round = 0; round < rounds; round++)
      for (const [i, side] of sides.entries()) rates[i]! += (await rateOf(context, side, each)) / rounds
    const [alone, ours, theirs, bound] = rates as [number, number, number, number?]
    const bounds = bound === undefined ? [null, null] : [bound, bound / theirs]
    rows.push([each.command, each.pipeline, alone, ours, theirs, ours / theirs, ...bounds])
  }
  return rows
}

async function rateOf(context: Context, side: string, { command, pipeline, calls }: Case): Promise<number> {
  const { print, signal } = context
  const line = `${side} ${load} -t ${command} -P ${pipeline} -n ${calls} --csv`
  const { stdout } = await promisify(execFile)('redis-benchmark', line.split(' '), { signal })
  const rate = Number(new RegExp(`^"${command}","([\\d.]+)"`, 'm').exec(stdout)?.[1])
  if (Number.isNaN(rate)) throw new Error(`redis-benchmark ${line} says: ${stdout}`)
  // With --cluster, redis-benchmark checks for completion only four times per second.
  if (calls / rate < 2) return rateOf(context, side, { command, pipeline, calls: Math.ceil(4 * rate) })
  print(`${line}: ${Math.round(rate)} a second`)
  return rate
}
