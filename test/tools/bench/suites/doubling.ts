/** A doubling of the shards of three nodes: its time, its disk space, and what a small client notices, compared with a join. */
import { execFile } from 'node:child_process'
import { AdminClient } from '../../../../src/base/gen/roundhouse/v1/admin.ts'
import type { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { spaceNeeded } from './disk-space.ts'
import { keyAndValueBytes, loadKeysByShard, portOf, redisCall } from './large-data.ts'
import { pause } from './pause.ts'
import { Records } from './records.ts'
import { callEveryMs, observeAt, type Wait } from './small-client.ts'
import {
  type Cell,
  type Context,
  type DoublingCase,
  eachOf,
  type Suite,
  sizeText,
  withCluster,
} from './suite.ts'

const pollMs = 500
const joinMsMax = 3_600_000
/** The new nodes compile their code and write their last checkpoints in this time. */
const warmUpMs = 10_000

const head = [
  ...['Data', 'Shards', 'Seconds', 'Disk MiB', 'Extra MiB'],
  ...['Join ms', 'Before ms', 'Pause ms', 'After ms', 'Pauses', 'Failed'],
]

export const doubling: Suite = {
  name: 'doubling',
  summary: 'The time, the disk space and the waits of a doubling of the shards',
  limitMs: 2 * 3_600_000,
  spaceNeeded: ({ doublingCases }) =>
    Math.max(
      ...doublingCases.map(each => spaceNeeded(3, each.keys, keyAndValueBytes) + 3 * each.recordBytes),
    ),
  async run(context) {
    const rows: Cell[][] = []
    const missing = await eachOf(context, context.options.doublingCases, nameOf, each =>
      withCluster(context, { nodes: 1, shardCount: each.shardCount, isVerbose: true }, async cluster => {
        rows.push(await measureCase(context, cluster, each))
      }),
    )
    const caption = `3 nodes. The space is that of one node, and the waits are the longest of ${1_000 / callEveryMs} calls per second`
    return { tables: [{ caption, head, rows }], charts: [], notes: [], missing, data: rows }
  },
}

const nameOf = ({ keys, recordBytes }: DoublingCase) =>
  `${keys.toLocaleString('en')} keys${recordBytes === 0 ? '' : ` and ${sizeText(recordBytes)} of records`}`

async function measureCase(context: Context, cluster: OwnCluster, given: DoublingCase): Promise<Cell[]> {
  const { print, signal } = context
  const { keys, shardCount, recordBytes } = given
  const { address } = cluster.nodes[0]!
  const countKeys = () => redisCall(portOf(cluster), 'DBSIZE')
  // One node loads the data and the others copy it, which costs less than replicating each write.
  await loadKeysByShard(context, portOf(cluster), keys, shardCount)
  if (recordBytes > 0) await (await Records.create(cluster)).fill(recordBytes, print, signal)
  print('the second node joins')
  await cluster.addNode()
  await cluster.ready(joinMsMax)
  print('the third node joins')
  const join = await observeAt(address, () => cluster.addNode().then(() => cluster.ready(joinMsMax)))
  await observeAt(address, () => pause(warmUpMs, signal))

  print('the shards double')
  const [keysBefore, before] = [await countKeys(), await diskBytesOf(cluster)]
  const waits: Wait[] = []
  let [seconds, extraBytes] = [0, 0]
  const double = async () => {
    const startMs = performance.now()
    const request = { shardCount: 2 * shardCount, auto: false }
    await cluster.call(address, AdminClient, admin => admin.setShardCount, request)
    for (let isOver = false; !isOver; ) {
      await pause(pollMs, signal)
      const [{ shards, rebalance }, now] = await Promise.all([cluster.status(), diskBytesOf(cluster)])
      extraBytes = Math.max(extraBytes, ...now.map((bytes, node) => bytes - before[node]!))
      isOver = shards.length > shardCount && rebalance?.doubling === undefined
    }
    seconds = (performance.now() - startMs) / 1_000
  }
  const { failed } = await observeAt(address, double, wait => waits.push(wait))
  print(`the shards have doubled in ${seconds.toFixed(1)} s`)
  if ((await countKeys()) !== keysBefore) throw new Error('the doubling has changed the number of keys')

  const pauses = cluster.nodes.map(({ process }) => pausesIn(process.output))
  const phaseOf = ({ fromMs, toMs }: Wait) => {
    if (pauses.flat().some(each => each.fromMs <= toMs && fromMs <= each.toMs)) return 'pause'
    return fromMs < pauses[0]!.at(-1)!.fromMs ? 'before' : 'after'
  }
  const longestIn = (phase: string) =>
    waits.reduce((ms, each) => (phaseOf(each) === phase ? Math.max(ms, each.toMs - each.fromMs) : ms), 0)
  return [
    ...[nameOf(given), `${shardCount} to ${2 * shardCount}`, seconds],
    ...[Math.max(...before) / 2 ** 20, extraBytes / 2 ** 20],
    ...[join.worstMs, ...['before', 'pause', 'after'].map(longestIn), pauses[0]!.length, failed],
  ]
}

/** The pauses that a node has logged, also those of holds that were released. */
function pausesIn(log: string): Wait[] {
  const lines = log.split('\n').filter(line => line.includes('calls were paused for a doubling'))
  return lines.map(line => {
    const { time, ms } = JSON.parse(line) as { time: string | number; ms: number }
    const toMs = new Date(time).getTime()
    return { fromMs: toMs - ms, toMs }
  })
}

/** By node. `du` counts a linked file once, and does not delay the client in this process. */
function diskBytesOf(cluster: OwnCluster): Promise<number[]> {
  const measure = (path: string) =>
    new Promise<number>((resolve, reject) =>
      // It also fails if a file disappears, but still prints the total.
      execFile('du', ['-sk', path], (error, text) =>
        text === '' ? reject(error) : resolve(1_024 * Number.parseInt(text, 10)),
      ),
    )
  return Promise.all(cluster.nodes.map(({ id }) => measure(cluster.dataDirectory(id))))
}
