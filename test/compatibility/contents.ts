/** Reads everything that a cluster holds through the client API, which is the same in every release. */
import { Redis } from 'ioredis'
import type { Client } from '../../src/client/entry.ts'

const readers: Readonly<Record<string, (client: Client, key: string) => Promise<unknown>>> = {
  string: async (client, key) => (await client.buffers.get(key))?.toString('base64'),
  hash: (client, key) => client.hgetall(key),
  list: (client, key) => client.run('LRANGE', key, '0', '-1'),
  set: async (client, key) => ((await client.run('SMEMBERS', key)) as string[]).sort(),
  zset: (client, key) => client.run('ZRANGE', key, '0', '-1', 'WITHSCORES'),
  stream: async (client, key) => ({
    entries: await client.run('XRANGE', key, '-', '+'),
    pending: await client.run('XPENDING', key, 'workers'),
  }),
}

async function keysOf(client: Client) {
  const names = ((await client.run('KEYS', '*')) as string[]).sort()
  return await Promise.all(
    names.map(async key => {
      const type = String(await client.run('TYPE', key))
      const expiresAtMs = Number(await client.run('PEXPIRETIME', key))
      return { key, type, expiresAtMs, value: await readers[type]!(client, key) }
    }),
  )
}

async function streamsOf(client: Client) {
  const streams = (await client.streams.list()).sort((a, b) => (a.name < b.name ? -1 : 1))
  return await Promise.all(
    streams.map(async ({ name, partitions, retentionMs, retentionBytes, compactAfterMs }) => {
      const records = []
      for await (const { partition, offset, key, value, headers: read, timestampMs } of client.consume(
        name,
      )) {
        // The clients up to 0.13.0 recorded a null value as empty. `kafkaContentsOf` compares the nulls.
        const headers = read.map(([header, text]) => [header, text ?? ''])
        records.push({ partition, offset, key, value, headers, timestampMs })
      }
      records.sort((a, b) => a.partition - b.partition || a.offset - b.offset)
      return { name, partitions, retentionMs, retentionBytes, compactAfterMs, records }
    }),
  )
}

/** By stream name, because a restore gives streams new IDs. */
export async function groupOffsetsOf(client: Client, group: string) {
  const names = new Map((await client.streams.list()).map(({ id, name }) => [String(id), name]))
  const offsets = (await client.run('GROUP.OFFSETS', group)) as [string, string][]
  return offsets.map(([streamAndPartition, offset]) => {
    const [id, partition] = streamAndPartition.split(' ')
    return { stream: names.get(id!), partition, offset }
  })
}

async function geoOf(client: Client) {
  const objects = []
  const area = { circle: { latitude: 33, longitude: -112, meters: 1_000_000 } }
  for await (const { id, latitude, longitude } of client.geo.within('fleet', area))
    objects.push({ id, latitude, longitude })
  objects.sort((a, b) => (a.id < b.id ? -1 : 1))
  const fences = (await client.geo.fences('fleet')).map(({ name, stream, area }) => ({ name, stream, area }))
  return { objects, fences }
}

/** The contents as plain JSON data. write-sample.ts names the namespace and the consumer group. */
export async function contentsOf(client: Client): Promise<unknown> {
  const contents = {
    keys: await keysOf(client),
    streams: await streamsOf(client),
    groupOffsets: await groupOffsetsOf(client, 'billing'),
    geo: await geoOf(client),
  }
  return JSON.parse(JSON.stringify(contents))
}

/** Runs `use` on a Redis connection to a database. Those other than 0 exist from feature level 4. */
export async function inDatabase<Result>(
  db: number,
  port: number,
  use: (redis: Redis) => Promise<Result>,
): Promise<Result> {
  const redis = new Redis({ host: '127.0.0.1', port, db })
  try {
    return await use(redis)
  } finally {
    redis.disconnect()
  }
}

/** Adds a job to database 1. Its values depend on how the interpreter and its libraries behave. */
export const addJobScript = `local id = redis.call('INCR', 'ids')
  local job = cmsgpack.unpack(cmsgpack.pack(cjson.decode(ARGV[1])))
  redis.call('RPUSH', KEYS[1], cjson.encode({id, job, math.random(1e6), tostring({})}))
  return id`

export const jobsOf = (port: number): Promise<string[]> =>
  inDatabase(1, port, redis => redis.lrange('jobs', 0, -1))
