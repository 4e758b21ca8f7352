/** Continuous backup: what is lost with all nodes, what it costs them, and how fast an archive is rolled forward. */
import { readdirSync, readFileSync } from 'node:fs'
import { connect } from 'node:net'
import { join } from 'node:path'
import { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { OwnProcess, removeDirectory, temporaryDirectory } from '../../../../src/tools/bench/own-process.ts'
import { calm } from './calm.ts'
import { spaceNeeded } from './disk-space.ts'
import { keyAndValueBytes, keyOf, keyPrefix, loadKeys, portOf, redisCall } from './large-data.ts'
import { cellText } from './markdown.ts'
import { memoryOfProcess } from './memory.ts'
import { pause } from './pause.ts'
import { type Context, eachOf, failedOf, measure, nodesCpuOf, type Suite, withCluster } from './suite.ts'

type Row = readonly [measure: string, result: string, target: string]

const parts = { loss: measureLoss, cost: measureCost, roll: measureRoll } as const
export const archiveParts: readonly string[] = Object.keys(parts)

const writesPerSecond = 1_000
const pollMs = 50
const catchUpMsMax = 120_000
/** The CPU time of a pipelined run includes this long after it, in which the archive stores the rest. */
const tailMs = 1_500
/** A run of pipelined SETs writes this part of `archiveKeys`. */
const pipelinedShare = 0.015
const okBytes = '+OK\r\n'.length

export const archive: Suite = {
  name: 'archive',
  summary: 'Continuous backup: writes lost with all nodes, added CPU time, and rolling forward',
  // Three replicas, the archive, and the roll-forward's temporary files.
  spaceNeeded: ({ archiveKeys }) => spaceNeeded(5, archiveKeys, keyAndValueBytes),
  async run(context) {
    const rows: Row[] = []
    const missing = await eachOf(context, context.options.archiveParts, String, async part => {
      rows.push(...(await parts[part as keyof typeof parts](context)))
    })
    const caption = `Three nodes with ${context.options.archiveShards} shards`
    const table = { caption, head: ['measure', 'result', 'target'], rows }
    return { tables: [table], charts: [], notes: [], missing, data: rows }
  },
}

/** `work` starts when the first backup is complete. */
async function withArchive<Result>(
  context: Context,
  nodes: number,
  work: (cluster: OwnCluster, directory: string) => Promise<Result>,
): Promise<Result> {
  const { program, signal, print, options } = context
  const directory = temporaryDirectory()
  const flags = ['--backup-dir', join(directory, 'backups'), '--backup-continuous']
  print('a cluster with an archive starts')
  const cluster = await OwnCluster.start({
    program,
    nodes,
    shardCount: options.archiveShards,
    flags,
    signal,
  })
  try {
    await caughtUp(context, cluster)
    return await work(cluster, directory)
  } finally {
    await cluster.stop()
    removeDirectory(directory)
  }
}

async function caughtUp({ signal }: Context, cluster: OwnCluster): Promise<void> {
  const sinceMs = Date.now()
  for (;;) {
    const [found] = (await cluster.status()).archives
    if (found?.state === 'covered' && Number(found.throughMs ?? 0) >= sinceMs) return
    if (found?.state === 'gap' || Date.now() - sinceMs > catchUpMsMax)
      throw new Error(`the archive has not caught up: ${found?.state} ${found?.error}`)
    await pause(pollMs, signal)
  }
}

/** The first key makes a backup due, which must not run during a measurement. */
async function backedUp({ signal }: Context, cluster: OwnCluster): Promise<void> {
  await redisCall(portOf(cluster), 'SET', 'first', 'key')
  for (const untilMs = Date.now() + catchUpMsMax; Date.now() < untilMs; await pause(pollMs, signal))
    if ((await cluster.status()).backups.some(({ keys }) => keys > 0n)) return
  throw new Error('no backup was taken')
}

/** Runs `export --at latest`, which rolls the whole archive forward, and returns the keys with a prefix. */
async function rollForward({ program, signal }: Context, directory: string, prefix: string) {
  const file = join(directory, 'export.jsonl')
  const words = [
    'export',
    '--from',
    join(directory, 'backups'),
    '--at',
    'latest',
    '--prefix',
    prefix,
    '--file',
    file,
  ]
  const startedMs = performance.now()
  const env = { PATH: process.env.PATH ?? '', TMPDIR: directory }
  const cli = new OwnProcess({
    name: 'export',
    command: [...program, ...words],
    env,
    directory,
    isSupervised: false,
  })
  let peakMib = 0
  try {
    while (cli.isRunning) {
      peakMib = Math.max(peakMib, memoryOfProcess(cli.pid)?.privateMib ?? 0)
      await pause(pollMs, signal)
    }
  } finally {
    await cli.kill()
  }
  const seconds = (performance.now() - startedMs) / 1_000
  if ((await cli.ended).code !== 0) throw new Error(`the export failed:\n${cli.lastLines()}`)
  const lines = readFileSync(file, 'utf8').split('\n').filter(Boolean)
  const keys = new Set(lines.flatMap(line => (JSON.parse(line) as { key?: string }).key ?? []))
  return { keys, seconds, peakMib }
}

async function measureLoss(context: Context): Promise<Row[]> {
  const { rounds, durationMs } = context.options
  const losses: { readonly writes: number; readonly seconds: number }[] = []
  for (let round = 0; round < rounds; round++)
    await withArchive(context, 3, async (cluster, directory) => {
      // The kills fall at different points between two writes of the archive.
      const { acknowledgedMs, killedMs } = await writeAndKill(
        context,
        cluster,
        2 * durationMs + (1_000 * round) / rounds,
      )
      for (const { id } of cluster.nodes) removeDirectory(cluster.dataDirectory(id))
      const { keys } = await rollForward(context, directory, keyPrefix)
      const lost = acknowledgedMs.filter((_, i) => !keys.has(keyOf(i)))
      losses.push({ writes: lost.length, seconds: (killedMs - (lost[0] ?? killedMs)) / 1_000 })
    })
  const { writes, seconds } = losses.reduce((a, b) => (b.seconds > a.seconds ? b : a))
  const name = `Writes lost with all nodes and disks, at ${cellText(writesPerSecond)} per second (worst of ${rounds})`
  return [[name, `the last ${cellText(seconds)} s (${cellText(writes)} writes)`, 'at most the last 5 s']]
}

/** Returns when each write was acknowledged. Writes start on schedule, however long the earlier ones take. */
async function writeAndKill({ signal }: Context, cluster: OwnCluster, durationMs: number) {
  const socket = connect({ port: portOf(cluster), host: '127.0.0.1', noDelay: true })
  const acknowledgedMs: number[] = []
  let [sent, receivedBytes, failure] = [0, 0, '']
  socket.on('error', error => (failure ||= error.message))
  socket.on('data', (bytes: Buffer) => {
    if (bytes.includes('-')) failure ||= bytes.toString('latin1')
    receivedBytes += failure === '' ? bytes.length : 0
    while (acknowledgedMs.length < Math.floor(receivedBytes / okBytes)) acknowledgedMs.push(performance.now())
  })
  try {
    const startedMs = performance.now()
    for (let ms = 0; ms < durationMs; ms = performance.now() - startedMs) {
      for (; sent < (ms * writesPerSecond) / 1_000; sent++)
        socket.write(`SET ${keyOf(sent)} ${'v'.repeat(128)}\r\n`)
      await pause(1, signal)
    }
    if (failure !== '') throw new Error(`a write failed: ${failure}`)
    const killedMs = performance.now()
    await Promise.all(cluster.nodes.map(({ id }) => cluster.kill(id)))
    return { acknowledgedMs, killedMs }
  } finally {
    socket.destroy()
  }
}

const cpuOf = ({ nodes }: OwnCluster) => nodes.map(({ process }) => process.cpuS() ?? Number.NaN)
const sum = (values: readonly number[]) => values.reduce((total, each) => total + each, 0)
const filesIn = (path: string) =>
  readdirSync(path, { recursive: true, withFileTypes: true }).filter(each => each.isFile()).length

/** Two clusters take turns, so that a change in the machine's speed affects both. */
function measureCost(context: Context): Promise<Row[]> {
  const { archiveShards: shardCount, archiveKeys, rounds } = context.options
  const keys = Math.ceil(archiveKeys * pipelinedShare)
  const set = async (cluster: OwnCluster) => {
    const [result] = await measure(context, cluster, { workloads: ['set'], keepsKeys: true })
    if (failedOf(result!) > 0) throw new Error(`${failedOf(result!)} SETs failed`)
    return nodesCpuOf(result!)
  }
  const pipelined = async (cluster: OwnCluster) => {
    const before = sum(cpuOf(cluster))
    await loadKeys(context, portOf(cluster), keys)
    await pause(tailMs, context.signal)
    return (1e6 * (sum(cpuOf(cluster)) - before)) / keys
  }
  return withCluster(context, { shardCount }, plain =>
    withArchive(context, 3, async (archived, directory) => {
      await backedUp(context, archived)
      const rows = await measureIdle(context, plain, archived, directory)
      for (const [name, run] of [
        ['SET', set],
        ['pipelined SET', pipelined],
      ] as const) {
        const costs = new Map([plain, archived].map(cluster => [cluster, [] as number[]]))
        // Round 0 only warms up.
        for (let round = 0; round <= rounds; round++)
          for (const cluster of round % 2 === 0 ? [plain, archived] : [archived, plain]) {
            const cost = await run(cluster)
            if (round > 0) costs.get(cluster)!.push(cost)
          }
        const [without, withIt] = [costs.get(plain)!, costs.get(archived)!]
        const percent = (a: number, b: number) => 100 * (b / a - 1)
        const each = without.map((cost, i) => percent(cost, withIt[i]!))
        const [least, most] = [Math.min(...each), Math.max(...each)]
        const usual = `${cellText(sum(without) / rounds)} µs`
        // Archiving saves nothing, so a round in which it seems to shows that the noise exceeds the cost.
        const added =
          least < 0
            ? `Below the noise; a SET takes ${usual}`
            : `${cellText(percent(sum(without), sum(withIt)))} % (${cellText(least)} to ${cellText(most)} %) of ${usual}`
        rows.push([`Added CPU time per ${name}`, added, 'at most 10 %'])
      }
      await caughtUp(context, archived)
      return rows
    }),
  )
}

async function measureIdle(
  context: Context,
  plain: OwnCluster,
  archived: OwnCluster,
  directory: string,
): Promise<Row[]> {
  const { archiveIdleMs } = context.options
  for (const cluster of [plain, archived]) await calm(context, cluster)
  context.print('idle')
  const [before, filesBefore] = [[plain, archived].map(cpuOf), filesIn(directory)]
  await pause(archiveIdleMs, context.signal)
  const [without, withIt] = [plain, archived].map((cluster, i) =>
    Math.max(
      ...cpuOf(cluster).map((seconds, node) => (100_000 * (seconds - before[i]![node]!)) / archiveIdleMs),
    ),
  )
  return [
    ['Added CPU time of the busiest idle node', `${cellText(withIt! - without!)} % of a core`, 'at most 1 %'],
    [
      `Files added in ${archiveIdleMs / 1_000} idle seconds`,
      `${filesIn(directory) - filesBefore}`,
      'they do not pile up',
    ],
  ]
}

async function loadRate(context: Context, cluster: OwnCluster, keys: number): Promise<number> {
  const startedMs = performance.now()
  await loadKeys(context, portOf(cluster), keys)
  return (1_000 * keys) / (performance.now() - startedMs)
}

/** A single node writes the archive, because three would take several times as long for the same writes. */
async function measureRoll(context: Context): Promise<Row[]> {
  const { archiveKeys, archiveShards: shardCount } = context.options
  const clusterRate = await withCluster(context, { shardCount }, async cluster => {
    const run = () => loadRate(context, cluster, Math.ceil(archiveKeys * pipelinedShare))
    // The first run only warms up.
    return await run().then(run)
  })
  return await withArchive(context, 1, async (cluster, directory) => {
    await backedUp(context, cluster)
    const nodeRate = await loadRate(context, cluster, archiveKeys)
    await caughtUp(context, cluster)
    // A later backup would leave less to roll forward.
    if ((await cluster.status()).backups.some(({ keys }) => keys > 1n))
      throw new Error('a backup was taken during the load')
    await cluster.stop()
    context.print('rolling forward')
    const prefix = `${keyPrefix}00`
    const { keys, seconds, peakMib } = await rollForward(context, directory, prefix)
    let expected = 0
    for (let i = 0; i < archiveKeys; i++) if (keyOf(i).startsWith(prefix)) expected++
    if (keys.size !== expected) throw new Error(`the export has ${keys.size} of ${expected} keys`)
    const rate = archiveKeys / seconds
    const comparedWith = (other: number) => `${cellText(rate / other)} × ${cellText(other)} per second`
    return [
      [`Rolling forward ${cellText(archiveKeys)} SETs`, `${cellText(rate)} per second`, '–'],
      ['Compared with pipelined SETs on the cluster', comparedWith(clusterRate), 'at least 3 ×'],
      ['Compared with pipelined SETs on a single node', comparedWith(nodeRate), '–'],
      ['Peak private memory of rolling forward', `${cellText(peakMib)} MiB`, 'at most 512 MiB'],
    ]
  })
}
