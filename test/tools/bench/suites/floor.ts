/**
 * Compares three nodes with a *floor*: a minimal Node.js program that keeps the same promises and does nothing else. The
 * floor is not part of this repository. It is started three times as `node PATH INDEX BASE_PORT DIRECTORY`, serves Redis
 * Cluster clients on the ports BASE_PORT + 1 + INDEX, and may use the ports up to BASE_PORT + 13.
 */

import { freePort } from '../../../../src/base/net/free-port.ts'
import { runAgainst } from '../../../../src/tools/bench/against/against.ts'
import { median } from '../../../../src/tools/bench/against/ratio.ts'
import { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import {
  inPath,
  OwnProcess,
  ownPort,
  removeDirectory,
  temporaryDirectory,
} from '../../../../src/tools/bench/own-process.ts'
import { RealRedis } from '../../../core/commands/redis/real-redis.ts'
import { spaceNeeded } from './disk-space.ts'
import { pause } from './pause.ts'
import { type Calls, loadText, SpreadLoad, type Target } from './spread-load.ts'
import { type Cell, type Context, measure, type Suite } from './suite.ts'

const cases = [
  { name: 'SET', calls: { command: 'SET', pipeline: 1 } },
  { name: 'SET, pipeline 16', calls: { command: 'SET', pipeline: 16 } },
  { name: 'GET', calls: { command: 'GET', pipeline: 1 } },
  { name: 'GET, pipeline 16', calls: { command: 'GET', pipeline: 16 } },
] as const

/** In multiples of `--warm-up`. A node compiles its write path during the first seconds of load. */
const firstWarmUpFactor = 10
/** In multiples of `--idle`. Leaders still move and code is still compiled after the placement is complete. */
const settleFactor = 4
const floorPorts = 13
const floorBytes = 3 * 64 * 2 ** 20
/** The floor's processes connect to each other two seconds after they start. */
const floorStartMs = 4_000

export const floor: Suite = {
  name: 'floor',
  summary: 'Comparison with a minimal Node.js store (--floor), Redis Cluster and etcd',
  spaceNeeded: () => 2 * spaceNeeded(3, 400_000, 150) + floorBytes,
  async run(context) {
    const { program, signal, options } = context
    const hasEtcd = inPath('etcd') !== null
    const ports = [await ownPort(), await ownPort(), await ownPort()]
    const flagsOf = (id: string) => ['--redis-cluster-port', `${ports[Number(id.at(-1)) - 1]}`]
    const ours = await OwnCluster.start({ program, nodes: 3, shardCount: 64, flagsOf, signal })
    const rows: Cell[][] = []
    let grpc: Pair | null = null
    try {
      const idle = await idlePercent(context, ours)
      rows.push(...(await redisRows(context, ours, ports[0]!)))
      rows.push(['idle CPU per node, % of a core', idle, null, null, null, null])
      if (!hasEtcd) grpc = await grpcAlone(context, ours)
    } finally {
      await ours.stop()
    }
    grpc ??= await grpcBesideEtcd(context)
    rows.push(['SET over gRPC, 64 in flight', grpc.ours, null, null, grpc.theirs, ratio(grpc)])
    const caption = `Three nodes, 64 shards, the cluster port unless noted, ${loadText}; calls per second, medians of ${options.floorRounds} runs in turn`
    const head = ['', 'Roundhouse', 'floor', 'Redis Cluster', 'etcd', 'ratio']
    const notes = [
      'The ratio is to the floor, for the main port to the cluster port, and for gRPC to etcd.',
      'Redis has `appendfsync always` and no replicas: it writes each value once, and confirms no read.',
      ...(options.floorPath === null ? ['The floor was not measured, because `--floor` was not given.'] : []),
      ...(hasEtcd ? [] : ['etcd was not measured, because it is not in PATH.']),
    ]
    return { tables: [{ caption, head, rows }], charts: [], notes, data: rows }
  },
}

interface Pair {
  readonly ours: number | null
  readonly theirs: number | null
}

const ratio = ({ ours, theirs }: Pair) => (ours === null || theirs === null ? null : ours / theirs)

async function idlePercent(
  { options: { idleMs }, print, signal }: Context,
  ours: OwnCluster,
): Promise<number> {
  print(`idle: ${(settleFactor * idleMs) / 1_000} s to settle, ${idleMs / 1_000} s to measure`)
  await pause(settleFactor * idleMs, signal)
  const cpuS = () => ours.nodes.reduce((sum, { process }) => sum + (process.cpuS() ?? Number.NaN), 0)
  const [startedMs, before] = [performance.now(), cpuS()]
  await pause(idleMs, signal)
  return ((cpuS() - before) * 100_000) / (performance.now() - startedMs) / ours.nodes.length
}

async function redisRows(context: Context, ours: OwnCluster, clusterPort: number): Promise<Cell[][]> {
  const { options, signal, print } = context
  const redis = await RealRedis.cluster('--appendonly', 'yes', '--appendfsync', 'always')
  let minimal: Floor | null = null
  try {
    if (options.floorPath !== null) minimal = await startFloor(options.floorPath, signal)
    const sides = new Map<string, Target>([['Roundhouse', { port: clusterPort, isCluster: true }]])
    if (minimal !== null) sides.set('floor', { port: minimal.port, isCluster: true })
    sides.set('Redis', { port: redis[0]!.port, isCluster: true })
    const main = { port: Number(ours.nodes[0]!.address.split(':')[1]), isCluster: false }
    const load = new SpreadLoad(signal)
    print('warming up')
    for (const target of sides.values()) await load.fill(target)
    await load.warmUp(sides.get('Roundhouse')!, cases[0].calls, firstWarmUpFactor * options.warmUpMs)
    const rows: Cell[][] = []
    let mainPortRow: Cell[] = []
    for (const { name, calls } of cases) {
      const measured = name === 'GET' ? new Map([...sides, ['main port', main]]) : sides
      const rate = await mediansOf(context, load, name, measured, calls)
      const pair = { ours: rate('Roundhouse'), theirs: rate('floor') }
      rows.push([name, pair.ours, pair.theirs, rate('Redis'), null, ratio(pair)])
      const alone = { ours: rate('main port'), theirs: pair.ours }
      if (alone.ours !== null) mainPortRow = ['GET, main port', alone.ours, null, null, null, ratio(alone)]
    }
    return [...rows, mainPortRow]
  } finally {
    await Promise.all([minimal?.stop(), ...redis.map(node => node.stop())])
  }
}

/** Measures the sides in turn, and returns a lookup of their medians. */
async function mediansOf(
  { options, print }: Context,
  load: SpreadLoad,
  name: string,
  sides: ReadonlyMap<string, Target>,
  calls: Calls,
): Promise<(side: string) => number | null> {
  const rates = new Map<string, number[]>()
  for (const target of sides.values()) await load.warmUp(target, calls, options.warmUpMs)
  for (let round = 0; round < options.floorRounds; round++)
    for (const [side, target] of sides) {
      const { perSecond: rate } = await load.measure(target, calls, options.durationMs)
      print(`${name}, ${side}: ${Math.round(rate)} per second`)
      rates.set(side, [...(rates.get(side) ?? []), rate])
    }
  return side => median(rates.get(side) ?? [])
}

interface Floor {
  readonly port: number
  stop(): Promise<void>
}

async function startFloor(path: string, signal: AbortSignal): Promise<Floor> {
  let base: number
  const isFree = async (_: unknown, i: number) => (await freePort(base + 1 + i)) !== null
  do base = await ownPort()
  while ((await Promise.all(Array.from({ length: floorPorts }, isFree))).includes(false))
  const directory = temporaryDirectory()
  const processes = [0, 1, 2].map(
    index =>
      new OwnProcess({
        name: `floor${index}`,
        command: [process.execPath, '--max-semi-space-size=64', path, `${index}`, `${base}`, directory],
        env: { PATH: process.env.PATH ?? '' },
        directory,
        isSupervised: false,
      }),
  )
  const stop = async () => {
    await Promise.all(processes.map(each => each.kill()))
    removeDirectory(directory)
  }
  await pause(floorStartMs, signal)
  const ended = processes.find(each => !each.isRunning)
  if (ended === undefined) return { port: base + 1, stop }
  await stop()
  throw new Error(`the floor ${path} has exited:\n${ended.lastLines()}`)
}

async function grpcAlone(context: Context, ours: OwnCluster): Promise<Pair> {
  const rates: number[] = []
  for (let round = 0; round < context.options.floorRounds; round++) {
    const [result] = await measure(context, ours, { workloads: ['set'], keepsKeys: true })
    rates.push(result!.operationsPerSecond)
  }
  return { ours: median(rates), theirs: null }
}

async function grpcBesideEtcd({ options, program, signal, print }: Context): Promise<Pair> {
  const { cases } = await runAgainst(
    {
      calls: ['set'],
      inFlight: [64],
      rounds: options.floorRounds,
      warmUpMs: 2 * options.warmUpMs,
      durationMs: options.durationMs,
      keys: 10_000,
      keyBytes: 16,
      valueBytes: 128,
      kills: 0,
      mayUseH2load: false,
      nodes: 3,
      shardCount: 64,
    },
    { program, running: null, signal, onProgress: ({ text }) => print(text) },
  )
  return cases[0]?.operationsRatio ?? { ours: null, theirs: null }
}
