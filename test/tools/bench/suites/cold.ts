/** One node whose data is larger than its page cache, on a disk with a limited read rate; and what a SET costs as data grows. */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { removeDirectory, temporaryDirectory } from '../../../../src/tools/bench/own-process.ts'
import { electionsHead, measureElections } from './cold-elections.ts'
import { type Call, type Distribution, type Load, runLoad, uniform, zipfian } from './cold-load.ts'
import { ContainerNode, type Counters, diskReadRate, evictDirectory } from './cold-node.ts'
import { diskBytes, spaceNeeded } from './disk-space.ts'
import { keyAndValueBytes, keyOf, loadKeys, portOf, prepare, redisCall } from './large-data.ts'
import { type Cell, type Context, eachOf, type Suite, sizeText } from './suite.ts'

export const coldParts: readonly string[] = ['writes', 'reads', 'elections']

const inFlight = 64
const value = 'v'.repeat(128)
const elementsPerCollection = 100
/** For each this many keys, there is one hash and one sorted set. */
const keysPerCollection = 500
const cachedKeys = 1_000
const cachedRate = 1_000
/** These fill the memtables, and are then enough for more than one checkpoint of every shard. */
const sets = { warmUp: 200_000, measured: 300_000 } as const

interface Rows {
  readonly writes: Cell[][]
  readonly reads: Cell[][]
  readonly cached: Cell[][]
  readonly elections: Cell[][]
  readonly notes: string[]
}

export const cold: Suite = {
  name: 'cold',
  summary: 'Data that is larger than memory, in a container',
  limitMs: 2 * 3_600_000,
  spaceNeeded: ({ coldKeys, coldFrom }) =>
    Math.max(
      ...coldFrom.map(path => 5 * diskBytes(path)),
      ...coldKeys.map(keys => spaceNeeded(4, keys, keyAndValueBytes)),
    ),
  async run(context) {
    const { coldKeys, coldFrom, coldParts: parts, coldMemoryBytes, coldReadsPerSecond } = context.options
    const sources = [...coldKeys, ...coldFrom]
    const rows: Rows = { writes: [], reads: [], cached: [], elections: [], notes: [] }
    const missing = await eachOf(context, sources, String, async source => {
      const parent = temporaryDirectory()
      const directory = join(parent, 'node')
      try {
        if (typeof source === 'string')
          await promisify(execFile)('cp', ['-a', '--sparse=always', source, directory])
        else await prepare(context, directory, cluster => loadKeys(context, portOf(cluster), source))
        // This comes before the parts that add collections, because it takes DBSIZE for the number of strings.
        if (parts.includes('elections') && source === sources.at(-1))
          rows.elections.push(await measureElections(context, mainOf(context), directory, limitsOf(context)))
        const keys = parts.includes('writes') ? await measureWrites(context, directory, rows) : null
        if (parts.includes('reads') && source === sources.at(-1))
          await measureReads(context, directory, keys, rows)
      } finally {
        removeDirectory(parent)
      }
    })
    const tables = [
      {
        caption: `One node with ${sizeText(coldMemoryBytes)} of memory and ${coldReadsPerSecond} disk reads per second, ${inFlight} connections`,
        head: [
          'call',
          'keys',
          'ops/s',
          'p50 ms',
          'p99',
          'KiB read',
          'KiB written',
          'main thread’s faults',
          'CPU µs',
        ],
        rows: rows.reads,
      },
      {
        caption: `GET of ${cachedKeys} cached keys, ${cachedRate} times per second, beside other GETs`,
        head: ['the others read', 'their ops/s', 'p50 ms', 'p99', 'max'],
        rows: rows.cached,
      },
      {
        caption: `Three such nodes, each with ${inFlight} cold GETs in flight`,
        head: electionsHead,
        rows: rows.elections,
      },
      {
        caption: 'Pipelined SET of 128 bytes to uniform keys, without limits on memory or the disk',
        head: [
          'keys',
          'SET of',
          'ops/s',
          'CPU µs',
          'KiB read',
          'KiB passed to write',
          'KiB written to the device',
        ],
        rows: rows.writes,
      },
    ]
    return {
      tables: tables.filter(each => each.rows.length > 0),
      charts: [],
      notes: rows.notes,
      missing,
      data: rows,
    }
  },
}

const mainOf = ({ options, program }: Context) => options.baselinePath ?? program.at(-1)!
const limitsOf = ({ options }: Context) => ({
  memoryBytes: options.coldMemoryBytes,
  readsPerSecond: options.coldReadsPerSecond,
})
const keysAt = async ({ port }: ContainerNode) => Number(await redisCall(port, 'DBSIZE'))

/** Returns the load, and the growth of the node's counters per call. */
async function counted(node: ContainerNode, run: () => Promise<Load>): Promise<Load & Counters> {
  const before = node.counters()
  const load = await run()
  const after = node.counters()
  const perCall = Object.entries(after).map(([name, count]) => [
    name,
    (count - before[name as keyof Counters]) / load.calls,
  ])
  return { ...load, ...Object.fromEntries(perCall) }
}

