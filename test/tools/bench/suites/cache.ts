/** A database at its size limit: its misses against exact LRU, its size and disk use under full load, and its CPU time. */
import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { firstWhere } from '../../../../src/base/lib/bisect.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { type Client, connect } from '../../../../src/client/client.ts'
import type { OwnCluster } from '../../../../src/tools/bench/own-cluster.ts'
import { RedisConnection } from '../../../core/commands/redis/real-redis.ts'
import { spaceNeeded } from './disk-space.ts'
import { pause } from './pause.ts'
import { type Cell, type Context, eachOf, type Suite, withCluster } from './suite.ts'

const keyBytes = 12
const value = 'v'.repeat(500)
const itemBytes = keyBytes + value.length
const connectionsPerNode = 4
const pipelined = 32
const zipfExponent = 0.99

/** Keys are not in the order of their numbers, and each has the same length. */
const keyOf = (prefix: string, number: number) =>
  prefix + String(Math.imul(number, 0x9e3779b1) >>> 0).padStart(keyBytes - 1, '0')

export const cache: Suite = {
  name: 'cache',
  summary: 'A database at its size limit',
  spaceNeeded: ({ cacheKeys }) => spaceNeeded(3, 20 * cacheKeys, value.length),
  async run(context) {
    const { cacheKeys, cacheDatabases } = context.options
    const results: Record<string, Cell>[] = []
    const missing = await eachOf(
      context,
      cacheDatabases,
      database => `database ${database}`,
      database =>
        withCluster(context, {}, async cluster => {
          const load = await Load.open(context, cluster, database)
          results.push(await measure(load, cacheKeys).finally(() => load.close()))
        }),
    )
    const [head, ...rows] = Object.keys(results[0]!).map(name => [name, ...results.map(each => each[name]!)])
    const caption = `allkeys-lru on three nodes, with space for ${cacheKeys.toLocaleString('en')} keys of ${itemBytes} bytes`
    const notes = [
      `The calls go to all nodes, on ${3 * connectionsPerNode} connections with ${pipelined} in flight each. Any error fails the run.`,
      `Reads are Zipfian (${zipfExponent}) over ten times as many keys, and each miss is followed by a SET.`,
    ]
    return { tables: [{ caption, head: head!.map(String), rows }], charts: [], notes, missing, data: results }
  },
}

async function measure(load: Load, capacity: number): Promise<Record<string, Cell>> {
  const { database } = load
  let written = 0
  const write = (count: number) => load.run(count, call => call('SET', keyOf('w', written++), value))
  const read = () =>
    load.run(5 * capacity, (call, i) => call('GET', keyOf('w', written - 1 - (i % (capacity >> 1)))))
  const limitTo = (bytes: number) =>
    load.client.admin.changeDatabase({ database, maxBytes: BigInt(bytes), eviction: 'allkeys-lru' })
  await limitTo(capacity * itemBytes)
  await write(capacity)
  const diskMiB: number[] = []
  const keyCounts = await load.keysDuring(async () => {
    for (let half = 0; half < 2; half++) {
      await write(5 * capacity)
      diskMiB.push(load.stateBytes() / 2 ** 20)
    }
  })
  const misses = await missRatio(load, capacity)
  // The baseline comes last, so that any remaining warm-up counts against the cache.
  const [setUs, getUs] = [await write(3 * capacity), await read()]
  diskMiB.push(load.stateBytes() / 2 ** 20)
  await limitTo(0)
  const [plainGetUs, plainSetUs] = [await read(), await write(3 * capacity)]
  return {
    database,
    'largest size / limit': Math.max(...keyCounts) / capacity,
    'smallest size / limit': Math.min(...keyCounts) / capacity,
    'rows on one disk after 5 × the limit, MiB': diskMiB[0]!,
    'after 10 × the limit': diskMiB[1]!,
    'after the other loads': diskMiB[2]!,
    'SET without a limit, CPU µs': plainSetUs,
    'SET when full / without': setUs / plainSetUs,
    'GET without a limit, CPU µs': plainGetUs,
    'GET when full / without': getUs / plainGetUs,
    'misses / exact LRU': misses,
  }
}

