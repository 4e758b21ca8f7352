/**
 * Keys, collections and scripts. The client applies each write once, so every reply is known in advance. Each write is
 * checked by the write that replaces or removes it, or else by `check`.
 */
import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'
import { Redis } from 'ioredis'
import type { Client } from '../../src/client/entry.ts'
import type { Task, Traffic, Workload } from './traffic.ts'

const writers = 8
const keysPerWriter = 1_000
const padded = (n: number) => String(n).padEnd(256, '.')
const range = (from: number, to: number) => Array.from({ length: to - from }, (_, i) => from + i)

/** Keys that are overwritten in turn. Each write renews an expiry that the run never reaches. */
export function registers(traffic: Traffic): Workload {
  const values = new Map<string, string>()
  const task = (writer: number): Task => ({
    name: 'SET of a key',
    perSecond: 20,
    async step(n) {
      const key = `register:${writer}:${n % keysPerWriter}`
      const old = await traffic.timed(() => traffic.client.run('SET', key, padded(n), 'EX', 86_400, 'GET'))
      assert.equal(old, values.get(key) ?? null, `${key} had ${old}, expected ${values.get(key)}`)
      values.set(key, padded(n))
    },
  })
  return {
    tasks: range(0, writers).map(task),
    async check(client) {
      assert.deepEqual(await client.mget(...values.keys()), [...values.values()])
    },
  }
}

/** Keys that expire. Each is read once while it must exist, and only the sweeps remove it. */
export function expiringKeys({ client }: Traffic): Workload {
  const ttlMs = 20_000
  /** The cluster's clock may differ from this process's. */
  const marginMs = 2_000
  const unread: { readonly n: number; readonly sentMs: number }[] = []
  const read = async ({ n, sentMs }: (typeof unread)[number]) => {
    const value = await client.get(`expiring:${n}`)
    if (value !== null || Date.now() < sentMs + ttlMs - marginMs) assert.equal(value, padded(n))
  }
  const step = async (n: number) => {
    unread.push({ n, sentMs: Date.now() })
    await client.set(`expiring:${n}`, padded(n), { px: ttlMs })
    const due = unread.findIndex(({ sentMs }) => sentMs > Date.now() - ttlMs / 2)
    await Promise.all(unread.splice(0, due).map(read))
  }
  return {
    tasks: [{ name: 'SET of an expiring key', perSecond: 40, step }],
    async finish() {
      await Promise.all(unread.map(read))
      await sleep(ttlMs + marginMs)
    },
    check: async client => assert.deepEqual(await client.run('KEYS', 'expiring:*'), []),
  }
}

interface Collection {
  add(client: Client, key: string, ids: readonly number[]): Promise<unknown>
  /** Removes these, the oldest elements, and returns the IDs that it has found. */
  remove(client: Client, key: string, ids: readonly number[]): Promise<readonly unknown[]>
  list(client: Client, key: string): Promise<readonly unknown[]>
}

const collections: Readonly<Record<string, Collection>> = {
  hash: {
    add: (client, key, ids) => client.run('HSET', key, ...ids.flatMap(id => [id, id])),
    remove: async (client, key, ids) =>
      (await client.run('HGETDEL', key, 'FIELDS', ids.length, ...ids)) as unknown[],
    list: (client, key) => client.hvals(key),
  },
  list: {
    add: (client, key, ids) => client.run('RPUSH', key, ...ids),
    remove: async (client, key, ids) => (await client.lpop(key, ids.length)) ?? [],
    list: (client, key) => client.lrange(key, 0, -1),
  },
  set: {
    add: (client, key, ids) => client.run('SADD', key, ...ids),
    remove: async (client, key, ids) => ((await client.run('SREM', key, ...ids)) === ids.length ? ids : []),
    list: async (client, key) => [...(await client.smembers(key))],
  },
  zset: {
    add: (client, key, ids) => client.run('ZADD', key, ...ids.flatMap(id => [id, id])),
    remove: async (client, key, ids) => (await client.zpopmin(key, ids.length)).map(({ member }) => member),
    list: (client, key) => client.zrange(key, 0, -1),
  },
}

