/** The accuracy and the cost of `roundhouse top`. One cluster takes turns with and without a viewer. */
import { readFileSync } from 'node:fs'
import { Redis } from 'ioredis'
import { topDurationMs } from '../../../../src/base/api/top.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { type Client, connect } from '../../../../src/client/client.ts'
import { median } from '../../../../src/tools/bench/against/ratio.ts'
import type { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { portOfAddress } from '../../../support/redis-failover.ts'
import { spaceNeeded } from './disk-space.ts'
import { type Suite, withCluster } from './suite.ts'

const connections = 12
const pipelineDepths = [1, 64]
const random = new Prng(1)

export const top: Suite = {
  name: 'top',
  summary: 'Accuracy of top for a key with 2% of the GETs among a million, and the CPU time of a viewer',
  spaceNeeded: () => spaceNeeded(3),
  run: context =>
    withCluster(context, {}, async cluster => {
      const { options, print, signal } = context
      const addresses = cluster.nodes.map(({ address }) => address)
      const client = await connect(addresses)
      const pool = Array.from(
        { length: connections },
        (_, i) => new Redis(portOfAddress(addresses[i % addresses.length]!), '127.0.0.1'),
      )
      const rows: (number | null)[][] = []
      try {
        for (const depth of pipelineDepths) {
          const turn = (viewer: Client | null) => runTurn(cluster, pool, depth, viewer)
          for (let ms = 0; ms < options.cpuWarmUpMs; ms += topDurationMs.fallback) await turn(client)
          const pairs: { plain: Turn; watched: Turn }[] = []
          for (let round = 0; round < options.cpuRounds; round++) {
            signal.throwIfAborted()
            // The order alternates, so that a node that is still warming up favors neither.
            pairs.push(
              round % 2 === 0
                ? { plain: await turn(null), watched: await turn(client) }
                : { watched: await turn(client), plain: await turn(null) },
            )
            print(`depth ${depth}: ${JSON.stringify(pairs.at(-1))}`)
          }
          rows.push([
            depth,
            median(pairs.map(({ plain }) => plain.cpuUs)),
            median(pairs.map(({ plain, watched }) => watched.cpuUs / plain.cpuUs)),
            100 * Math.max(...pairs.map(({ watched }) => Math.abs(watched.listedRate / watched.hotRate - 1))),
          ])
        }
      } finally {
        for (const each of pool) each.disconnect()
        await client.close()
      }
      const head = ['pipeline depth', 'CPU per GET, µs', 'with a viewer, ×', 'largest error of the rate, %']
      const notes = [
        `CPU times are medians of ${options.cpuRounds} pairs of turns (--cpu-rounds), for the main threads of three nodes.`,
      ]
      return { tables: [{ caption: 'Sampling with top', head, rows }], charts: [], notes, data: rows }
    }),
}

interface Turn {
  readonly cpuUs: number
  /** The hot key's true rate, and the one that the viewer saw. */
  readonly hotRate: number
  readonly listedRate: number
}

async function runTurn(
  cluster: OwnCluster,
  pool: readonly Redis[],
  depth: number,
  viewer: Client | null,
): Promise<Turn> {
  const [fromMs, fromUs] = [performance.now(), mainThreadsUs(cluster)]
  let calls = 0
  const load = async (redis: Redis) => {
    while (performance.now() - fromMs < topDurationMs.fallback) {
      const gets = Array.from({ length: depth }, () => [
        'get',
        ++calls % 50 === 0 ? 'hot' : `key:${random.below(1e6)}`,
      ])
      for (const [error] of (await redis.pipeline(gets).exec())!) if (error !== null) throw error
    }
  }
  const [seen] = await Promise.all([viewer?.top(), Promise.all(pool.map(load))])
  return {
    cpuUs: (mainThreadsUs(cluster) - fromUs) / calls,
    hotRate: calls / 50 / (topDurationMs.fallback / 1_000),
    listedRate: seen?.rows.find(({ name }) => name === 'hot')?.readsPerSecond ?? 0,
  }
}

/** The scheduler counts nanoseconds, whereas the ticks of `/proc/PID/stat` are too coarse for one turn. */
function mainThreadsUs({ nodes }: OwnCluster): number {
  const timesNs = nodes.map(({ process }) =>
    Number.parseInt(readFileSync(`/proc/${process.pid}/schedstat`, 'utf8'), 10),
  )
  return timesNs.reduce((sum, ns) => sum + ns) / 1_000
}
