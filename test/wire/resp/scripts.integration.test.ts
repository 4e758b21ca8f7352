import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { Redis } from 'ioredis'
import { shardOfSlot, slotOf } from '../../../src/base/api/slot.ts'
import { connect } from '../../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { lineFor } from '../../../src/tools/cli/server/user-add.ts'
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

function inTwoShards(prefix: string): [string, string] {
  const keys = Array.from({ length: 32 }, (_, i) => prefix + i)
  const shardOf = (key: string) => shardOfSlot(slotOf(Buffer.from(key)), 4)
  return [keys[0]!, keys.find(key => shardOf(key) !== shardOf(keys[0]!))!]
}

describe('scripts on three nodes', () => {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-scripts-'))
  const opened: Redis[] = []
  let cluster: Cluster
  let nodes: [Redis, Redis, Redis]
  const open = (node: number, options: object = {}) => {
    const redis = new Redis(`redis://${cluster.addresses[node]}`, options)
    opened.push(redis)
    return redis
  }

  const longRuns = async () => {
    const pages = await Promise.all(
      cluster.addresses.map(async each => (await fetch(`http://${each}/metrics`)).text()),
    )
    return pages.reduce(
      (sum, page) => sum + Number(/^roundhouse_long_runs_active\S* (\d+)/m.exec(page)![1]),
      0,
    )
  }

  before(async () => {
    const files = {
      users_file: `app${lineFor('', password)}`,
      acl_policy_file: policy,
      peer_secret_file: 'a secret that only nodes know',
    }
    for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text)
    const settings = Object.fromEntries(Object.keys(files).map(name => [name, join(directory, name)]))
    cluster = await startCluster({ nodes: 3, shardCount: 4, settings })
    // A transfer of leadership restarts a script, and SCRIPT KILL finds none in between.
    assert.ok((await fetch(`http://${cluster.addresses[0]}/rebalance/pause`, { method: 'POST' })).ok)
    nodes = [open(0), open(1), open(2)]
  })
  after(async () => {
    for (const redis of opened) redis.disconnect()
    await cluster.stop()
    rmSync(directory, { recursive: true, force: true })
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

  it('count the subscribers of all nodes in the reply of PUBLISH, wherever they run', async () => {
    const [first, second] = inTwoShards('counted')
    await Promise.all([open(1).subscribe('gone:7'), open(2).psubscribe('gone:*')])
    const publish = "return redis.call('publish', 'gone:' .. ARGV[1], 'm')"
    for (const key of [first, second])
      await until('both subscribers', async () => (await nodes[0].eval(publish, 1, key, 7)) === 2)
    assert.equal(await nodes[0].eval(publish, 1, first, 8), 1)
    assert.equal(await nodes[0].eval(publish.replace('publish', 'spublish'), 1, first, 7), 0)
    assert.equal(await nodes[0].eval(`for i = 1, 3e6 do end ${publish}`, 1, first, 7), 2)
    await until(
      'a script across shards',
      async () => (await nodes[0].eval(publish, 2, first, second, 7)) === 2,
    )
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

  it('that never finish hold only the writes of their shard, until any node kills them', async () => {
    const [key, elsewhere] = inTwoShards('endless')
    const [caller, app] = [open(0), open(1, { username: 'app', password })]
    const kill = (redis: Redis) => redis.script('KILL').then(String, (error: Error) => error.message)
    assert.match(await kill(nodes[0]), /^NOTBUSY/)
    assert.match(await kill(app), /^NOPERM/)
    for (const [i, redis] of nodes.entries()) {
      const endless =
        i === 1
          ? caller.eval_ro('while true do end', 1, key)
          : caller.eval(`redis.call('set', KEYS[1], 100) while true do end`, 1, key)
      const killed = assert.rejects(endless, /killed by user/)
      await until('the script leaves the main thread', async () => (await longRuns()) === 1, 30_000)
      const waiting = open(2).incr(key)
      assert.equal(await redis.incr(elsewhere), i + 1)
      // A read-only script delays no write.
      if (i === 1) await waiting
      assert.equal(Number(await redis.get(key)), i === 1 ? i + 1 : i)
      assert.equal(await kill(redis), 'OK')
      await killed
      assert.equal(await waiting, i + 1)
    }
  })

  it('that only read stay killed, also where a follower runs them', async () => {
    for (const node of nodes.keys()) {
      const caller = open(node)
      await caller.get('endless-read')
      const killed = assert.rejects(caller.eval_ro('while true do end', 1, 'endless-read'), /killed by user/)
      await until('the script leaves the main thread', async () => (await longRuns()) === 1, 30_000)
      assert.equal(await nodes[0].script('KILL'), 'OK')
      await killed
    }
  })

  it("are dropped if they still wait at their caller's deadline, in one shard or several", async t => {
    const [key, other] = inTwoShards('late')
    const client = await connect(cluster.addresses)
    t.after(() => client.close())
    const keyless = "return redis.call('incr', ARGV[1])"
    // The client sends the first to the leader, and the others to any node.
    const callAll = (caller: Pick<typeof client, 'eval'>) => [
      caller.eval(increment, [key]),
      caller.eval(increment, [key, other]),
      ...nodes.map(() => caller.eval(keyless, [], [key])),
    ]
    const { length } = await Promise.all(callAll(client.with({ timeout: 30_000 })))
    const killed = assert.rejects(open(0).eval('while true do end', 1, key), /killed by user/)
    await until('the script leaves the main thread', async () => (await longRuns()) === 1, 30_000)
    await Promise.all(callAll(client.with({ timeout: 500 })).map(call => assert.rejects(call)))
    // The nodes' deadlines are later by the time that the calls took to arrive.
    await assert.rejects(client.with({ timeout: 1_500 }).eval('return 1', [key]))
    await nodes[0].script('KILL')
    await killed
    assert.equal(await nodes[0].incr(key), length + 1)
  })

  it('and commands finish however many elements they visit', async () => {
    const redis = nodes[0]
    const fill = `local page = {}
      for first = 0, 109000, 1000 do
        for i = 1, 1000 do page[i] = first + i end
        redis.call('rpush', KEYS[1], unpack(page))
      end
      return redis.call('lpos', KEYS[1], 110000)`
    assert.equal(await redis.eval(fill, 1, 'long'), 109_999)
    assert.deepEqual(await Promise.all([redis.lpos('long', 109_000), redis.llen('long')]), [108_999, 110_000])
    const writes = [
      redis.lrem('long', 0, 'absent'),
      redis.rpush('long', 'absent'),
      redis.linsert('long', 'BEFORE', 'x', 1),
    ]
    assert.deepEqual(await Promise.all(writes), [0, 110_001, -1])
  })

  const accounts = Array.from({ length: 8 }, (_, i) => `account${i}`)
  const [a, b] = inTwoShards('key')
  const total =
    "local sum = 0 for _, key in ipairs(ARGV) do sum = sum + redis.call('get', key) end return sum"
  const setBoth = "redis.call('set', KEYS[1], ARGV[1]) redis.call('set', KEYS[2], ARGV[1])"

  it('across shards keep a total constant under concurrent transfers, with declared, undeclared and no keys', async () => {
    await nodes[0].mset(accounts.flatMap(key => [key, '100']))
    const transfer = `local from, to = ARGV[1], ARGV[2]
      redis.call('set', from, redis.call('get', from) - 7) redis.call('set', to, redis.call('get', to) + 7)`
    const expected = accounts.map(() => 100)
    const clients = [0, 1, 2, 0, 1, 2].map(async (node, client) => {
      const redis = open(node)
      for (let i = 0; i < 8; i++) {
        const [from, to] = [(client + i) % 8, (client + 2 * i + 3) % 8]
        const keys = [accounts[from]!, accounts[to]!]
        await redis.eval(transfer, i % 3, ...keys.slice(0, i % 3), ...keys)
        expected[from]! -= 7
        expected[to]! += 7
        if (i % 2 === 0) assert.equal(await redis.eval_ro(total, 0, ...accounts), 800)
      }
    })
    await Promise.all(clients)
    assert.deepEqual((await nodes[1].mget(accounts)).map(Number), expected)
  })

  it('across shards keep the writes before an error, and change nothing at a limit', async () => {
    await assert.rejects(nodes[0].eval(`${setBoth} error('late')`, 2, a, b, 'kept'), /late/)
    const [endless, next] = await Promise.allSettled([
      nodes[1].eval(`${setBoth} while true do end`, 2, a, b, 'lost'),
      nodes[1].eval("return redis.call('mget', unpack(KEYS))", 2, a, b),
    ])
    assert.match(String(endless.status === 'rejected' && endless.reason), /nothing was changed/)
    assert.deepEqual(next, { status: 'fulfilled', value: ['kept', 'kept'] })
    await assert.rejects(nodes[0].eval("return redis.call('dbsize')", 0), /select a database/)
  })

  it('across shards take effect in the order of a pipeline, among scripts in one shard', async () => {
    const [list, other] = inTwoShards('order')
    const push = "return redis.call('rpush', KEYS[1], 'x')"
    const calls = Array.from({ length: 24 }, (_, i) =>
      [
        () => nodes[2].eval(`redis.call('incr', ARGV[1]) ${push}`, 1, list, other),
        () => nodes[2].eval(push, 1, list),
        () => nodes[2].eval(`redis.call('incr', KEYS[2]) ${push}`, 2, list, other),
      ][(i >> 2) % 3]!(),
    )
    assert.deepEqual(
      await Promise.all(calls),
      calls.map((_, i) => i + 1),
    )
  })

  it('across shards run inside MULTI, where an error fails only its script and WATCH applies', async () => {
    const replies = await nodes[0]
      .multi()
      .eval(setBoth, 2, a, b, 1)
      .evalsha('0'.repeat(40), 0)
      .eval("return redis.call('incr', ARGV[1])", 0, a)
      .incrby(b, 5)
      .exec()
    assert.deepEqual(
      replies?.map(([error, reply]) => error?.message.split(' ')[0] ?? reply),
      [null, 'NOSCRIPT', 2, 6],
    )
    await nodes[0].watch(b)
    await nodes[1].set(b, 7)
    assert.equal(await nodes[0].multi().eval(setBoth, 2, a, b, 9).exec(), null)
    assert.deepEqual(await nodes[2].mget(a, b), ['2', '7'])
  })

  it('across shards commit the IDs, times and random numbers that they saw', async () => {
    const [stream, copy] = inTwoShards('stream')
    const script = `local id = redis.call('xadd', KEYS[1], '*', 'at', redis.call('time')[1], 'r', math.random(1e9))
      redis.call('rpush', KEYS[2], id) return id`
    const ids = await Promise.all([...nodes, ...nodes].map(redis => redis.eval(script, 2, stream, copy)))
    const entries = await nodes[0].xrange(stream, '-', '+')
    assert.deepEqual(
      await nodes[0].lrange(copy, 0, -1),
      entries.map(([id]) => id),
    )
    assert.deepEqual(ids.sort(), entries.map(([id]) => id).sort())
    for (const [id, [, seconds]] of entries)
      assert.ok(Math.abs(Number.parseInt(id, 10) / 1_000 - Number(seconds)) < 60)
  })

  it('across shards are stored by EVAL until any node flushes them', async () => {
    const script = 'return #KEYS'
    const sha = createHash('sha1').update(script).digest('hex')
    assert.deepEqual(
      await Promise.all([nodes[0].eval(script, 2, a, b), nodes[0].evalsha(sha, 2, a, b)]),
      [2, 2],
    )
    assert.equal(await nodes[1].evalsha(sha, 2, a, b), 2)
    await nodes[2].script('FLUSH')
    await assert.rejects(nodes[1].evalsha(sha, 2, a, b), /NOSCRIPT/)
  })

  it('across shards apply the rules of the caller to each command', async () => {
    const redis = open(2, { username: 'app', password, enableReadyCheck: false })
    const keys = inTwoShards('app:')
    const script = `${setBoth} return redis.call('set', 'secret', 1)`
    await assert.rejects(redis.eval(script, 2, ...keys, 'mine'), /No permissions to access a key/)
    assert.deepEqual(await nodes[0].mget(...keys, 'secret'), ['mine', 'mine', null])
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
