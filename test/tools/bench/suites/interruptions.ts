/** What a small, steady client notices when a node stops, crashes, freezes, returns or joins. */

import { setTimeout as sleep } from 'node:timers/promises'
import { Redis } from 'ioredis'
import { sum } from '../../../../src/base/lib/lists.ts'
import { EtcdSide } from '../../../../src/tools/bench/against/etcd-side.ts'
import { median } from '../../../../src/tools/bench/against/ratio.ts'
import type { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import type { OwnProcess } from '../../../../src/tools/bench/own-process.ts'
import { spaceNeeded } from './disk-space.ts'
import { type Call, callEveryMs, observe, observeAt, type Run, withPipelines } from './small-client.ts'
import { type Cell, type Context, defaultShardCount, eachOf, type Suite, withCluster } from './suite.ts'

const storedKeys = 20_000
/** Longer than any election timeout of either store. */
const frozenMs = 3_000
/** etcd holds a call that it has forwarded to a dead leader for seconds, so its client repeats a call after this long. */
const etcdRepeatMs = 100
const callMsMax = 10_000
/** The least time for which a new cluster, and a node that has restarted, serve calls before the next fault. */
const warmUpMs = { cluster: 8_000, node: 1_500 }
const warmUpConnections = 3

type Fault = 'stop' | 'crash' | 'freeze'

async function inflict(fault: Fault, victim: OwnProcess): Promise<void> {
  if (fault !== 'freeze') return void (await (fault === 'stop' ? victim.stop() : victim.kill()))
  void victim.kill('SIGSTOP')
  await sleep(frozenMs)
  void victim.kill('SIGCONT')
}

async function load({ nodes }: OwnCluster): Promise<void> {
  const redis = new Redis(`redis://${nodes[0]!.address}`)
  try {
    await Promise.all(Array.from({ length: storedKeys }, (_, n) => redis.set(`stored:${n}`, 'value')))
  } finally {
    redis.disconnect()
  }
}

/**
 * Keeps all nodes busy for `ms` once they respond, and until the cluster is ready. The small client alone makes too few calls
 * for V8 to optimize a new process, and uncompiled nodes would use most of a small machine before any fault.
 */
async function warmUp(cluster: OwnCluster, ms: number): Promise<void> {
  const options = { retryStrategy: () => 100, maxRetriesPerRequest: null }
  const all = cluster.nodes.flatMap(({ address }) =>
    Array.from({ length: warmUpConnections }, () =>
      new Redis(`redis://${address}`, options).on('error', () => {}),
    ),
  )
  const ready = cluster.ready()
  let isOver = false
  const keepBusy = async (redis: Redis) => {
    for (let n = 0; !isOver; n++) {
      const key = `stored:${n % storedKeys}`
      await (n % 2 === 0 ? redis.get(key) : redis.set(key, 'value')).catch(() => sleep(callEveryMs))
    }
  }
  try {
    await Promise.race([ready, Promise.allSettled(all.map(redis => redis.ping()))])
    for (const redis of all) void keepBusy(redis)
    await Promise.all([ready, sleep(ms)])
  } finally {
    isOver = true
    for (const redis of all) redis.disconnect()
  }
  await cluster.ready()
}

/** The rows, by name. etcd's victim is always its leader. */
const events: Readonly<
  Record<string, { readonly fault: Fault; readonly isOfMetaLeader?: true; readonly hasPipelines?: true }>
> = {
  stop: { fault: 'stop' },
  crash: { fault: 'crash' },
  'crash of the meta leader': { fault: 'crash', isOfMetaLeader: true },
  'crash with pipelines': { fault: 'crash', hasPipelines: true },
  freeze: { fault: 'freeze' },
  'freeze with pipelines': { fault: 'freeze', hasPipelines: true },
}

async function measureOurs(
  context: Context,
  cluster: OwnCluster,
  rounds: number,
): Promise<Map<string, Run[]>> {
  const runs = new Map<string, Run[]>()
  const returns: Run[] = []
  const isSmall = cluster.nodes.length === 3
  const restart = (id: string) => {
    cluster.restart(id)
    return cluster.ready()
  }
  await load(cluster)
  await warmUp(cluster, warmUpMs.cluster)
  for (const [name, { fault, isOfMetaLeader = false, hasPipelines }] of Object.entries(events)) {
    if (fault === 'freeze' && !isSmall) continue
    runs.set(name, [])
    for (let round = 0; round < rounds; round++) {
      const { meta } = await cluster.status()
      const { leaders } = await cluster.bench.map()
      // Where one node leads all shards, a fault of another node would go unnoticed.
      const leader = isOfMetaLeader
        ? meta?.leader
        : (leaders.find(each => each !== meta?.leader) ?? leaders[0])
      const victim = cluster.nodes.find(({ id }) => id === leader)!
      const { address } = cluster.nodes.find(each => each !== victim)!
      const loaded = hasPipelines ? cluster.nodes.map(each => each.address) : []
      const run = await withPipelines(loaded, () => observeAt(address, () => inflict(fault, victim.process)))
      context.print(`${name}: ${Math.round(run.worstMs)} ms, ${run.failed} failed`)
      runs.get(name)!.push(run)
      // The other returns are not observed, so that their nodes warm up meanwhile.
      if (name === 'crash') returns.push(await observeAt(address, () => restart(victim.id)))
      else if (fault !== 'freeze') cluster.restart(victim.id)
      await (fault === 'freeze' ? cluster.ready() : warmUp(cluster, warmUpMs.node))
    }
  }
  runs.set('return', returns)
  if (!isSmall) return runs
  const join = await observeAt(cluster.nodes[0]!.address, () => cluster.addNode().then(() => cluster.ready()))
  context.print(`join: ${Math.round(join.worstMs)} ms, ${join.failed} failed`)
  return runs.set('join', [join])
}

function etcdCall(side: EtcdSide, nodeId: string): Call {
  const client = side.client(nodeId)
  return async (isWrite, key) => {
    const name = isWrite ? 'set' : 'get'
    const message = side.message(name, key, Buffer.from('value'))
    for (const untilMs = performance.now() + callMsMax; ; await sleep(callEveryMs)) {
      try {
        return await client.call(side.path(name), message, etcdRepeatMs)
      } catch (error) {
        if (performance.now() > untilMs) throw error
      }
    }
  }
}

async function measureEtcd(context: Context, side: EtcdSide): Promise<Map<string, Run[]>> {
  const runs = new Map<string, Run[]>()
  for (const fault of ['stop', 'crash', 'freeze'] as const) {
    runs.set(fault, [])
    for (let round = 0; round < context.options.kills; round++) {
      await side.ready()
      const victim = side.leaderOf()!
      const called = side.nodes.find(({ id }) => id !== victim)!
      const run = await observe(etcdCall(side, called.id), () => inflict(fault, side.processOf(victim)))
      context.print(`etcd, ${fault}: ${Math.round(run.worstMs)} ms, ${run.failed} failed`)
      runs.get(fault)!.push(run)
      if (fault !== 'freeze') await side.restart(victim)
    }
  }
  return runs
}

/** The median and the maximum of the worst waits. */
function waitCells(runs: readonly Run[] = []): Cell[] {
  const waits = runs.map(({ worstMs }) => Math.round(worstMs))
  return [median(waits), waits.length === 0 ? null : Math.max(...waits)]
}

export const interruptions: Suite = {
  name: 'interruptions',
  summary:
    'The worst wait of a small client when a node stops, crashes, freezes or joins, compared with etcd',
  spaceNeeded: () => spaceNeeded(5),
  async run(context) {
    const side = await EtcdSide.start(3, context.signal)
    const theirs = await measureEtcd(context, side).finally(() => side.stop())
    const rows: Cell[][] = []
    const measure = async (nodes: number) => {
      const { kills } = context.options
      // A round on three nodes ends with a join. A second join would find the code for moves already optimized.
      const [clusters, rounds] = nodes === 3 ? [kills, 1] : [1, kills]
      const ours: Map<string, Run[]>[] = []
      while (ours.length < clusters)
        ours.push(
          await withCluster(context, { nodes, shardCount: defaultShardCount }, cluster =>
            measureOurs(context, cluster, rounds),
          ),
        )
      for (const name of ours[0]?.keys() ?? []) {
        const runs = ours.flatMap(each => each.get(name)!)
        const etcd = waitCells(nodes === 3 ? theirs.get(name) : [])
        rows.push([name, nodes, runs.length, ...waitCells(runs), sum(runs.map(run => run.failed)), ...etcd])
      }
    }
    // A smaller cluster has no quorum without the victim.
    const sizes = context.options.nodes.filter(nodes => nodes >= 3)
    const missing = await eachOf(context, sizes, nodes => `${nodes} nodes`, measure)
    const head = ['Event', 'Nodes', 'Runs', 'Median ms', 'Worst ms', 'Failed', 'etcd median', 'etcd worst']
    const caption = `The worst wait in each run, at ${1_000 / callEveryMs} calls per second, with etcd ${side.version}`
    return { tables: [{ caption, head, rows }], charts: [], notes: [], missing, data: rows }
  },
}
