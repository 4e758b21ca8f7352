/** The calls that Redis applications make on every request, and a closed loop that repeats them. Every reply is checked. */
import assert from 'node:assert/strict'
import { type ChainableCommander, Redis } from 'ioredis'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { median } from '../../../../src/tools/bench/against/ratio.ts'
import { portOfAddress } from '../../../support/redis-failover.ts'

export type Pattern = (redis: Redis, caller: number) => Promise<void>

const keyCount = 20_000
const fillBatchKeys = 500
const value = 'v'.repeat(128)
const random = new Prng(1)
const some = (prefix: string) => `${prefix}:${random.below(keyCount)}`
const several = (count: number, prefix: string) => Array.from({ length: count }, () => some(prefix))

const scripts = {
  release: "return redis.call('GET', KEYS[1]) == ARGV[1] and redis.call('DEL', KEYS[1]) or 0",
  count: "local count = redis.call('INCR', KEYS[1]) redis.call('EXPIRE', KEYS[1], 60, 'NX') return count",
}
type WithScripts = Redis & Record<keyof typeof scripts, (key: string, ...args: number[]) => Promise<number>>

async function repliesOf(batch: ChainableCommander): Promise<unknown[]> {
  return (await batch.exec())!.map(([error, reply]) => {
    if (error !== null) throw error
    return reply
  })
}

const assertAll = (replies: readonly unknown[], expected: string) =>
  assert.ok(replies.every(reply => reply === expected))

const setAll = async (redis: Redis, keys: readonly string[]) =>
  assertAll(await repliesOf(redis.pipeline(keys.map(key => ['set', key, value]))), 'OK')

export const commonPatterns = {
  GET: async redis => assert.equal(await redis.get(some('key')), value),
  'SET with expiry': async redis => assert.equal(await redis.set(some('key'), value, 'EX', 3_600), 'OK'),
  '10 pipelined GETs': async redis =>
    assertAll(await repliesOf(redis.pipeline(several(10, 'key').map(key => ['get', key]))), value),
  'MGET of 10 keys': async redis => assertAll(await redis.mget(several(10, 'key')), value),
  'MGET of 100 keys': async redis => assertAll(await redis.mget(several(100, 'key')), value),
  '10 pipelined SETs': redis => setAll(redis, several(10, 'key')),
  'MSET of 10 keys': async redis =>
    assert.equal(await redis.mset(several(10, 'key').flatMap(key => [key, value])), 'OK'),
  'DEL of 10 absent keys': async redis => assert.equal(await redis.del(several(10, 'absent')), 0),
  'MULTI: count and expire one key': async redis => {
    const key = some('counter')
    assert.equal((await repliesOf(redis.multi().incr(key).expire(key, 60)))[1], 1)
  },
  'MULTI: register a queue and push': async redis => {
    const queue = `queue:${random.below(3)}`
    assert.equal((await repliesOf(redis.multi().sadd('queues', queue).lpush(queue, value))).length, 2)
  },
  'MULTI: write a hash and its index': async redis => {
    const user = some('user')
    const both = redis.multi().hset(user, 'name', value).zadd('users', random.below(keyCount), user)
    assert.equal((await repliesOf(both)).length, 2)
  },
  'Lock, then release by script': async (redis, caller) => {
    const key = some(`lock:${caller}`)
    assert.equal(await redis.set(key, caller, 'PX', 60_000, 'NX'), 'OK')
    assert.equal(await (redis as WithScripts).release(key, caller), 1)
  },
  'LPUSH, then BRPOP': async (redis, caller) => {
    const key = `list:${caller % 4}`
    await redis.lpush(key, value)
    assert.deepEqual(await redis.brpop(key, 60), [key, value])
  },
  'SCAN of 100 keys': async redis =>
    assert.notEqual((await redis.scan(0, 'MATCH', 'key:*', 'COUNT', 100))[0], '0'),
} satisfies Record<string, Pattern>

/** Reads a session, counts the request in a script, and writes the session. */
export const webRequest: Pattern = async (redis, caller) => {
  const key = some('key')
  assert.equal(await redis.get(key), value)
  assert.ok((await (redis as WithScripts).count(`requests:${caller}`)) > 0)
  assert.equal(await redis.set(key, value, 'EX', 3_600), 'OK')
}

/** Opens a connection to each address, and writes the keys that the patterns read. */
export async function withConnections<Result>(
  addresses: readonly string[],
  db: number,
  use: (connections: readonly Redis[]) => Promise<Result>,
): Promise<Result> {
  const connections = addresses.map(address => {
    const redis = new Redis({
      host: '127.0.0.1',
      port: portOfAddress(address),
      db,
      retryStrategy: () => null,
    })
    for (const [name, lua] of Object.entries(scripts)) redis.defineCommand(name, { lua, numberOfKeys: 1 })
    return redis
  })
  try {
    const keys = Array.from({ length: keyCount }, (_, i) => `key:${i}`)
    while (keys.length > 0) await setAll(connections[0]!, keys.splice(0, fillBatchKeys))
    return await use(connections)
  } finally {
    for (const redis of connections) redis.disconnect()
  }
}

export interface Repeated {
  readonly count: number
  readonly perSecond: number
  readonly medianMs: number
}

/** Runs one caller for each element of `callers`, which can name a connection several times. */
export async function repeat(
  pattern: Pattern,
  callers: readonly Redis[],
  durationMs: number,
): Promise<Repeated> {
  const startedMs = performance.now()
  const latenciesMs: number[] = []
  await Promise.all(
    callers.map(async (redis, caller) => {
      do {
        const calledMs = performance.now()
        await pattern(redis, caller)
        latenciesMs.push(performance.now() - calledMs)
      } while (performance.now() < startedMs + durationMs)
    }),
  )
  const count = latenciesMs.length
  return {
    count,
    perSecond: (1_000 * count) / (performance.now() - startedMs),
    medianMs: median(latenciesMs)!,
  }
}
