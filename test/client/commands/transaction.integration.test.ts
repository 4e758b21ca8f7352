import '../../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { CallError, type Client, type Transaction } from '../../../src/client/entry.ts'
import type { Cluster } from '../../../src/testing.ts'
import { connect, startCluster } from '../setup.ts'

let cluster: Cluster
let client: Client
before(async () => {
  cluster = await startCluster({ nodes: 1, shardCount: 4 })
  client = await connect({ addresses: cluster.addresses, timeout: 20_000 })
})
after(async () => {
  await client.destroy()
  await cluster.stop()
})

/** Returns the names of two keys in different shards. */
const pair = (name: string) => [`{a}${name}`, `{b}${name}`] as const

/** Runs `work`, and lets `interfere` change keys in the middle of its first run. Also returns the number of runs. */
async function disturbed<Result>(
  interfere: () => Promise<unknown>,
  work: (transaction: Transaction, pause: () => Promise<unknown>) => Promise<Result>,
): Promise<[Result, number]> {
  let runs = 0
  const result = await client.transaction(tx => work(tx, ++runs === 1 ? interfere : async () => {}))
  return [result, runs]
}

describe('client.transaction', () => {
  it('loses no update under contention', async () => {
    const [from, to] = pair('contended')
    await client.atomic([['SET', from, 20]])
    const withdraw = () =>
      client.transaction(async tx => {
        const [balance, received] = (await Promise.all([tx.get(from), tx.get(to)])).map(Number)
        if (balance === 0) return false
        tx.set(from, balance! - 1)
        tx.set(to, received! + 1)
        return true
      })
    const results = await Promise.all(Array.from({ length: 24 }, withdraw))
    assert.equal(results.filter(Boolean).length, 20)
    assert.deepEqual(await client.mget(from, to), ['0', '20'])
  })

  it('guards keys that it only reads, of any type', async () => {
    const [members, count] = pair('skew')
    await client.sadd(members, 'ada')
    const [, runs] = await disturbed(
      () => client.sadd(members, 'bob'),
      async (tx, pause) => {
        const size: number = await tx.scard(members)
        await pause()
        tx.set(count, size)
      },
    )
    assert.deepEqual([await client.get(count), runs], ['2', 2])
  })

  it('validates a transaction that only reads', async () => {
    const [a, b] = pair('read-only')
    await client.mset({ [a]: 1, [b]: 1 })
    const seen = await disturbed(
      () => client.mset({ [a]: 2, [b]: 2 }),
      async (tx, pause) => {
        const first = await tx.get(a)
        await pause()
        return [first, await tx.get(b)]
      },
    )
    assert.deepEqual(seen, [['2', '2'], 2])
  })

  it('detects a missing key that was created and deleted again', async () => {
    const [a] = pair('missing')
    const seen = await disturbed(
      () => client.set(a, 'briefly'),
      async (tx, pause) => {
        const first = await tx.get(a)
        await pause()
        const second = await tx.get(a)
        await client.del(a)
        return [first, second]
      },
    )
    assert.deepEqual(seen, [[null, null], 2])
  })

  it('retries after an exception that an inconsistent view caused', async () => {
    const [a, b] = pair('zombie')
    await client.mset({ [a]: 1, [b]: 1 })
    const [, runs] = await disturbed(
      () => client.mset({ [a]: 2, [b]: 2 }),
      async (tx, pause) => {
        const first = await tx.get(a)
        await pause()
        assert.equal(await tx.get(b), first)
      },
    )
    assert.equal(runs, 2)
  })

  it('passes on a real exception or rejection without a retry, and writes nothing', async () => {
    const [a, b] = pair('real')
    await client.set(a, 'text')
    const endings: [(tx: Transaction) => unknown, object][] = [
      [() => assert.fail('no funds'), { message: 'no funds' }],
      [tx => tx.set(a, 'new', { nx: true }), { code: 'CONDITION_NOT_MET', outcome: 'refused' }],
      [tx => tx.lpush(a, 'element'), { code: 'WRONG_TYPE', outcome: 'refused' }],
    ]
    for (const [end, expected] of endings) {
      let runs = 0
      const done = client.transaction(async tx => {
        runs++
        await tx.mget(a, b)
        tx.set(b, 'written')
        end(tx)
      })
      await assert.rejects(done, expected)
      assert.deepEqual([runs, await client.mget(a, b)], [1, ['text', null]])
    }
  })

  it('gives up after its attempts, and when it is aborted', async () => {
    const [a, b] = pair('hopeless')
    const abort = new AbortController()
    let runs = 0
    const work = async (tx: Transaction) => {
      await tx.get(a)
      await client.incr(a)
      tx.set(b, 'never')
      if (++runs === 5) abort.abort()
    }
    await assert.rejects(client.transaction(work, { attempts: 3 }), {
      code: 'TRANSACTION_CONFLICT',
      outcome: 'refused',
    })
    assert.equal(runs, 3)
    await assert.rejects(client.with({ signal: abort.signal }).transaction(work), {
      name: 'AbortError',
      outcome: 'refused',
    })
    assert.deepEqual([runs, await client.get(b)], [5, null])
  })

  it('appends records once, to the partitions that `produce` chooses', async () => {
    const [a] = pair('outbox')
    await client.streams.create('outbox', { partitions: 4 })
    const keys = ['k1', 'k2', 'k3', 'k4', 'k5']
    const expected = await client.produce(
      'outbox',
      keys.map(key => ({ key, value: 'plain' })),
    )
    await disturbed(
      () => client.incr(a),
      async (tx, pause) => {
        const value = String(await tx.get(a))
        await pause()
        for (const key of keys) tx.produce('outbox', value, { key, headers: { from: 'tx' } })
      },
    )
    const found = []
    for await (const { key, value, partition, headers } of client.consume('outbox'))
      if (value !== 'plain') found.push([key, value, partition, headers])
    assert.deepEqual(
      found.sort(),
      keys.map((key, i) => [key, '1', expected[i]!.partition, [['from', 'tx']]]),
    )
  })

  it('rejects what it cannot make serializable', async () => {
    const [a] = pair('misuse')
    const misuses: [(tx: Transaction) => unknown, RegExp][] = [
      [tx => tx.dbsize(), /only commands on keys/],
      [tx => tx.run('GEO.GET', 'bikes', '7'), /only commands on keys/],
      [tx => [tx.set(a, 1), tx.get(a)], /already written this key/],
    ]
    for (const [misuse, message] of misuses)
      await assert.rejects(client.transaction(misuse), { name: 'TypeError', message })
    const ended = await client.transaction(tx => tx)
    assert.throws(() => ended.set(a, 1), /has ended/)
    assert.equal(await client.get(a), null)
  })

  it('has no result for a write, which the compiler enforces', async () => {
    const [list] = pair('popped')
    await client.rpush(list, 'a', 'b', 'c')
    await client.transaction(async tx => {
      // @ts-expect-error: a pop must not pass for that of an empty list
      assert.ok(!(await tx.lpop(list)))
      // @ts-expect-error: the same by name
      assert.ok(!(await tx.run('lpop', list)))
    })
    assert.deepEqual(await client.lrange(list, 0, -1), ['c'])
  })

  it('has no revision across shards, so compareAndSet misses no later change', async () => {
    const [a, b] = pair('revisions')
    const replies = [
      await client.execute('MSET', a, 1, b, 1),
      await client.execute('MGET', a, b),
      await client.execute('EXISTS', a, b),
      await client.execute('DBSIZE'),
      await client.execute('EVAL', 'return redis.call("MGET", KEYS[1], KEYS[2])', 2, a, b),
      await client.atomic([
        ['INCR', a],
        ['INCR', b],
      ]),
    ]
    assert.deepEqual(new Set(replies.map(({ revision }) => revision)), new Set([-1]))
    await client.del(b)
    for (const key of [a, b]) assert.equal(await client.compareAndSet(key, 9, -1), null)
    assert.deepEqual(await client.mget(a, b), ['2', null])
  })

  it('does not run again after a commit with an unknown outcome', async () => {
    const [a] = pair('unknown')
    const own = await connect({ addresses: cluster.addresses })
    let runs = 0
    const done = own.transaction(async tx => {
      runs++
      await tx.get(a)
      tx.incr(a)
      setImmediate(() => void own.destroy())
    })
    await assert.rejects(done, error => error instanceof CallError && error.outcome === 'unknown')
    assert.equal(runs, 1)
  })
})

describe('client.atomic', () => {
  it('sends a record to the partition of its key, unless the append names one', async () => {
    const stream = 'keyed'
    await client.streams.create(stream, { partitions: 8 })
    const keys = ['k1', 'k2', 'k3', 'k4', 'k5']
    const records = (value: string) => keys.map(key => ({ key, value }))
    const produced = await client.produce(stream, records('produced'))
    const partitions = produced.map(({ partition }) => partition)
    assert.ok(new Set(partitions).size > 1)
    const { replies } = await client.atomic([
      { stream, records: [...records('by key'), 'no key'] },
      ['INCRBY', 'keyed', 42],
      { stream, partition: 0, records: records('named') },
    ])
    assert.deepEqual(replies.slice(0, 2), [partitions.filter(each => each === partitions[0]).length, 42])
    assert.equal(replies.length, 3)
    const found: Record<string, number[]> = { produced: [], 'by key': [], 'no key': [], named: [] }
    for await (const { key, value, partition } of client.consume(stream))
      found[value]![Math.max(0, keys.indexOf(String(key)))] = partition
    assert.deepEqual(found, {
      produced: partitions,
      'by key': partitions,
      'no key': [0],
      named: [0, 0, 0, 0, 0],
    })
  })
})
