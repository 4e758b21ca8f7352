/** Commands without keys, and keys of several databases, in MULTI. */
import assert from 'node:assert/strict'
import { after, afterEach, before, beforeEach, describe, it } from 'node:test'
import { Prng } from '../../../src/base/lib/prng.ts'
import { commandLimits } from '../../../src/core/keyspace/limits.ts'
import { fittingArguments, heapLimits } from '../../../src/wire/resp/argument-limit.ts'
import { keylessLimits } from '../../../src/wire/resp/multi/keyless.ts'
import { RedisConnection } from '../../core/commands/redis/real-redis.ts'
import { type SharedCluster, sharedCluster } from '../../support/shared-cluster.ts'

const defaults = { ...keylessLimits }
const opened: RedisConnection[] = []
let cluster: SharedCluster
let send: Awaited<ReturnType<typeof open>>
let other: typeof send

/** Returns a function that sends commands, separated by semicolons, as one pipeline. */
async function open(node: number) {
  const connection = await RedisConnection.open(Number(cluster.addresses[node]!.split(':')[1]))
  opened.push(connection)
  return (lines: string) => Promise.all(lines.split('; ').map(line => connection.call(line.split(' '))))
}

const multi = async (lines: string) => (await send(`MULTI; ${lines}; EXEC`)).at(-1) as unknown[]
const sorted = (reply: unknown) => (Array.isArray(reply) ? reply.toSorted() : reply)
const pairs = (count: number) => Array.from({ length: count }, (_, i) => `key:${i} ${i}`).join(' ')

function useCluster(): void {
  before(async () => {
    cluster = await sharedCluster({ settings: { message_timeout: '30s' } })
    send = await open(0)
    other = await open(1)
  })
  beforeEach(() => Promise.all([send('SELECT 0; FLUSHALL'), other('SELECT 0')]))
  afterEach(() => Object.assign(keylessLimits, defaults))
  after(() => {
    for (const each of opened.splice(0)) each.close()
  })
}

for (const database of [1, 0])
  describe(`MULTI in database ${database}`, () => {
    useCluster()

    beforeEach(() => Promise.all([send(`SELECT ${database}`), other(`SELECT ${database}`)]))

    it('runs each command at its position', async () => {
      const random = new Prng(7)
      const keys = new Set<string>()
      const size = () => keys.size
      const set = (key: string, reply: unknown) => {
        keys.add(key)
        return reply
      }
      const flush = () => {
        keys.clear()
        return 'OK'
      }
      const models: Record<string, (key: string) => unknown> = {
        'SET K 1': key => set(key, 'OK'),
        'MSET K 1 K 2': key => set(key, 'OK'),
        "EVAL return(redis.call('set',ARGV[1],1)) 0 K": key => set(key, 'OK'),
        'DEL K': key => Number(keys.delete(key)),
        DBSIZE: size,
        dbsize: size,
        'keys *': () => [...keys].sort(),
        FLUSHDB: flush,
        FLUSHALL: flush,
      }
      const templates = Object.keys(models)
      for (let round = 0; round < 25; round++) {
        const chosen = Array.from({ length: 1 + random.below(7) }, () => ({
          template: templates[random.below(templates.length)]!,
          key: 'abcdef'[random.below(6)]!,
        }))
        const lines = chosen.map(({ template, key }) => template.replaceAll(/\bK\b/g, key)).join('; ')
        const expected = chosen.map(({ template, key }) => models[template]!(key))
        assert.deepEqual((await multi(lines)).map(sorted), expected, lines)
      }
    })

    it('draws and scans the keys that exist at that position', async () => {
      await send('SET old 1')
      assert.deepEqual(
        await multi('RANDOMKEY; DEL old; RANDOMKEY; SET new 1; RANDOMKEY; SCAN 0 COUNT 100; DEL new; SCAN 0'),
        ['old', 1, null, 'OK', 'new', ['0', ['new']], 1, ['0', []]],
      )
    })

    it('continues a scan inside and outside of transactions', async () => {
      await send(`MSET ${pairs(60)}`)
      const found = new Set<string>()
      for (let [cursor, i] = ['0', 0]; i === 0 || cursor !== '0'; i++) {
        const line = `SCAN ${cursor} COUNT 7`
        const page = i % 2 === 0 ? (await multi(`GET a; ${line}; GET b`))[1] : (await send(line))[0]
        const [next, keys] = page as [string, string[]]
        for (const key of keys) found.add(key)
        cursor = next
      }
      assert.equal(found.size, 60)
    })

    it('fails only a command with invalid arguments', async () => {
      const replies = await multi('SET a 1; FLUSHDB NOW; SCAN x; DBSIZE; GET a')
      assert.deepEqual(replies, ['OK', ...(await send('FLUSHDB NOW; SCAN x')), 1, '1'])
    })

    it('applies nothing if an argument exceeds a limit', async () => {
      await send('SET a 1')
      assert.match(String(await multi(`FLUSHDB; SET ${'k'.repeat(100_000)} 1`)), /^-ERR .*key/)
      assert.deepEqual(await send('GET a'), ['1'])
    })

    it('applies nothing if a watched key has changed, and is not aborted by its own flush', async () => {
      for (const lines of [
        'FLUSHDB; SET a 2',
        'DBSIZE; KEYS *; SET a 2',
        'SET a 2; FLUSHALL; SET a 2',
        'FLUSHDB',
      ]) {
        await send('SET a 0; WATCH a')
        await other('SET a 1')
        assert.equal(await multi(lines), null, lines)
        assert.deepEqual(await send('GET a; WATCH a'), ['1', 'OK'])
        assert.equal((await multi(lines)).at(-1), 'OK', lines)
      }
    })

    it('flushes and lists thousands of keys between writes', async () => {
      await send(`MSET ${pairs(3_000)}`)
      const [, keys, ...rest] = await multi('SET a 1; KEYS *; DBSIZE; FLUSHDB; SET b 1; DBSIZE')
      assert.deepEqual([(keys as string[]).length, ...rest], [3_001, 3_001, 'OK', 'OK', 1])
      assert.deepEqual(await send('KEYS *; RANDOMKEY'), [['b'], 'b'])
    })

    it('shows no reader the empty database during a reload', async () => {
      await send('SET price 0')
      let isReloading = true
      const reloading = (async () => {
        for (let i = 0; i < 15; i++)
          await multi(`${i % 2 ? 'FLUSHDB' : 'FLUSHALL'}; MSET price ${i} stock ${i}`)
      })().finally(() => (isReloading = false))
      while (isReloading) assert.notEqual((await other('GET price'))[0], null)
      await reloading
    })
  })

