import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { describe, it, type TestContext } from 'node:test'
import { promisify } from 'node:util'
import { Redis, Cluster as RedisCluster } from 'ioredis'
import { createCluster } from 'redis'
import { connect as connectClient } from '../../src/client/entry.ts'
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

/** Pins the leaders of all shards to the first node. */
async function gatherLeaders(cluster: Cluster): Promise<void> {
  const first = cluster.node(1)
  const client = await connectClient(first.address)
  try {
    for (const { shardId } of (await cluster.status(first)).shards)
      await client.admin.moveShard({ shardId, toNodeId: first.id, role: 'leader' })
  } finally {
    await client.close()
  }
  const leadsAll = async () => (await cluster.status(first)).shards.every(({ leader }) => leader === first.id)
  await eventually('one node leads all shards', 40_000, async () => (await leadsAll()) || null)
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
      // A node may have only one shard, so the keys cover all of them.
      for (let i = 0; i < 200; i++) responses.push(await connection.call(['SET', `k${i}`, 'v']))
      assert.ok(responses.includes('OK'))
      assert.ok(responses.some(response => /^-MOVED \d+ 127\.0\.0\.1:\d+$/.test(String(response))))
      connection.close()
    }),
  )

  it(
    'are not redirected in a pipeline that an old ioredis may have sent, and list the keys that were forwarded',
    shared(async (cluster, t) => {
      await cluster.settled()
      const keys = Array.from({ length: 60 }, (_, i) => `piped:${i}`).sort()
      const redis = open(t, portOf(cluster.node(1)))
      const isRedirected = async () =>
        (await redis.pipeline(keys.map(key => ['get', key])).exec())!.some(([error]) =>
          error?.message.startsWith('MOVED '),
        )
      assert.ok(await isRedirected())

      await redis.call('CLIENT', 'SETINFO', 'LIB-VER', '5.11.1')
      const replies = await redis.pipeline(keys.map(key => ['set', key, 'v'])).exec()
      assert.deepEqual(replies, Array(keys.length).fill([null, 'OK']))
      assert.deepEqual((await redis.keys('piped:*')).sort(), keys)
      assert.deepEqual((await redis.scanStream({ match: 'piped:*' }).toArray()).flat().sort(), keys)
      await assert.rejects(async () => {
        for (const key of keys) await redis.get(key)
      }, /MOVED /)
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

  it(
    'get each message of a shard channel once after its leader has moved',
    shared(async (cluster, t) => {
      for (const node of cluster.nodes) if (!node.isRunning) node.start()
      await cluster.settled()
      const socket = { host: '127.0.0.1', port: portOf(cluster.node(1)) }
      const ioredis = [2, 3].map(
        protocol =>
          new RedisCluster([socket], {
            shardedSubscribers: true,
            redisOptions: { protocol: protocol as 2 | 3 },
          }),
      )
      const nodeRedis = await createCluster({ rootNodes: [{ socket }] }).connect()
      t.after(() => {
        for (const each of ioredis) each.disconnect()
        nodeRedis.destroy()
      })
      const rooms = Array.from({ length: 24 }, (_, i) => `room:${i}`)
      const received: string[] = []
      for (const [i, each] of ioredis.entries()) {
        each.on('smessage', (room, round) => received.push(`${round} ${room} ioredis ${i}`))
        for (const room of rooms) await each.ssubscribe(room)
      }
      for (const room of rooms) await nodeRedis.sSubscribe(room, round => received.push(`${round} ${room}`))

      await gatherLeaders(cluster)
      const publisher = open(t, serverPortOf(cluster.node(1)))
      let round = 0
      await eventually('each client receives a whole round from the new nodes', 30_000, async () => {
        const heard = received.filter(each => each.startsWith(`${round} `))
        round++
        let subscribers = 0
        for (const room of rooms) subscribers += Number(await publisher.spublish(room, `${round}`))
        const groups = ioredis.map(
          ({ slots }) => slots.filter(([at]) => at!.endsWith(`:${socket.port}`)).length,
        )
        const haveMoved = groups.every(slots => slots === 14 * 1_024)
        return (haveMoved && heard.length === 3 * rooms.length && subscribers === heard.length) || null
      })
      assert.equal(new Set(received).size, received.length)
    }),
  )

  it(
    'learn of a node that returns while another leads all shards, and survive the leader',
    shared(async (cluster, t) => {
      const [leader, returning] = [cluster.node(1), cluster.node(3)]
      await gatherLeaders(cluster)
      await returning.stop()
      const socket = { host: '127.0.0.1', port: portOf(leader) }
      const ioredis = new RedisCluster([socket]).on('error', () => {})
      const nodeRedis = await createCluster({ rootNodes: [{ socket }] })
        .on('error', () => {})
        .connect()
      t.after(() => {
        ioredis.disconnect()
        nodeRedis.destroy()
      })
      const keys = Array.from({ length: 100 }, (_, i) => `known:${i}`)
      await Promise.all(keys.map(key => ioredis.set(key, 'v')))
      assert.equal(ioredis.nodes('master').length, 2)

      returning.start()
      await cluster.settled()
      const readAll = () => Promise.all(keys.flatMap(key => [ioredis.get(key), nodeRedis.get(key)]))
      await eventually('both know all nodes, and count each key once', 30_000, async () => {
        await readAll()
        const masters = ioredis.nodes('master')
        const listed = (await Promise.all(masters.map(each => each.keys('known:*')))).flat()
        return (
          (masters.length === 3 && nodeRedis.masters.length === 3 && listed.length === keys.length) || null
        )
      })
      await leader.kill()
      const survived = await eventually('both continue', 40_000, readAll)
      assert.deepEqual(new Set(survived), new Set(['v']))
    }),
  )
})
