/** An application whose nodes are apart. They reach each other through the proxies of the chaos test, and the client connects directly. */
import { setTimeout as sleep } from 'node:timers/promises'
import type { Redis } from 'ioredis'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { median } from '../../../../src/tools/bench/against/ratio.ts'
import { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { ownPort } from '../../../../src/tools/bench/own-process.ts'
import { Network } from '../../../chaos/network.ts'
import { commonPatterns, type Pattern, repeat, webRequest, withConnections } from './application.ts'
import { spaceNeeded } from './disk-space.ts'
import { leaderOfQueue } from './queue-stores.ts'
import type { Cell, Context, Suite } from './suite.ts'

const roundTripsMs = [2, 10, 40]
const callerCount = 50
const ids = ['node1', 'node2', 'node3']
const pairs = ids.flatMap(from => ids.map(to => [from, to] as const))
const random = new Prng(1)
/** Without pauses, the callers would stay in step, and a connection would carry one kind of call at a time. */
const pauseMsMax = 20

const request: Pattern = async (redis, caller) => {
  await sleep(random.below(pauseMsMax))
  await webRequest(redis, caller)
}

export const delay: Suite = {
  name: 'delay',
  summary: 'Latency and a web application, with delay between the nodes',
  spaceNeeded: () => spaceNeeded(3),
  run: context =>
    withNetwork(context, async (cluster, network) => {
      const { address } = await leaderOfQueue(cluster, 1, '')
      const rows: Cell[][] = []
      for (const db of [0, 1])
        await withConnections(Array(callerCount).fill(address), db, async connections => {
          await repeat(request, connections, 5 * context.options.durationMs)
          for (const roundTripMs of roundTripsMs) {
            context.signal.throwIfAborted()
            context.print(`database ${db}, ${roundTripMs} ms`)
            network.change(pairs, { delayMs: roundTripMs / 2 })
            rows.push([db, roundTripMs, ...(await measured(context, connections))])
          }
          network.heal(pairs)
        })
      const caption = `Median latencies of one caller, and requests per second of ${callerCount}`
      const head = [
        'Database',
        'Round trip, ms',
        'GET ms',
        'SET ms',
        'MSET ms',
        'Requests/s, 1 connection',
        '50 connections',
      ]
      return { tables: [{ caption, head, rows }], charts: [], notes: [], data: rows }
    }),
}

async function measured({ options }: Context, connections: readonly Redis[]): Promise<Cell[]> {
  const first = connections[0]!
  const latenciesMs: number[] = []
  for (const name of ['GET', 'SET with expiry', 'MSET of 10 keys'] as const)
    latenciesMs.push((await repeat(commonPatterns[name], [first], options.durationMs)).medianMs)
  const shared: number[] = []
  const pooled: number[] = []
  for (let round = 0; round < options.rounds; round++) {
    shared.push((await repeat(request, Array(callerCount).fill(first), options.durationMs)).perSecond)
    pooled.push((await repeat(request, connections, options.durationMs)).perSecond)
  }
  return [...latenciesMs, median(shared), median(pooled)]
}

async function withNetwork<Result>(
  { program, signal }: Context,
  use: (cluster: OwnCluster, network: Network) => Promise<Result>,
): Promise<Result> {
  const network = new Network(random)
  const proxyPorts = await Promise.all(ids.map(ownPort))
  const flagsOf = (id: string, port: number) => {
    // All paths have the same delay, so a proxy need not know which node calls.
    const proxy = network.add(id, '127.0.0.1', proxyPorts[ids.indexOf(id)]!, port)
    proxy.open()
    return ['--advertise-addr', proxy.address]
  }
  try {
    const cluster = await OwnCluster.start({ program, nodes: ids.length, shardCount: 64, flagsOf, signal })
    return await use(cluster, network).finally(() => cluster.stop())
  } finally {
    await network.close()
  }
}
