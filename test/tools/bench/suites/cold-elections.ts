/** Whether the leaders of three nodes stay in place while cold reads saturate every node's disk. */
import { unsettledReason } from '../../../../src/base/api/cluster-readiness.ts'
import { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { runLoad, uniform } from './cold-load.ts'
import { ContainerNode, evictDirectory, type Limits } from './cold-node.ts'
import { keyOf, redisCall } from './large-data.ts'
import { pause } from './pause.ts'
import type { Cell, Context } from './suite.ts'

export const electionsHead = [
  'seconds',
  'GETs/s',
  'disk reads/s of the least busy node',
  'SETs/s',
  'SET p99 ms',
  'elections',
]

const inFlight = 64
const setRate = 100
const joinMsMax = 3_600_000
const settleMsMax = 300_000
const pollMs = 500
const steadyMs = 10_000
/** The load lasts this many times `--duration`, to include checkpoints. */
const durations = 4

/** `loaded` is the directory of a stopped single node. */
export async function measureElections(
  context: Context,
  main: string,
  loaded: string,
  limits: Limits,
): Promise<Cell[]> {
  const { program, print, signal } = context
  const cluster = await OwnCluster.start({ program, nodes: 1, shardCount: 64, copyOf: loaded, signal })
  const inContainers = (started: readonly ContainerNode[]): Promise<Cell[]> => {
    const node = cluster.nodes[started.length]
    if (node === undefined) return measureLoad(context, cluster, started)
    const [directory, port] = [cluster.dataDirectory(node.id), Number(node.address.split(':')[1])]
    return ContainerNode.with(context, { main, directory, limits, port }, each =>
      inContainers([...started, each]),
    )
  }
  try {
    print('two nodes join')
    while (cluster.nodes.length < 3) await cluster.addNode()
    await cluster.ready(joinMsMax)
    await Promise.all(cluster.nodes.map(({ process }) => process.stop()))
    for (const { id } of cluster.nodes) await evictDirectory(cluster.dataDirectory(id))
    return await inContainers([])
  } finally {
    await cluster.stop()
  }
}

async function measureLoad(
  { options, print, signal }: Context,
  cluster: OwnCluster,
  nodes: readonly ContainerNode[],
): Promise<Cell[]> {
  const status = () => cluster.statusOf(cluster.nodes[0]!)
  const ids = cluster.nodes.map(({ id }) => id)
  const settling = AbortSignal.any([signal, AbortSignal.timeout(settleMsMax)])
  const reason = async () => unsettledReason(await status(), ids)
  while ((await reason().catch(String)) !== null) await pause(pollMs, settling)
  const terms = async () => {
    const { meta, shards } = await status()
    return [meta!, ...shards].reduce((sum, { term }) => sum + Number(term), 0)
  }
  // After a start, leaders are balanced by transfers, which also raise the terms.
  for (let before = -1; before !== (await terms()); await pause(steadyMs, settling)) before = await terms()
  const keys = Number(await redisCall(nodes[0]!.port, 'DBSIZE'))
  const readBytes = () => nodes.map(node => node.counters().deviceReadBytes)
  const ms = durations * options.durationMs
  print('cold GETs on three nodes')
  const [termsBefore, bytesBefore] = [await terms(), readBytes()]
  const get = () => ['GET', keyOf(uniform(keys))]
  const set = () => ['SET', keyOf(uniform(keys)), 'v'.repeat(128)]
  const [sets, ...gets] = await Promise.all([
    runLoad(nodes[0]!.port, { connections: inFlight, ms, rate: setRate }, set, signal),
    ...nodes.map(({ port }) => runLoad(port, { connections: inFlight, ms }, get, signal)),
  ])
  const pages = readBytes().map((bytes, i) => (bytes - bytesBefore[i]!) / 4096)
  return [
    ms / 1_000,
    gets.reduce((sum, { perSecond }) => sum + perSecond, 0),
    (1_000 * Math.min(...pages)) / ms,
    sets.perSecond,
    sets.latencyMs.p99,
    (await terms()) - termsBefore,
  ]
}
