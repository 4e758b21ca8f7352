/**
 * Compares geo writes and area queries with Redis. The same client queries both alternately over RESP. Redis runs as
 * one process without persistence or replicas, and holds all objects in one key.
 */
import { connect } from '../../../../src/client/entry.ts'
import { RealRedis, RedisConnection } from '../../../core/commands/redis/real-redis.ts'
import { spaceNeeded } from './disk-space.ts'
import { MeasuredRedis } from './measured-redis.ts'
import { type Cell, type Context, type Suite, withCluster } from './suite.ts'

const inFlight = 64
/** Writes are measured in this many rounds of this many calls, alternating between the kinds of write. */
const [rounds, roundCalls] = [5, 5_000] as const
const hits = [10, 1_000, 10_000] as const
const queries = { 10: 400, 1000: 200, 10000: 100 } as const
/** Number of queries that warm up the JIT compiler. */
const warmUpQueries = { 10: 2_000, 1000: 50, 10000: 20 } as const
/** Objects are spread evenly over this many degrees north and east of (0, 0). */
const degrees = 10
const kmPerDegree = 111.226
/** Preloading writes this many objects per entry, with this many entries in flight. */
const [groupObjects, groupsAtOnce] = [500, 4] as const

type GeoObject = readonly [id: string, latitude: number, longitude: number]

interface Side {
  readonly name: string
  readonly port: number
  save(...object: GeoObject): readonly string[]
  get(id: string): readonly string[]
  /** The command that finds all objects in a square. */
  find(south: number, west: number, side: number): readonly string[]
  /** Extracts the element count from the start of the reply. It does not match any other kind of reply. */
  readonly found: RegExp
  /** Number of reply strings per object. */
  readonly texts: number
}

interface Measured {
  readonly name: string
  readonly shards: number | null
  readonly setsPerSecond: number
  readonly savesPerSecond: number
  /** Median time to read one object, which is a lower bound for any area query. */
  readonly getMs: number
  readonly areas: readonly Area[]
}

interface Area {
  readonly hits: number
  readonly found: number
  readonly p50Ms: number
  readonly p99Ms: number
}

const ours = (port: number): Side => ({
  name: 'Roundhouse',
  port,
  found: /^\*2\r\n\$1\r\n0\r\n\*(\d+)\r\n/,
  texts: 2,
  save: (id, latitude, longitude) => ['GEO.SAVE', 'bench', id, String(latitude), String(longitude)],
  get: id => ['GEO.GET', 'bench', id],
  find: (south, west, side) => [
    ...['GEO.WITHIN', 'bench', 'BOX'],
    ...[south, west, south + side, west + side].map(String),
  ],
})

const redis = (port: number): Side => ({
  name: 'Redis',
  port,
  found: /^\*(\d+)\r\n/,
  texts: 1,
  save: (id, latitude, longitude) => ['GEOADD', 'bench', String(longitude), String(latitude), id],
  get: id => ['GEOPOS', 'bench', id],
  find(south, west, side) {
    const [latitude, longitude] = [south + side / 2, west + side / 2]
    const height = side * kmPerDegree
    const width = height * Math.cos((latitude * Math.PI) / 180)
    const center = ['FROMLONLAT', String(longitude), String(latitude)]
    return ['GEOSEARCH', 'bench', ...center, 'BYBOX', String(width), String(height), 'km', 'WITHCOORD']
  },
})

