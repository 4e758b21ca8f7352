/** Reads everything from a Redis or from Roundhouse without the importer's code, as a reference for its tests. */
import type { RedisConnection } from '../../../core/commands/redis/real-redis.ts'

const pairsOf = (words: unknown) =>
  (words as string[]).flatMap((each, i, all) => (i % 2 === 0 ? [[each, all[i + 1]!] as const] : []))
const pick = (reply: unknown, ...fields: string[]) => fields.map(field => new Map(pairsOf(reply)).get(field))

type Call = (...words: string[]) => Promise<unknown>

const values: Readonly<Record<string, (call: Call, key: string) => Promise<unknown>>> = {
  string: (call, key) => call('GET', key),
  list: (call, key) => call('LRANGE', key, '0', '-1'),
  set: async (call, key) => ((await call('SMEMBERS', key)) as string[]).sort(),
  hash: async (call, key) => {
    const pairs = pairsOf(await call('HGETALL', key)).sort(([a], [b]) => (a < b ? -1 : 1))
    const expiries = await call(
      'HPEXPIRETIME',
      key,
      'FIELDS',
      `${pairs.length}`,
      ...pairs.map(([name]) => name),
    )
    return pairs.map((pair, i) => [...pair, Array.isArray(expiries) ? expiries[i] : -1])
  },
  zset: async (call, key) =>
    pairsOf(await call('ZRANGE', key, '0', '-1', 'WITHSCORES')).map(([member, score]) => [
      member,
      Number(score.replace('inf', 'Infinity')) + 0,
    ]),
  stream: async (call, key) => {
    const groups = ((await call('XINFO', 'GROUPS', key)) as unknown[]).map(async group => {
      const name = pick(group, 'name')[0]!
      const consumers = (await call('XINFO', 'CONSUMERS', key, name)) as unknown[]
      const pending = (await call('XPENDING', key, name, '-', '+', '9999')) as unknown[][]
      return [
        pick(group, 'name', 'last-delivered-id'),
        consumers.map(consumer => pick(consumer, 'name', 'pending')),
        pending.map(([id, consumer, , deliveries]) => [id, consumer, deliveries]),
      ]
    })
    const all = await Promise.all(groups)
    return [
      await call('XRANGE', key, '-', '+'),
      pick(await call('XINFO', 'STREAM', key), 'last-generated-id', 'max-deleted-entry-id'),
      all,
    ]
  },
}

/** Returns each key's type, value and whether it expires. Nothing may change or expire meanwhile. */
export async function contentsOf(...servers: readonly RedisConnection[]): Promise<Map<string, unknown>> {
  const contents = new Map<string, unknown>()
  for (const server of servers) {
    const call: Call = (...words) => server.call(words)
    const read = async (key: string) => {
      const type = String(await call('TYPE', key))
      contents.set(key, [type, await values[type]!(call, key), Number(await call('PTTL', key)) > 0])
    }
    await Promise.all(((await call('KEYS', '*')) as string[]).map(read))
  }
  return contents
}
