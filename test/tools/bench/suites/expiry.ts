/** The longest wait of a small write while a large number of keys expire at the same moment. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { removeDirectory, temporaryDirectory } from '../../../../src/tools/bench/own-process.ts'
import { RedisConnection } from '../../../core/commands/redis/real-redis.ts'
import { spaceNeeded } from './disk-space.ts'
import { pause } from './pause.ts'
import { type Cell, type Context, eachOf, type Suite } from './suite.ts'

const keysPerTransaction = 250
const loaders = 4
/** The probe writes this many keys in turn, which spreads it over the shards. */
const probeKeys = 256
const baselineMs = 3_000
const preload = join(import.meta.dirname, 'background-time.mjs')

export const expiry: Suite = {
  name: 'expiry',
  summary: 'Writes while many keys expire at once',
  spaceNeeded: ({ expiryKeys, expiryNodes }) => spaceNeeded(Math.max(...expiryNodes), expiryKeys, 100),
  async run(context) {
    const { signal, options } = context
    const directory = temporaryDirectory()
    const [node, ...rest] = context.program
    const measured = ['env', `BACKGROUND_DIRECTORY=${directory}`, node!, '--import', preload, ...rest]
    const program = process.platform === 'linux' ? measured : context.program
    const rows: Cell[][] = []
    const missing = await eachOf(
      context,
      options.expiryNodes,
      nodes => `${nodes} nodes`,
      async nodes => {
        const flags = ['--cleanup-interval', '1s']
        const cluster = await OwnCluster.start({ program, nodes, shardCount: 64, flags, signal })
        const phases = await measure(context, cluster, directory).finally(() => cluster.stop())
        rows.push(...phases.map(phase => [nodes, ...phase]))
      },
    ).finally(() => removeDirectory(directory))
    const caption = `One SET at a time while ${options.expiryKeys.toLocaleString('en')} keys in 64 shards expire at the same moment`
    const head = [
      'nodes',
      'phase',
      'seconds',
      'writes',
      'p99 wait, ms',
      'longest wait, ms',
      'longest wait, ms of node CPU',
      'longest wait, ms of background CPU',
    ]
    const notes = [
      'Node CPU is the CPU time that the busiest node’s main thread used while one write waited (Linux only). It depends less on other load on the machine than the wait does.',
      'Background CPU counts only the steps of background work, including any garbage collection that interrupts one.',
    ]
    return { tables: [{ caption, head, rows }], charts: [], notes, missing, data: rows }
  },
}

async function measure(context: Context, cluster: OwnCluster, directory: string): Promise<Cell[][]> {
  const { print, signal } = context
  const port = Number(cluster.nodes[0]!.address.split(':')[1])
  const connections = await Promise.all(Array.from({ length: loaders }, () => RedisConnection.open(port)))
  const [writer, counter] = connections as [RedisConnection, RedisConnection]
  try {
    // The first pass shows how long the second will take, which must finish before the keys expire.
    print('loading keys')
    const startMs = Date.now()
    await forEachKey(context, connections, key => ['SET', key, 'v'])
    const atMs = Date.now() + 2 * (Date.now() - startMs) + 2 * baselineMs
    print('setting their expiry')
    await forEachKey(context, connections, key => ['PEXPIREAT', key, String(atMs)])
    if (Date.now() > atMs - baselineMs)
      throw new Error('setting the expiry took more than twice as long as loading')
    await pause(atMs - baselineMs - Date.now(), signal)
    const pids = cluster.nodes.map(node => node.process.pid)
    const clocks = [() => pids.map(mainThreadCpuMs), () => pids.map(pid => backgroundCpuMs(directory, pid))]
    const before = await probe(context, clocks, writer, async () => Date.now() >= atMs)
    print('the keys expire')
    const during = await probe(
      context,
      clocks,
      writer,
      async writes => writes % 100 === 99 && Number(await counter.call(['DBSIZE'])) <= probeKeys,
    )
    return [
      ['before', ...before],
      ['until all are swept', ...during],
    ]
  } finally {
    for (const connection of connections) connection.close()
  }
}

async function forEachKey(
  { options, signal }: Context,
  connections: readonly RedisConnection[],
  commandOf: (key: string) => string[],
): Promise<void> {
  let next = 0
  const load = async (connection: RedisConnection) => {
    while (next < options.expiryKeys) {
      signal.throwIfAborted()
      const first = next
      next = Math.min(options.expiryKeys, first + keysPerTransaction)
      const commands = Array.from({ length: next - first }, (_, i) => commandOf(`{${first}}${i}`))
      const replies = await Promise.all(
        [['MULTI'], ...commands, ['EXEC']].map(words => connection.call(words)),
      )
      if (!Array.isArray(replies.at(-1))) throw new Error(`EXEC returned ${JSON.stringify(replies.at(-1))}`)
    }
  }
  await Promise.all(connections.map(load))
}

/** Each clock returns a CPU time per node. The result has the most that any node added to each during one write. */
async function probe(
  { signal }: Context,
  clocks: readonly (() => number[])[],
  connection: RedisConnection,
  isDone: (writes: number) => Promise<boolean>,
): Promise<Cell[]> {
  const startMs = performance.now()
  const waitsMs: number[] = []
  const cpuMsMax = clocks.map(() => 0)
  do {
    const before = clocks.map(clock => clock())
    const sentMs = performance.now()
    const reply = await connection.call(['SET', `probe${waitsMs.length % probeKeys}`, 'v'])
    waitsMs.push(performance.now() - sentMs)
    for (const [at, clock] of clocks.entries())
      cpuMsMax[at] = Math.max(cpuMsMax[at]!, ...clock().map((ms, i) => ms - before[at]![i]!))
    if (reply !== 'OK') throw new Error(`SET returned ${JSON.stringify(reply)}`)
    signal.throwIfAborted()
  } while (!(await isDone(waitsMs.length)))
  waitsMs.sort((a, b) => a - b)
  const p99Ms = waitsMs[Math.floor(waitsMs.length * 0.99)]!
  return [
    (performance.now() - startMs) / 1_000,
    waitsMs.length,
    p99Ms,
    waitsMs.at(-1)!,
    ...cpuMsMax.map(ms => (Number.isNaN(ms) ? null : ms)),
  ]
}

function backgroundCpuMs(directory: string, pid: number): number {
  return process.platform === 'linux' ? readFileSync(join(directory, String(pid))).readDoubleLE() : Number.NaN
}

/** NaN where the system does not report it. */
function mainThreadCpuMs(pid: number): number {
  try {
    return Number(readFileSync(`/proc/${pid}/task/${pid}/schedstat`, 'latin1').split(' ')[0]) / 1e6
  } catch {
    return Number.NaN
  }
}
