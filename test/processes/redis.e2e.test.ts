import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { describe, it, type TestContext } from 'node:test'
import { promisify } from 'node:util'
import { Redis, Cluster as RedisCluster } from 'ioredis'
import { createCluster } from 'redis'
import { RedisConnection } from '../core/commands/redis/real-redis.ts'
import { Cluster, eventually } from '../support/cluster-harness.ts'
import type { NodeProcess } from '../support/cluster-node.ts'

const run = promisify(execFile)
const writers = 12
const portOf = ({ flags }: NodeProcess) => Number(flags[flags.indexOf('--redis-cluster-port') + 1])
const serverPortOf = ({ address }: NodeProcess) => Number(address.split(':')[1])

function open(t: TestContext, port: number): Redis {
  const redis = new Redis(port)
  t.after(() => redis.disconnect())
  return redis
}

describe('Redis Cluster clients of three nodes', () => {
  const shared = Cluster.shared({ portFlags: ['--redis-cluster-port'] })

  it(
    'are redirected to the node of a key once all nodes know each other',
    shared(async cluster => {
      const ports = cluster.nodes.map(portOf).sort()
      const connection = await RedisConnection.open(ports[0]!)
      const owners = await eventually('each node has slots', 20_000, async () => {
        const slots = (await connection.call(['CLUSTER', 'SLOTS'])) as [number, number, [string, number]][]
        const found = [...new Set(slots.map(([, , [, port]]) => port))].sort()
        return found.length === ports.length ? found : null
      })
      assert.deepEqual(owners, ports)
      const responses = []
      for (let i = 0; i < 30; i++) responses.push(await connection.call(['SET', `k${i}`, 'v']))
      assert.ok(responses.includes('OK'))
      assert.ok(responses.some(response => /^-MOVED \d+ 127\.0\.0\.1:\d+$/.test(String(response))))
      connection.close()
    }),
  )

  it(
    'are not redirected once they have sent a pipeline that ioredis may have sent, and list the keys that were forwarded',
    shared(async (cluster, t) => {
      await cluster.settled()
      const keys = Array.from({ length: 60 }, (_, i) => `piped:${i}`).sort()
      const redis = open(t, portOf(cluster.node(1)))
      const replies = await redis.pipeline(keys.map(key => ['set', key, 'v'])).exec()
      assert.deepEqual(replies, Array(keys.length).fill([null, 'OK']))
      for (const key of keys) assert.equal(await redis.get(key), 'v')
      assert.deepEqual((await redis.keys('piped:*')).sort(), keys)
      assert.deepEqual((await redis.scanStream({ match: 'piped:*' }).toArray()).flat().sort(), keys)

      await redis.call('CLIENT', 'SETINFO', 'LIB-NAME', 'node-redis')
      const named = await redis.pipeline(keys.map(key => ['get', key])).exec()
      assert.ok(named!.some(([error]) => error?.message.startsWith('MOVED ')))
    }),
  )

  it(
    'cannot combine a flush with other commands in MULTI',
    shared(async (cluster, t) => {
      const redis = open(t, portOf(cluster.node(1)))
      await assert.rejects(redis.multi().flushdb().dbsize().exec(), /FLUSHDB cannot be part of a transaction/)
    }),
  )

  it(
    'may send a long pipeline on one key to any node, which applies it in order',
    shared(async (cluster, t) => {
      const counts = Array.from({ length: 1_500 }, (_, i) => i + 1)
      for (const node of cluster.nodes) {
        const redis = open(t, serverPortOf(node))
        const key = `{counted}${node.id}`
        assert.deepEqual(await Promise.all(counts.map(() => redis.incr(key))), counts)
      }
    }),
  )

  it(
    'receive messages that are published on other nodes',
    shared(async (cluster, t) => {
      const [one, two, three] = cluster.nodes.map(node => open(t, serverPortOf(node))) as [
        Redis,
        Redis,
        Redis,
      ]
      const received: string[] = []
      one.on('message', (...words) => received.push(words.join(' ')))
      two.on('pmessage', (...words) => received.push(words.join(' ')))
      two.on('smessage', (...words) => received.push(`sharded ${words.join(' ')}`))
      await one.subscribe('news')
      await two.psubscribe('n*s')
      await two.ssubscribe('news')
      assert.equal(await three.publish('news', 'hello'), 2)
      assert.equal(await three.spublish('news', 'hello'), 1)
      await eventually('all is heard', 5_000, async () => received.length >= 3 || null)
      assert.deepEqual(received.sort(), ['n*s news hello', 'news hello', 'sharded news hello'])
    }),
  )

  it(
    'are notified of all keys by any node, and of only its own keys on a cluster port',
    shared(async (cluster, t) => {
      // While a leader moves, two ports or none can report its shard.
      await cluster.settled()
      const received = { any: [] as string[], own: [] as string[] }
      const listen = async (port: number, name: keyof typeof received) => {
        const redis = open(t, port)
        redis.on('pmessage', (_, channel, key) => received[name].push(`${channel.split(':')[1]} ${key}`))
        await redis.psubscribe('__keyevent@*__:*')
      }
      await Promise.all([
        listen(serverPortOf(cluster.node(2)), 'any'),
        ...cluster.nodes.map(node => listen(portOf(node), 'own')),
      ])
      const writer = open(t, serverPortOf(cluster.node(3)))
      const keys = Array.from({ length: 20 }, (_, i) => `lock:${i}`)
      await Promise.all(keys.map(key => writer.set(key, '1', 'PX', 100)))
      const all = keys.flatMap(key => ['set', 'expire', 'expired'].map(event => `${event} ${key}`)).sort()
      const isFromNode = async () =>
        Object.values(received).every(({ length }) => length >= all.length) || null
      await eventually('all expire', 10_000, isFromNode)
      assert.deepEqual(received.any.sort(), all)
      assert.deepEqual(received.own.sort(), all)
    }),
  )

  it(
    'include redis-benchmark',
    shared(async (cluster, t) => {
      const version = await run('redis-benchmark', ['--version']).catch(() => null)
      if (version === null) return t.skip('redis-benchmark is not installed')
      const where = ['-p', String(portOf(cluster.node(1))), '--cluster']
      const { stdout } = await run('redis-benchmark', [...where, '-n', '300', '-t', 'set,get', '-q'])
      assert.match(stdout, /Cluster has 3 master nodes/)
      assert.match(stdout, /GET: [\d.]+ requests per second/)
    }),
  )

  it(
    'fail no call when a node stops, whether they are busy, idle, blocked or subscribed',
    shared(async (cluster, t) => {
      await cluster.settled()
      const victim = cluster.node(3)
      const nodes = cluster.nodes.map(node => ({ host: '127.0.0.1', port: portOf(node) }))
      const connect = () => createCluster({ rootNodes: nodes.map(socket => ({ socket })) }).connect()
      const [busy, idle, subscriber] = await Promise.all([connect(), connect(), connect()])
      const ioredis = new RedisCluster(nodes, { shardedSubscribers: true })
      const blocked = new RedisCluster(nodes)
      t.after(() => {
        for (const each of [busy, idle, subscriber]) each.destroy()
        for (const each of [ioredis, blocked]) each.disconnect()
      })
      const own = open(t, portOf(victim))
      let tag = '{0}'
      for (let i = 1; (await own.exists(tag).catch(() => null)) === null; i++) tag = `{${i}}`
      const popped = blocked.blpop(`${tag}list`, 0)
      await eventually('it blocks', 10_000, async () => /blocked_clients:1/.test(await own.info()) || null)
      own.disconnect()
      const receivers = new Set<string>()
      await subscriber.sSubscribe(tag, () => receivers.add('node-redis'))
      await ioredis.on('smessage', () => receivers.add('ioredis')).ssubscribe(tag)

      let isOver = false
      const count = async (client: { incr(key: string): Promise<number> }, key: string) => {
        for (let expected = 1; !isOver; expected++) assert.equal(await client.incr(key), expected)
      }
      const counting = [0, 1, 2].flatMap(i => [count(busy, `${tag}a${i}`), count(ioredis, `${tag}b${i}`)])
      await Promise.all([...counting, victim.stop().finally(() => (isOver = true))])

      // Both have subscribed elsewhere before the node has exited.
      assert.equal(await idle.sPublish(tag, 'hello'), 2)
      await eventually('both receive it', 10_000, async () => receivers.size === 2 || null)
      await idle.rPush(`${tag}list`, 'item')
      assert.deepEqual(await popped, [`${tag}list`, 'item'])
      victim.start()
      await cluster.settled()
    }),
  )

  it(
    'continue without errors while a leader is killed, and each keeps its last write',
    shared(async cluster => {
      const nodes = cluster.nodes.map(node => ({ host: '127.0.0.1', port: portOf(node) }))
      const redis = new RedisCluster(nodes)
      let isOver = false
      const written = new Array<number>(writers).fill(0)
      const write = async (writer: number) => {
        while (!isOver) {
          assert.equal(await redis.set(`writer:${writer}`, written[writer]! + 1), 'OK')
          written[writer]!++
        }
      }
      const all = Promise.all(written.map((_, writer) => write(writer)))
      const reached = (count: number) => async () => written.every(each => each >= count) || null
      await eventually('all write', 20_000, reached(5))
      await (await cluster.busiestLeader()).kill()
      const before = Math.max(...written)
      await eventually('all write again', 40_000, reached(before + 5))
      isOver = true
      await all
      const found = await Promise.all(written.map((_, writer) => redis.get(`writer:${writer}`)))
      assert.deepEqual(found.map(Number), written)
      redis.disconnect()
    }),
  )
})