/** Returns the number of keys that there were before. */
function measureWrites(context: Context, directory: string, rows: Rows): Promise<number> {
  return ContainerNode.with(context, { main: mainOf(context), directory, limits: null }, async node => {
    const keys = await keysAt(node)
    let added = 0
    const cases: Readonly<Record<string, Call>> = {
      'existing keys': () => ['SET', keyOf(uniform(keys)), value],
      'new keys': () => ['SET', keyOf(keys + added++), value],
    }
    for (const [name, next] of Object.entries(cases)) {
      context.print(`SET of ${name} at ${keys} keys`)
      const run = (calls: number) =>
        runLoad(node.port, { connections: 1, depth: 1_000, calls }, next, context.signal)
      if (rows.writes.at(-1)?.[0] !== keys) await run(sets.warmUp)
      const { perSecond, cpuS, deviceReadBytes, writtenBytes, deviceWrittenBytes } = await counted(node, () =>
        run(sets.measured),
      )
      rows.writes.push([
        keys,
        name,
        perSecond,
        1e6 * cpuS,
        ...[deviceReadBytes, writtenBytes, deviceWrittenBytes].map(bytes => bytes / 1024),
      ])
    }
    return keys
  })
}

async function measureReads(
  context: Context,
  directory: string,
  knownKeys: number | null,
  rows: Rows,
): Promise<void> {
  const { options, print, signal } = context
  const main = mainOf(context)
  const keys = await ContainerNode.with(context, { main, directory, limits: null }, async node => {
    const count = knownKeys ?? (await keysAt(node))
    print('loading hashes and sorted sets')
    await loadCollections(node, Math.ceil(count / keysPerCollection), signal)
    return count
  })
  const collections = Math.ceil(keys / keysPerCollection)
  const limits = limitsOf(context)
  const diskRate = await diskReadRate(context, directory, limits)
  await evictDirectory(directory)
  await ContainerNode.with(context, { main, directory, limits }, async node => {
    const run = (next: Call, ms: number, rate?: number) =>
      runLoad(node.port, { connections: inFlight, ms, ...(rate === undefined ? {} : { rate }) }, next, signal)
    const measure = async (name: string, distribution: string, next: Call) => {
      print(`${name}, ${distribution}`)
      await run(next, options.warmUpMs)
      const each = await counted(node, () => run(next, options.durationMs))
      const kib = [each.deviceReadBytes / 1024, each.deviceWrittenBytes / 1024]
      const { p50, p99 } = each.latencyMs
      rows.reads.push([
        name,
        distribution,
        each.perSecond,
        p50,
        p99,
        ...kib,
        each.mainThreadFaults,
        1e6 * each.cpuS,
      ])
    }
    const calls = (pick: Distribution): Readonly<Record<string, Call>> => ({
      GET: () => ['GET', keyOf(pick(keys))],
      HGET: () => ['HGET', `hash:${pick(collections)}`, `field:${uniform(elementsPerCollection)}`],
      SET: () => ['SET', keyOf(pick(keys)), value],
      ZADD: () => [
        'ZADD',
        `zset:${pick(collections)}`,
        `${uniform(1e9)}`,
        `member:${uniform(elementsPerCollection)}`,
      ],
    })
    const cachedGet: Call = () => ['GET', keyOf(uniform(cachedKeys))]
    const coldGet = calls(uniform).GET!
    const besideCached = async (name: string, next: Call, rate?: number) => {
      print(`cached keys beside ${name}`)
      const plan = { connections: 4, ms: options.durationMs, rate: cachedRate }
      const [others, { latencyMs }] = await Promise.all([
        run(next, plan.ms, rate),
        runLoad(node.port, plan, cachedGet, signal),
      ])
      rows.cached.push([name, others.perSecond, latencyMs.p50, latencyMs.p99, latencyMs.max])
      return others.perSecond
    }
    print('loading the upper pages')
    await run(coldGet, 3 * options.warmUpMs)
    await runLoad(node.port, { connections: inFlight, calls: 10 * cachedKeys }, cachedGet, signal)
    await measure('GET', 'cached', cachedGet)
    await besideCached('cached keys', cachedGet, await besideCached('cold keys', coldGet))
    // Reads come first, because the checkpoints of a write continue after it.
    for (const name of Object.keys(calls(uniform))) {
      await measure(name, 'uniform', calls(uniform)[name]!)
      await measure(name, 'Zipfian', calls(zipfian)[name]!)
    }
    const sizes = `${sizeText(diskBytes(join(directory, 'state')))}, and the page cache ${sizeText(node.cacheBytes())}`
    rows.notes.push(
      `The state of ${keys} keys and ${2 * collections} collections of ${elementsPerCollection} elements takes ${sizes}.`,
      `The disk serves ${Math.round(diskRate)} random reads per second. Bytes, faults and CPU time are per call.`,
    )
  })
}

async function loadCollections({ port }: ContainerNode, count: number, signal: AbortSignal): Promise<void> {
  const elements = Array.from({ length: elementsPerCollection }, (_, i) => i)
  let done = 0
  const next: Call = () => {
    const number = done++ >> 1
    return done % 2 === 0
      ? ['HSET', `hash:${number}`, ...elements.flatMap(i => [`field:${i}`, value])]
      : ['ZADD', `zset:${number}`, ...elements.flatMap(i => [`${uniform(1e9)}`, `member:${i}`])]
  }
  await runLoad(port, { connections: 1, depth: inFlight, calls: 2 * count }, next, signal)
}
