/** The private memory of nodes under load and afterward, with and without `--memory`. */
import { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { RedisConnection } from '../../../core/commands/redis/real-redis.ts'
import { spaceNeeded } from './disk-space.ts'
import { memoryOf } from './memory.ts'
import { pause } from './pause.ts'
import { type Cell, type Context, eachOf, type Suite } from './suite.ts'

const connections = 20
const smallBytes = 128
const largeBytes = 20_000
/** Large values that are written for each small one. */
const largeShare = 1 / 25
const sampleMs = 10
const idleMs = 40_000

export const memoryLimit: Suite = {
  name: 'memory',
  summary: 'Private memory under load and once idle, with and without --memory',
  spaceNeeded: ({ memoryKeys, memoryNodes }) =>
    spaceNeeded(memoryNodes, memoryKeys, smallBytes + largeShare * largeBytes),
  async run(context) {
    const { program, signal, options } = context
    const rows: Cell[][] = []
    const missing = await eachOf(context, options.memoryLimits, String, async limit => {
      const flags = limit === 'none' ? [] : ['--memory', limit]
      const cluster = await OwnCluster.start({
        program,
        nodes: options.memoryNodes,
        shardCount: 64,
        flags,
        signal,
      })
      rows.push([limit, ...(await measure(context, cluster).finally(() => cluster.stop()))])
    })
    const caption = `Private memory of the largest of ${options.memoryNodes} nodes in MiB, sampled every ${sampleMs} ms`
    const head = [
      '--memory',
      'empty',
      `peak, ${options.memoryKeys.toLocaleString('en')} keys of 128 B`,
      'writes/s',
      `peak, then ${Math.ceil(options.memoryKeys * largeShare).toLocaleString('en')} of 20 kB`,
      'writes/s',
      `after ${idleMs / 1_000} s idle`,
    ]
    return { tables: [{ caption, head, rows }], charts: [], notes: [], missing, data: rows }
  },
}

async function measure(context: Context, cluster: OwnCluster): Promise<Cell[]> {
  const { memoryKeys } = context.options
  const empty = await privateMib(cluster)
  const small = await load(context, cluster, memoryKeys, smallBytes, 50)
  const large = await load(context, cluster, Math.ceil(memoryKeys * largeShare), largeBytes, 16)
  await pause(idleMs, context.signal)
  return [empty, ...small, ...large, await privateMib(cluster)]
}

async function privateMib(cluster: OwnCluster): Promise<number> {
  const memory = await memoryOf(cluster)
  if (memory === null) throw new Error('private memory can be measured only on Linux, while all nodes run')
  return memory.privateMib
}

/** Returns the peak memory and the write rate. Every write must succeed. */
async function load(
  { print, signal }: Context,
  cluster: OwnCluster,
  keys: number,
  valueBytes: number,
  depth: number,
): Promise<Cell[]> {
  print(`writing ${keys} values of ${valueBytes} bytes`)
  const value = 'x'.repeat(valueBytes)
  const startMs = performance.now()
  let next = 0
  let peak = 0
  let isLoading = true
  const write = async (_: unknown, i: number) => {
    const { address } = cluster.nodes[i % cluster.nodes.length]!
    const connection = await RedisConnection.open(Number(address.split(':')[1]))
    try {
      while (isLoading && next < keys) {
        signal.throwIfAborted()
        const batch = Array.from({ length: Math.min(depth, keys - next) }, () =>
          connection.call(['SET', `${valueBytes}:${next++}`, value]),
        )
        const failed = (await Promise.all(batch)).find(reply => reply !== 'OK')
        if (failed !== undefined) throw new Error(`SET returned ${JSON.stringify(failed)}`)
      }
    } finally {
      connection.close()
    }
  }
  const sample = async () => {
    while (isLoading) {
      peak = Math.max(peak, await privateMib(cluster))
      await pause(sampleMs, signal)
    }
  }
  const writing = Promise.all(Array.from({ length: connections }, write)).finally(() => {
    isLoading = false
  })
  await Promise.all([writing, sample()])
  return [peak, (keys * 1_000) / (performance.now() - startMs)]
}
