import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { Redis } from 'ioredis'
import { type Client, connect } from '../../../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'

let cluster: Cluster
let redis: Redis
let client: Client
before(async () => {
  cluster = await startCluster({ nodes: 1, shardCount: 4 })
  redis = new Redis(`redis://${cluster.addresses[0]}`)
  client = await connect({ addresses: cluster.addresses, timeout: 20_000 })
})
after(async () => {
  redis.disconnect()
  await client.destroy()
  await cluster.stop()
})

type Line = readonly [string, ...(string | number)[]]

async function multi(...lines: Line[]): Promise<unknown[]> {
  const queued = [['MULTI'] as Line, ...lines].map(([name, ...args]) => redis.call(name, ...args))
  return (await Promise.all([redis.call('EXEC'), ...queued]))[0] as unknown[]
}

// The tags {a} and {b} are in different shards.
describe('a limit', () => {
  const overLimit: readonly (readonly [Line, RegExp])[] = [
    [
      ['EVAL', "local s, all = ('x'):rep(2^20), {} for i = 1, 66 do all[i] = s end return all", 1, '{a}k'],
      /script stopped/,
    ],
    [['EVAL', "redis.call('setrange', KEYS[1], 9e6, 'x')", 1, '{a}k'], /exceeds maximum/],
    [['SETRANGE', '{a}k', 9e6, 'x'], /exceeds maximum/],
    [['SETBIT', '{a}k', 1e9, 1], /beyond the limit/],
    [['SET', `{a}${'k'.repeat(2_000)}`, 1], /key too large/],
  ]
  const layouts: Record<string, readonly Line[]> = {
    'in one shard': [['INCR', '{a}n']],
    'across shards': [
      ['INCR', '{a}n'],
      ['INCR', '{b}n'],
    ],
    'with data flow between shards': [
      ['INCR', '{a}n'],
      ['COPY', '{a}n', '{b}n'],
    ],
  }
  for (const database of [0, 1])
    for (const [layout, lines] of Object.entries(layouts))
      it(`rejects all of MULTI in database ${database}, ${layout}`, async () => {
        await redis.select(database)
        for (const [line, message] of overLimit) {
          await assert.rejects(multi(...lines, line), message)
          assert.equal(await redis.exists('{a}n', '{b}n'), 0)
        }
        const replies = await multi(...lines, ['SETRANGE', '{a}k', 2 ** 29, 'x'], ['LPUSH', '{a}n', 'x'])
        assert.deepEqual(
          replies.map(reply => reply instanceof Error),
          [...lines.map(() => false), true, true],
        )
        assert.equal(await redis.del('{a}n', '{b}n'), lines.length)
        await redis.select(0)
      })

  it('rejects all of a transaction that writes if its MGET is too large only as a whole', async () => {
    const large = ['{a}large', '{b}large'] as const
    for (const key of large) await redis.setrange(key, 5e6, 'x')
    const mget = ['MGET', ...large] as const
    for (const first of [
      ['INCR', '{a}n'],
      ['INCR', '{b}n'],
    ] as const) {
      await assert.rejects(client.atomic([first, mget]), { code: 'REPLY_TOO_LARGE', outcome: 'refused' })
      await assert.rejects(multi(first, mget), /reply too large/)
      const body = JSON.stringify({ operations: [first, mget] })
      const response = await fetch(`http://${cluster.addresses[0]}/atomic`, {
        method: 'POST',
        body,
      })
      assert.match(await response.text(), /REPLY_TOO_LARGE/)
      assert.equal(response.ok, false)
      assert.equal(await redis.exists('{a}n', '{b}n'), 0)
    }
    const { replies } = await client.atomic([
      ['INCR', '{a}n'],
      ['INCR', '{b}n'],
      ['MGET', '{a}n', '{b}n'],
    ])
    assert.deepEqual(replies, [1, 1, ['1', '1']])
    assert.equal(await redis.del(...large, '{a}n', '{b}n'), 4)
  })

  it('rejects all of a script that does not handle the error of a command', async () => {
    for (const first of ['{a}n', '{b}n']) {
      const script = (call: string) =>
        `redis.call('incr', KEYS[1]) redis.${call}('setrange', KEYS[2], 9e6, 'x') return 1`
      await assert.rejects(redis.eval(script('call'), 2, first, '{a}k'), /exceeds maximum/)
      assert.equal(await redis.get(first), null)
      assert.equal(await redis.eval(script('pcall'), 2, first, '{a}k'), 1)
      assert.equal(await redis.getdel(first), '1')
    }
  })
})

describe('a transaction across shards', () => {
  /** Runs the work while another connection keeps writing to the shard of {a}. */
  async function whileWriting(
    write: (other: Redis, i: number) => Promise<unknown>,
    work: () => Promise<void>,
  ) {
    const other = redis.duplicate()
    let isDone = false
    const writers = Array.from({ length: 4 }, async (_, i) => {
      for (; !isDone; i += 4) await write(other, i)
    })
    try {
      await work()
    } finally {
      isDone = true
      await Promise.all(writers)
      other.disconnect()
    }
  }

  it('moves a collection that it has created while unrelated keys are written', () =>
    whileWriting(
      (other, i) => other.set('{a}unrelated', i),
      async () => {
        const creations: [type: string, Line][] = [
          ['set', ['SADD', '{a}new', 'x']],
          ['list', ['RPUSH', '{a}new', 'x']],
          ['hash', ['HSET', '{a}new', 'f', 'x']],
          ['zset', ['ZADD', '{a}new', 1, 'x']],
          ['stream', ['XADD', '{a}new', '*', 'f', 'x']],
          ['stream', ['XGROUP', 'CREATE', '{a}new', 'group', '$', 'MKSTREAM']],
        ]
        for (const [type, line] of creations) {
          await multi(line, ['COPY', '{a}new', '{b}copy', 'REPLACE'], ['RENAME', '{a}new', '{b}live'])
          assert.deepEqual([await redis.type('{b}copy'), await redis.type('{b}live')], [type, type])
        }
      },
    ))

  it('reads the revision of a key that it has written while unrelated keys are written', () =>
    whileWriting(
      (other, i) => other.set('{a}unrelated', i),
      async () => {
        const { replies } = await client.atomic([
          ['SET', '{a}own', 'x'],
          ['GETREV', '{a}own'],
          ['KEY.REVISION', '{a}own'],
          ['RENAME', '{a}own', '{b}own'],
          ['KEY.REVISION', '{a}own'],
        ])
        assert.match(JSON.stringify(replies), /^\[true,\["x","[1-9]\d*"\],[1-9]\d*,true,0\]$/)
      },
    ))

  it('uses and moves a hash whose fields keep expiring', async () => {
    const fields = Array.from({ length: 4_000 }, (_, i) => `f${i}`)
    await redis.hset('{a}expiring', 'n', 0, ...fields.flatMap(field => [field, 1]))
    await multi(...fields.map((field, i): Line => ['HPEXPIRE', '{a}expiring', 2 * i + 1, 'FIELDS', 1, field]))
    const script = "redis.call('incr', KEYS[2]) return redis.call('hincrby', KEYS[1], 'n', 1)"
    for (let n = 1; n <= 3; n++) assert.equal(await redis.eval(script, 2, '{a}expiring', '{b}count'), n)
    await redis.rename('{a}expiring', '{b}expiring')
    assert.equal(await redis.hget('{b}expiring', 'n'), '3')
  })
})