export const areas: Suite = {
  name: 'areas',
  summary: 'Geo queries, compared with Redis',
  spaceNeeded: ({ things: objects }) => spaceNeeded(3, objects, 200),
  async run(context) {
    const { things: objects, areaShards } = context.options
    const data: Measured[] = []
    const server = await RealRedis.start()
    if (server === null) throw new Error('redis-server is not in PATH')
    try {
      const beside = redis(server.port)
      const connection = await RedisConnection.open(server.port)
      await fill(context, beside.name, objects =>
        connection.call(['GEOADD', 'bench', ...objects.flatMap(object => beside.save(...object).slice(2))]),
      )
      connection.close()
      for (const shardCount of areaShards)
        await withCluster(context, { shardCount }, async cluster => {
          const client = await connect(cluster.nodes[0]!.address)
          await fill(context, 'Roundhouse', objects =>
            client.atomic(
              objects.map(([id, ...location]) => ['GEO.SAVE', 'bench', id, ...location.map(String)]),
            ),
          ).finally(() => client.close())
          // Use the node that leads the most shards, so that a single-shard query is not forwarded.
          const { nodes } = await cluster.status()
          const { nodeId } = [...nodes].sort((a, b) => b.leaders - a.leaders)[0]!
          const side = ours(Number(cluster.node(nodeId).address.split(':')[1]))
          const [own, other] = await measured(context, [side, beside])
          data.push({ ...own!, shards: shardCount }, other!)
        })
    } finally {
      await server.stop()
    }
    const count = objects.toLocaleString('en')
    return {
      tables: [
        {
          caption: `${count} geo objects, spread evenly; writes with ${inFlight} in flight, areas one at a time, in ms`,
          head: [
            ...['', 'shards', 'SET/s', 'saved/s', 'one by id p50'],
            ...hits.flatMap(each => [`${each.toLocaleString('en')} hits p50`, 'p99']),
          ],
          rows: data.map(({ name, shards, setsPerSecond, savesPerSecond, getMs, areas }): Cell[] => [
            ...[name, shards, setsPerSecond, savesPerSecond, getMs],
            ...areas.flatMap(({ p50Ms, p99Ms }) => [p50Ms, p99Ms]),
          ]),
        },
      ],
      charts: [],
      notes: [
        'GEO.SAVE and GEO.WITHIN beside GEOADD and GEOSEARCH BYBOX WITHCOORD, in turn over one connection each. Redis keeps nothing on disk here and has no replicas; Roundhouse answers a write when two of three nodes have synced it, and an area when each shard has confirmed its leader.',
      ],
      data,
    }
  },
}

/** Preloads the objects. Each call of `write` receives objects with the same hash tag. */
async function fill(
  { options, print, signal }: Context,
  name: string,
  write: (objects: readonly GeoObject[]) => Promise<unknown>,
): Promise<void> {
  const startedMs = performance.now()
  await concurrently(groupsAtOnce, Math.ceil(options.things / groupObjects), signal, async group => {
    const first = group * groupObjects
    const count = Math.min(groupObjects, options.things - first)
    const response = await write(
      Array.from({ length: count }, (_, i) => [idOf(first + i), ...pointOf(first + i)]),
    )
    if (typeof response === 'string' && response.startsWith('-')) throw new Error(response)
  })
  const seconds = (performance.now() - startedMs) / 1_000
  print(`${name}: ${options.things} geo objects in ${seconds.toFixed(1)} s`)
}

/** Measures the sides alternately, so that other load on the machine affects them equally. */
async function measured({ options, print, signal }: Context, sides: readonly Side[]): Promise<Measured[]> {
  const results: Measured[] = []
  const writes = await writeRates(options.things, sides, signal)
  const gets = await getTimes(options.things, sides, signal)
  const areas = new Map(sides.map(side => [side, [] as Area[]]))
  for (const wanted of hits)
    for (const [side, area] of await areaTimes(options.things, sides, wanted, signal))
      areas.get(side)!.push(area)
  for (const [i, side] of sides.entries()) {
    const result = { name: side.name, shards: null, ...writes[i]!, getMs: gets[i]!, areas: areas.get(side)! }
    const texts = result.areas.map(
      ({ hits, found, p50Ms, p99Ms }) =>
        `${hits} hits (${found.toFixed(1)}) ${p50Ms.toFixed(2)}, ${p99Ms.toFixed(2)} ms`,
    )
    const [sets, saves] = [result.setsPerSecond, result.savesPerSecond].map(Math.round)
    print(`${side.name}: ${sets} SET/s, ${saves} saved/s; p50 and p99 of ${texts.join('; ')}`)
    results.push(result)
  }
  return results
}