/** Exact LRU gets the whole capacity, although the cache stays slightly below it. The first half of the reads warms both up. */
async function missRatio(load: Load, capacity: number): Promise<number> {
  const random = new Prng(1)
  let total = 0
  const weights = Float64Array.from(
    { length: 10 * capacity },
    (_, rank) => (total += (rank + 1) ** -zipfExponent),
  )
  const exact = new Set<string>()
  const oldest = exact.values()
  const misses = { cache: 0, exact: 0 }
  await load.run(10 * capacity, async (call, i) => {
    const drawn = random.next() * total
    const key = keyOf(
      'z',
      firstWhere(0, weights.length, rank => weights[rank]! >= drawn),
    )
    const counts = Number(i >= 5 * capacity)
    if (!exact.delete(key)) misses.exact += counts
    if (exact.add(key).size > capacity) exact.delete(oldest.next().value!)
    if ((await call('GET', key)) !== null) return
    misses.cache += counts
    await call('SET', key, value)
  })
  return misses.cache / misses.exact
}

type Call = (...words: string[]) => Promise<unknown>

class Load {
  readonly database: number
  readonly signal: AbortSignal
  readonly client: Client
  private readonly cluster: OwnCluster
  private readonly connections: RedisConnection[] = []

  private constructor(cluster: OwnCluster, database: number, client: Client, signal: AbortSignal) {
    this.client = client
    this.cluster = cluster
    this.database = database
    this.signal = signal
  }

  static async open({ signal }: Context, cluster: OwnCluster, database: number): Promise<Load> {
    const client = await connect({ addresses: cluster.nodes[0]!.address, database })
    const load = new Load(cluster, database, client, signal)
    for (const { address } of cluster.nodes)
      for (let i = 0; i < connectionsPerNode; i++) {
        const connection = await RedisConnection.open(Number(address.split(':')[1]))
        load.connections.push(connection)
        await connection.call(['SELECT', String(database)])
      }
    return load
  }

  /** Returns the CPU time of all nodes per operation, in µs. */
  async run(count: number, operation: (call: Call, i: number) => Promise<unknown>): Promise<number> {
    const beforeUs = await this.cpuUs()
    let next = 0
    const drive = async (connection: RedisConnection) => {
      const call: Call = async (...words) => {
        const reply = await connection.call(words)
        if (reply === null || reply === 'OK' || reply === value) return reply
        throw new Error(`${words[0]} returned ${JSON.stringify(reply)}`)
      }
      while (next < count) {
        this.signal.throwIfAborted()
        await Promise.all(
          Array.from({ length: Math.min(pipelined, count - next) }, () => operation(call, next++)),
        )
      }
    }
    await Promise.all(this.connections.map(drive))
    return ((await this.cpuUs()) - beforeUs) / count
  }

  private async cpuUs(): Promise<number> {
    const texts = await Promise.all(
      this.connections.filter((_, i) => i % connectionsPerNode === 0).map(each => each.call(['INFO', 'cpu'])),
    )
    return [...texts.join().matchAll(/used_cpu_(?:sys|user):([\d.]+)/g)].reduce(
      (sum, [, seconds]) => sum + 1e6 * Number(seconds),
      0,
    )
  }

  keys(): Promise<number> {
    return this.client.dbsize()
  }

  async keysDuring(work: () => Promise<void>): Promise<number[]> {
    const counts: number[] = []
    const ended = work().then(() => true)
    const poll = async () => {
      counts.push(await this.keys())
      await pause(50, this.signal)
    }
    while ((await Promise.race([ended, poll()])) !== true);
    return counts
  }

  /** The journal has a budget of its own. */
  stateBytes(): number {
    const directory = join(this.cluster.dataDirectory(this.cluster.nodes[0]!.id), 'state')
    return readdirSync(directory).reduce((sum, name) => sum + 512 * statSync(join(directory, name)).blocks, 0)
  }

  async close(): Promise<void> {
    for (const connection of this.connections) connection.close()
    await this.client.close()
  }
}
