/** Sends the same load alternately to three nodes and to a Redis Cluster of three masters that sync every write. */
import { median } from '../../../../src/tools/bench/against/ratio.ts'
import { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { RealRedis } from '../../../core/commands/redis/real-redis.ts'
import { freePort } from '../../../support/cluster-node.ts'
import { spaceNeeded } from './disk-space.ts'
import { type Calls, loadText, SpreadLoad, type Target } from './spread-load.ts'
import { type Cell, type Context, defaultShardCount, type Suite } from './suite.ts'

const cases: readonly Calls[] = [
  { command: 'SET', pipeline: 16 },
  { command: 'SET', pipeline: 1 },
  { command: 'GET', pipeline: 16 },
  { command: 'GET', pipeline: 1 },
]

interface Side extends Target {
  readonly name: string
}

export const redis: Suite = {
  name: 'redis',
  summary: 'SET and GET in all slots, compared with Redis Cluster',
  spaceNeeded: () => 3 * spaceNeeded(3, 400_000, 150),
  async run(context) {
    const { program, signal } = context
    const theirs = await RealRedis.cluster('--appendonly', 'yes', '--appendfsync', 'always')
    const clusters: OwnCluster[] = []
    const mainPortOf = async (flagsOf: (id: string) => string[]) => {
      const cluster = await OwnCluster.start({
        program,
        nodes: 3,
        shardCount: defaultShardCount,
        flagsOf,
        signal,
      })
      clusters.push(cluster)
      return Number(cluster.nodes[0]!.address.split(':')[1])
    }
    try {
      const ports = await Promise.all(theirs.map(freePort))
      const ordered = await mainPortOf(id => ['--redis-cluster-port', `${ports[Number(id.at(-1)) - 1]}`])
      const unordered = await mainPortOf(() => ['--redis-unordered-pipelines'])
      const sides: Side[] = [
        { name: 'Main port', port: ordered, isCluster: false },
        { name: 'Main port, unordered', port: unordered, isCluster: false },
        { name: 'Cluster port', port: ports[0]!, isCluster: true },
        { name: 'Redis Cluster', port: theirs[0]!.port, isCluster: true },
      ]
      const rows = await measured(context, sides)
      const caption = `Calls per second, with ${loadText}; medians of ${context.options.rounds} alternating runs`
      const head = ['Operation', 'Pipeline', ...sides.map(({ name }) => name), 'Ratio']
      const notes = [
        'The ratio compares the cluster port with Redis Cluster. On the main port, all calls go to one node.',
        'Redis has `appendfsync always` and no replicas: it writes each value once, and confirms no read.',
      ]
      return { tables: [{ caption, head, rows }], charts: [], notes, data: rows }
    } finally {
      await Promise.all([...clusters, ...theirs].map(each => each.stop()))
    }
  },
}

async function measured({ options, print, signal }: Context, sides: readonly Side[]): Promise<Cell[][]> {
  const load = new SpreadLoad(signal)
  print('writing the keys')
  for (const side of sides) await load.fill(side)
  const rows: Cell[][] = []
  for (const calls of cases) {
    const rates = sides.map((): number[] => [])
    for (const side of sides) await load.warmUp(side, calls, options.warmUpMs)
    for (let round = 0; round < options.rounds; round++)
      for (const [i, side] of sides.entries()) {
        const { perSecond, clientCpuUs } = await load.measure(side, calls, options.durationMs)
        const name = `${calls.command}, pipeline ${calls.pipeline}, ${side.name}`
        print(`${name}: ${Math.round(perSecond)} per second, ${clientCpuUs.toFixed(1)} µs each in the client`)
        rates[i]!.push(perSecond)
      }
    const medians = rates.map(median)
    rows.push([calls.command, calls.pipeline, ...medians, medians.at(-2)! / medians.at(-1)!])
  }
  return rows
}