describe('MULTI with more keys in database 0 than it may lock', () => {
  useCluster()

  beforeEach(async () => {
    keylessLimits.listedKeysMax = 2
    await send('MSET a 1 b 1 c 1')
  })

  it('fails without applying anything if it would lock them all', async () => {
    for (const lines of [
      'FLUSHDB; SET a 2',
      'SET a 2; FLUSHALL',
      'EVAL return(redis.call("incr","a")) 0; DBSIZE',
    ]) {
      assert.match(String(await multi(lines)), /^-ERR .* while database 0 has more than 2 keys/, lines)
      assert.deepEqual(await send('MGET a b; SELECT 1; DBSIZE; SELECT 0'), [['1', '1'], 'OK', 0, 'OK'])
    }
  })

  it('still lists and counts them', async () => {
    assert.deepEqual(await multi('KEYS a*; DEL a; DBSIZE; KEYS a*'), [['a'], 1, 2, []])
  })

  it('runs a flush that is its only command', async () => {
    assert.deepEqual(await multi('FLUSHDB'), ['OK'])
    await send('MSET a 1 b 1 c 1; SELECT 1')
    assert.deepEqual(await multi('FLUSHALL'), ['OK'])
    assert.deepEqual(await send('SELECT 0; DBSIZE'), ['OK', 0])
  })
})

describe('MULTI in several databases', () => {
  useCluster()

  it('applies nothing, because it could be seen half applied', async () => {
    await send('SELECT 5; SET other 1')
    for (const [before, lines] of [
      ['SELECT 1', 'SET a 1; SELECT 2; SET a 1'],
      ['SELECT 1', 'GET a; SELECT 2; GET a'],
      ['SELECT 2; WATCH a; SELECT 1', 'SET a 1'],
      ['SELECT 1', 'SET a 1; FLUSHALL'],
    ] as const) {
      await send(before)
      assert.match(String(await multi(lines)), /^-ERR a transaction .*so nothing was applied/, lines)
      assert.deepEqual(await send('DBSIZE; SELECT 2; DBSIZE; SELECT 5; DBSIZE'), [0, 'OK', 0, 'OK', 1])
    }
  })

  it('runs if its commands on data are in one', async () => {
    const replies = await multi('SELECT 2; INCR a; FLUSHALL; INCR a; SELECT 1; PING')
    assert.deepEqual(replies, ['OK', 1, 'OK', 1, 'OK', 'PONG'])
    assert.deepEqual(await send('DBSIZE; SELECT 2; GET a'), [0, 'OK', '1'])
  })
})

describe('more arguments than fit in the heap', () => {
  useCluster()

  it('are rejected in a command and in a transaction', async t => {
    const { argumentsMax } = heapLimits
    t.after(() => Object.assign(heapLimits, { argumentsMax }))
    heapLimits.argumentsMax = 8
    assert.match(String(await send(`MSET ${pairs(7)}`)), /^-ERR .* at most 8, which fit in this node's heap/)
    assert.match(String(await multi('SET a 1; SET b 1; SET c 1')), /^-EXECABORT/)
    assert.deepEqual([await send('DBSIZE'), await multi('SET a 1; SET b 1')], [[0], ['OK', 'OK']])
  })

  it('are those of the largest command in a container of 512 MiB, but not in one of 1 GiB', () => {
    const largest = commandLimits.argumentsMax
    const fits = (mebibytes: number) => fittingArguments((mebibytes / 2 + 192) * 2 ** 20) >= largest
    assert.deepEqual([fits(512), fits(1_024)], [false, true])
  })
})

describe('a WATCH beyond the limit', () => {
  useCluster()

  it('fails the EXEC behind it, and no later one', async () => {
    const keys = Array.from({ length: commandLimits.operationsMax + 1 }, (_, i) => `k${i}`).join(' ')
    const [watch, , , exec, value] = await send(`WATCH ${keys}; MULTI; SET k0 1; EXEC; GET k0`)
    assert.match(JSON.stringify(watch), /number of watched keys 100001/)
    assert.match(JSON.stringify(exec), /EXECABORT/)
    assert.equal(value, null)
    assert.deepEqual(await multi('INCR k0'), [1])
  })
})