async function writeRates(objects: number, sides: readonly Side[], signal: AbortSignal) {
  const connections = await Promise.all(sides.map(({ port }) => RedisConnection.open(port)))
  try {
    const rates = sides.map(() => ({ sets: [] as number[], saves: [] as number[] }))
    const rateOf = async (connection: RedisConnection, wordsOf: (i: number) => readonly string[]) => {
      const startedMs = performance.now()
      await concurrently(inFlight, roundCalls, signal, async i => {
        const response = await connection.call(wordsOf(i))
        if (typeof response === 'string' && response.startsWith('-')) throw new Error(response)
      })
      return (roundCalls / (performance.now() - startedMs)) * 1_000
    }
    for (let round = 0; round <= rounds; round++)
      for (const [i, side] of sides.entries()) {
        // Spread the objects out, because neighbors share a hash tag. SET uses the same names as keys.
        const objectOf = (call: number) => ((round * roundCalls + call) * 7_919) % objects
        const sets = await rateOf(connections[i]!, call => ['SET', idOf(objectOf(call)), 'x'.repeat(32)])
        const saves = await rateOf(connections[i]!, call =>
          side.save(idOf(objectOf(call)), ...pointOf(objectOf(call) + 1)),
        )
        // The first round is a warm-up.
        if (round === 0) continue
        rates[i]!.sets.push(sets)
        rates[i]!.saves.push(saves)
      }
    return rates.map(({ sets, saves }) => ({
      setsPerSecond: partOf(sets, 0.5),
      savesPerSecond: partOf(saves, 0.5),
    }))
  } finally {
    for (const each of connections) each.close()
  }
}

async function getTimes(objects: number, sides: readonly Side[], signal: AbortSignal): Promise<number[]> {
  const connections = await Promise.all(sides.map(({ port }) => MeasuredRedis.open(port)))
  try {
    const times = sides.map((): number[] => [])
    for (let i = -warmUpQueries[10]; i < queries[10]; i++) {
      signal.throwIfAborted()
      for (const [j, side] of sides.entries()) {
        const { ms, head } = await connections[j]!.call(side.get(idOf((Math.abs(i) * 7_919) % objects)))
        if (head.startsWith('-')) throw new Error(`${side.name} answers ${JSON.stringify(head)}`)
        if (i >= 0) times[j]!.push(ms)
      }
    }
    return times.map(each => partOf(each, 0.5))
  } finally {
    for (const each of connections) each.close()
  }
}

async function areaTimes(
  objects: number,
  sides: readonly Side[],
  wanted: keyof typeof queries,
  signal: AbortSignal,
) {
  const connections = await Promise.all(sides.map(({ port }) => MeasuredRedis.open(port)))
  try {
    const length = degrees * Math.sqrt(wanted / objects)
    const results = sides.map(() => ({ times: [] as number[], found: 0 }))
    for (let i = -warmUpQueries[wanted]; i < queries[wanted]; i++) {
      signal.throwIfAborted()
      const [south, west] = pointOf(Math.abs(i) * 7 + 3).map(each => (each * (degrees - length)) / degrees)
      for (const [j, side] of sides.entries()) {
        const { ms, head } = await connections[j]!.call(side.find(south!, west!, length))
        const found = side.found.exec(head)
        if (found === null) throw new Error(`${side.name} answers ${JSON.stringify(head)}`)
        if (i < 0) continue
        results[j]!.times.push(ms)
        results[j]!.found += Number(found[1]) / side.texts / queries[wanted]
      }
    }
    return sides.map((side, j) => {
      const { times, found } = results[j]!
      return [side, { hits: wanted, found, p50Ms: partOf(times, 0.5), p99Ms: partOf(times, 0.99) }] as const
    })
  } finally {
    for (const each of connections) each.close()
  }
}

/** Runs `work` for 0 … count - 1 with limited concurrency. */
async function concurrently(
  atOnce: number,
  count: number,
  signal: AbortSignal,
  work: (i: number) => Promise<void>,
): Promise<void> {
  let next = 0
  const worker = async () => {
    while (next < count) {
      signal.throwIfAborted()
      await work(next++)
    }
  }
  await Promise.all(Array.from({ length: atOnce }, worker))
}

/** Returns the quantile `part` of the values. */
function partOf(values: readonly number[], part: number): number {
  const sorted = [...values].sort((a, b) => a - b)
  return sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * part))]!
}

const idOf = (i: number) => `{${Math.floor(i / groupObjects)}}t${i}`

/** Returns deterministic, evenly spread positions (Roberts' R2 sequence). */
function pointOf(i: number): readonly [latitude: number, longitude: number] {
  const part = (step: number) => (0.5 + i * step) % 1
  return [part(0.7548776662466927) * degrees, part(0.5698402909980532) * degrees]
}
