import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { Redis } from 'ioredis'
import { lineFor } from '../../../src/cli/server/user-add.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { until } from '../grpc/harness.ts'

const password = 'correct horse'
const policy = `
p, anonymous, *, read
p, anonymous, *, write
p, anonymous, *, admin
p, app, key:app:*, read
p, app, key:app:*, write
`
const increment = "return redis.call('incr', KEYS[1])"

describe('scripts on three nodes', () => {
  const home = mkdtempSync(join(tmpdir(), 'roundhouse-scripts-'))
  const opened: Redis[] = []
  let cluster: Cluster
  let nodes: [Redis, Redis, Redis]
  const open = (node: number, options: object = {}) => {
    const redis = new Redis(`redis://${cluster.addresses[node]}`, options)
    opened.push(redis)
    return redis
  }

  before(async () => {
    const files = {
      users_file: `app${lineFor('', password)}`,
      acl_policy_file: policy,
      peer_secret_file: 'a secret that only nodes know',
    }
    for (const [name, text] of Object.entries(files)) writeFileSync(join(home, name), text)
    const settings = Object.fromEntries(Object.keys(files).map(name => [name, join(home, name)]))
    cluster = await startCluster({ nodes: 3, shardCount: 4, settings })
    nodes = [open(0), open(1), open(2)]
  })
  after(async () => {
    for (const redis of opened) redis.disconnect()
    await cluster.stop()
    rmSync(home, { recursive: true, force: true })
  })

  it('run at every node after being loaded at one, in the order of a pipeline', async () => {
    const sha = (await nodes[0].script('LOAD', increment)) as string
    for (const [i, redis] of nodes.entries()) {
      const key = `ordered${i}`
      const calls = [
        redis.set(key, 10),
        ...Array.from({ length: 50 }, () => redis.evalsha(sha, 1, key)),
        redis.get(key),
      ]
      assert.deepEqual(await Promise.all(calls), [
        'OK',
        ...Array.from({ length: 50 }, (_, n) => 11 + n),
        '60',
      ])
    }
  })

  it('pass bytes, nested replies and errors through every node', async () => {
    const bytes = Buffer.from([0, 255, 13, 10])
    for (const redis of nodes) {
      assert.deepEqual(await redis.callBuffer('EVAL', 'return {ARGV[1], {1}}', 1, 'k', bytes), [bytes, [1]])
      await assert.rejects(redis.eval("return redis.error_reply('MY café: x')", 1, 'k'), {
        message: 'MY café: x',
      })
      await assert.rejects(redis.evalsha('0'.repeat(40), 1, 'k'), /^ReplyError: NOSCRIPT/)
    }
  })

  it('run inside MULTI, with and without keys', async () => {
    const keyless = "return redis.call('incr', ARGV[1])"
    const replies = await nodes[1]
      .multi()
      .eval(keyless, 0, 'multi')
      .set('multi', 5)
      .eval(increment, 1, 'multi')
      .exec()
    assert.deepEqual(
      replies?.map(([, reply]) => reply),
      [1, 'OK', 6],
    )
  })

  it('wake blocked pops, publish once and produce notifications', async () => {
    const [subscriber, waiter] = [open(2), open(1)]
    const received: string[] = []
    subscriber.on('pmessage', (_pattern, channel, message) => received.push(`${channel} ${message}`))
    await nodes[2].config('SET', 'notify-keyspace-events', 'KA')
    await subscriber.psubscribe('news', '__keyspace@0__:{q}*')
    const popped = waiter.blpop('{q}list', 10)
    const script = `redis.call('set', KEYS[1] .. 'k', 1) redis.call('expire', KEYS[1] .. 'k', 100)
      redis.call('publish', 'news', 'done') return redis.call('rpush', KEYS[1] .. 'list', 'job')`
    assert.equal(await nodes[0].eval(script, 1, '{q}'), 1)
    assert.deepEqual(await popped, ['{q}list', 'job'])
    await until('the last event', () => received.includes('__keyspace@0__:{q}list del'))
    assert.deepEqual(received.map(line => line.replace('__keyspace@0__:{q}', '')).sort(), [
      ...['k expire', 'k set', 'list del', 'list lpop', 'list rpush', 'news done'],
    ])
  })

  it('apply the rules of the caller, in MULTI too', async () => {
    const redis = open(1, { username: 'app', password, enableReadyCheck: false })
    const script = "return redis.call('set', '{app:1}' .. ARGV[1], 1)"
    assert.equal(await redis.eval(increment, 1, 'app:1'), 1)
    await assert.rejects(redis.eval(script, 1, 'app:1', 'x'), /No permissions to access a key/)
    assert.match(
      String((await redis.multi().eval(script, 1, 'app:1', 'x').exec())?.[0]?.[0]),
      /No permissions/,
    )
    await assert.rejects(redis.script('FLUSH'), /may not/)
    assert.equal(await nodes[0].exists('{app:1}x'), 0)
  })

  it('end with an error if they never finish, and the shard continues', async () => {
    const endless = [1, 2, 3].map(() =>
      nodes[0].eval(`redis.call('set', KEYS[1], 1) while true do end`, 1, 'endless'),
    )
    await Promise.all(endless.map(call => assert.rejects(call, /nothing was changed/)))
    assert.equal(await nodes[1].incr('endless'), 1)
  })

  it('are available over HTTP and in other databases', async () => {
    assert.equal(
      await open(2, { db: 1 }).eval("redis.call('mset', 'a', 1, 'b', 2) return redis.call('dbsize')", 0),
      2,
    )
    const response = await fetch(`http://${cluster.addresses[0]}/command`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ command: ['EVAL', 'return {1, ARGV[1]}', '0', 'x'] }),
    })
    assert.deepEqual(((await response.json()) as { reply: unknown }).reply, [1, 'x'])
  })
})