/** One collection of each type is a sliding window of IDs, and another is created and deleted as a whole. */
export async function largeCollections({ client }: Traffic): Promise<Workload> {
  const [size, stride, temporarySize] = [20_000, 10, 5_000]
  const types = Object.entries(collections)
  const firstIds = new Map<string, number>()
  const assertHolds = async (from: Client, type: string, key: string, ids: readonly number[]) => {
    const found = (await collections[type]!.list(from, key)).map(Number).sort((a, b) => a - b)
    assert.deepEqual(found, ids)
  }
  for (const [type, { add }] of types) await add(client, `window:${type}`, range(0, size))
  const slide = async (n: number) => {
    const [type, { add, remove }] = types[n % types.length]!
    const [key, first] = [`window:${type}`, firstIds.get(type) ?? 0]
    await add(client, key, range(first + size, first + size + stride))
    const oldest = range(first, first + stride)
    assert.deepEqual((await remove(client, key, oldest)).map(Number), oldest)
    firstIds.set(type, first + stride)
  }
  const replace = async (n: number) => {
    const [type, { add }] = types[n % types.length]!
    const [key, ids] = [`temporary:${n}`, range(n, n + temporarySize)]
    await add(client, key, ids)
    await assertHolds(client, type, key, ids)
    assert.equal(await client.run('DEL', key), 1)
  }
  return {
    tasks: [
      { name: 'change of a large collection', perSecond: 10, step: slide },
      { name: 'deleted collection', perSecond: 0.1, step: replace },
    ],
    async check(from) {
      for (const [type] of types) {
        const first = firstIds.get(type) ?? 0
        await assertHolds(from, type, `window:${type}`, range(first, first + size))
      }
    },
  }
}

/** More than a node's caches hold (src/cluster/node/scripts/bodies.ts), and how many are sent at a time. */
const cacheFill = { oneShard: 22_000, acrossShards: 9_000, connections: 50 }

/** The caches are bounded, but the load would take over an hour to fill them, and until then they would look like a leak. */
async function fillScriptCaches(port: number): Promise<void> {
  const { oneShard, acrossShards, connections } = cacheFill
  const fill = async (first: number) => {
    const redis = new Redis(port, '127.0.0.1')
    for (let n = first; n < oneShard + acrossShards; n += connections) {
      const keys = n < oneShard ? ['scripted:count'] : ['scripted:count', 'scripted:other']
      assert.equal(await redis.eval(`return ${n}`, keys.length, ...keys), n)
    }
    await redis.quit()
  }
  await Promise.all(range(0, connections).map(fill))
}

/** Every script has a text of its own. A few are long enough to move to a thread, and a few span shards. */
export async function scripts({ client, port }: Traffic): Promise<Workload> {
  await fillScriptCaches(port)
  let count = 0
  const step = async (n: number) => {
    const loop = n % 500 === 0 ? 'for i = 1, 6e6 do end' : ''
    const other = n % 10 === 1 ? `redis.call('SET', 'scripted:other', ${n})` : ''
    const script = `${loop} ${other} return redis.call('INCR', KEYS[1]) -- ${n}`
    assert.equal(await client.eval(script, ['scripted:count'], []), n + 1)
    count = n + 1
  }
  return {
    tasks: [{ name: 'distinct script', perSecond: 15, step }],
    check: async from => assert.equal(await from.get('scripted:count'), String(count)),
  }
}

/** Skewed load: scripts on four hash tags, the first of which gets about half of the calls. */
export function hotTags({ client }: Traffic): Workload {
  const script =
    "for n = 1, 20 do redis.call('hincrby', KEYS[1], n, 1) end return redis.call('hget', KEYS[1], 1)"
  const task = (rank: number): Task => ({
    name: 'script on a hot hash tag',
    perSecond: 40 / rank,
    step: async n => assert.equal(await client.run('EVAL', script, 1, `{hot${rank}}:stock`), String(n + 1)),
  })
  return { tasks: range(1, 5).map(task) }
}
