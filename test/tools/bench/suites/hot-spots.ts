/** Balancing by load, judged by the CPU time that each node's main thread needs beyond idling. Both suites need Linux. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Cluster } from 'ioredis'
import { sum } from '../../../../src/base/lib/lists.ts'
import { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { ownPort } from '../../../../src/tools/bench/own-process.ts'
import { spaceNeeded } from './disk-space.ts'
import { type Ports, queueLoad, tagLoad, topicLoad, underLoad } from './skewed-loads.ts'
import { type Cell, type Context, eachOf, type Suite } from './suite.ts'
import { threadUs } from './thread-times.ts'

const script = (redis: Cluster, tag: string) =>
  redis.eval('for n = 1, 20 do redis.call("hincrby", KEYS[1], n, 1) end', 1, `${tag}:stock`)

async function onThreeNodes(
  { program, signal }: Context,
  flags: readonly string[],
  work: (cluster: OwnCluster, ports: Ports) => Promise<void>,
): Promise<void> {
  const redisPorts = await Promise.all(Array.from({ length: 6 }, () => ownPort()))
  const flagsOf = (id: string) => ['--redis-cluster-port', String(redisPorts[Number(id.at(-1)) - 1])]
  const cluster = await OwnCluster.start({ program, signal, nodes: 3, shardCount: 64, flags, flagsOf })
  try {
    const nodes = cluster.nodes.map(({ address }) => Number(address.split(':')[1]))
    await work(cluster, { nodes, redisCluster: redisPorts[0]! })
  } finally {
    await cluster.stop()
  }
}

/** Waits, and then measures each node in percent of a core, over the period that its own estimate covers. */
async function cpuAfter({ signal }: Context, { nodes }: OwnCluster, waitMs: number): Promise<number[]> {
  const periodMs = 15_000
  const read = () => nodes.map(({ process: { pid } }) => threadUs(pid, String(pid)))
  await sleep(waitMs, null, { signal })
  const before = read()
  await sleep(periodMs, null, { signal })
  return minus(read(), before).map(us => us / periodMs / 10)
}

const minus = (a: readonly number[], b: readonly number[]) => a.map((value, i) => value - b[i]!)

export const hotSpots: Suite = {
  name: 'hot-spots',
  summary: 'The busiest node under a skewed load, before and after three nodes become six',
  spaceNeeded: () => spaceNeeded(6),
  limitMs: 30 * 60_000,
  async run(context) {
    const loads = [
      topicLoad('A topic of 6 partitions', 180, 6),
      tagLoad('Scripts on 12 hash tags', 240, 12, script),
      queueLoad('Six BullMQ queues through Sentinel', 48, 6),
    ]
    const rows: Cell[][] = []
    const missing = await eachOf(
      context,
      loads,
      ({ name }) => name,
      load =>
        onThreeNodes(context, [], async (cluster, ports) => {
          context.print(load.name)
          const idle = await cpuAfter(context, cluster, 8_000)
          const { result, failed } = await underLoad(load, ports, async () => {
            const three = minus(await cpuAfter(context, cluster, 25_000), idle)
            while (cluster.nodes.length < 6) await cluster.addNode()
            await cluster.ready()
            return { three, six: await cpuAfter(context, cluster, 120_000) }
          })
          const six = minus(result.six, await cpuAfter(context, cluster, 3_000))
          rows.push([
            load.name,
            Math.max(...result.three),
            Math.max(...six),
            (6 * Math.max(...six)) / sum(six),
            failed,
          ])
        }),
    )
    const head = ['Load', 'Busiest of three', 'Busiest of six', '÷ mean of six', 'Failed']
    return {
      tables: [{ caption: 'Percent of a core', head, rows }],
      charts: [],
      notes: [],
      missing,
      data: rows,
    }
  },
}

export const loadEstimate: Suite = {
  name: 'load-estimate',
  summary: 'The estimated load of one busy shard, and its CPU time',
  spaceNeeded: () => spaceNeeded(3),
  async run(context) {
    const large = Buffer.alloc(64 * 1024, 1)
    const loads = [
      tagLoad('SET', 3_000, 1, (redis, tag) => redis.set(tag, 'v')),
      tagLoad('GET', 3_000, 1, (redis, tag) => redis.get(tag)),
      tagLoad('MGET of 100 keys', 300, 1, (redis, tag) => redis.mget(new Array<string>(100).fill(tag))),
      tagLoad('SET of 64 KiB', 100, 1, (redis, tag) => redis.set(tag, large)),
      tagLoad('Script with 20 writes', 200, 1, script),
      topicLoad('Produce of 20 records', 100, 1),
    ]
    const rows: Cell[][] = []
    await onThreeNodes(context, ['--balance-by-load', 'false'], async (cluster, ports) => {
      const idle = await cpuAfter(context, cluster, 8_000)
      for (const load of loads)
        await underLoad(load, ports, async () => {
          context.print(load.name)
          const cpu = minus(await cpuAfter(context, cluster, 15_000), idle)
          const estimates = (await cluster.status()).nodes.map(({ loadPercent }) => loadPercent ?? 0)
          const leader = (values: number[]) => Math.max(...values)
          const follower = (values: number[]) => (sum(values) - leader(values)) / 2
          rows.push([
            load.name,
            load.perSecond,
            leader(estimates),
            leader(cpu),
            follower(estimates),
            follower(cpu),
          ])
        })
    })
    const head = ['Call', 'Per second', 'Leader’s load', 'Leader’s CPU', 'Follower’s load', 'Follower’s CPU']
    return { tables: [{ caption: 'Percent of a core', head, rows }], charts: [], notes: [], data: rows }
  },
}
