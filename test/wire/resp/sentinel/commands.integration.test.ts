import assert from 'node:assert/strict'
import { after, before, describe, it, type TestContext } from 'node:test'
import { Redis } from 'ioredis'
import { createSentinel } from 'redis'
import { connect } from '../../../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { freePort } from '../../../support/cluster-node.ts'
import { portOfAddress } from '../../../support/redis-failover.ts'

function open(t: TestContext, port: number): Redis {
  const redis = new Redis({ host: '127.0.0.1', port, protocol: 2 }).on('error', () => {})
  t.after(() => redis.disconnect())
  return redis
}

const fieldsOf = (flat: unknown): Record<string, string> =>
  Object.fromEntries((flat as string[]).flatMap((key, i, all) => (i % 2 === 0 ? [[key, all[i + 1]!]] : [])))

const listOf = async (redis: Redis, ...args: string[]) =>
  ((await redis.call('SENTINEL', ...args)) as unknown[]).map(fieldsOf)

describe('SENTINEL on the main port', () => {
  let cluster: Cluster
  let ports: number[]
  before(async () => {
    cluster = await startCluster({ shardCount: 4, settings: { redis_sentinel_names: 'jobs, cache' } })
    ports = cluster.addresses.map(portOfAddress)
  })
  after(() => cluster.stop())

  it('does not make RedisInsight take the node for a sentinel', async t => {
    const redis = open(t, ports[0]!)
    await redis.client('SETNAME', 'redisinsight-common-1')
    await assert.rejects(redis.call('SENTINEL', 'masters'), /standalone database/)
    await redis.set('hot', '1')
    await assert.rejects(redis.object('FREQ' as 'REFCOUNT', 'hot'), /An LFU .* "roundhouse top"/)
  })

  // This must be the first test, because no node may have been queried yet.
  it('reserves +switch-master on every node, but only once a Sentinel client has queried one', async t => {
    const [redis, subscriber] = [open(t, ports[1]!), open(t, ports[1]!)]
    let received: string[] = []
    subscriber.on('message', channel => received.push(channel))
    await subscriber.subscribe('+switch-master', 'end')
    const isDelivered = async () => {
      received = []
      await redis.publish('+switch-master', 'text')
      await redis.publish('end', '')
      await eventually('the last message', 20_000, () => received.includes('end'))
      return received.includes('+switch-master')
    }
    assert.ok(await isDelivered())
    await open(t, ports[0]!).call('SENTINEL', 'masters')
    await eventually('gossip reports the query', 20_000, async () => !(await isDelivered()))
  })

  it('describes the nodes as a master without replicas, and the other sentinels', async t => {
    const redis = open(t, ports[0]!)
    const portsIn = (list: Record<string, string>[]) => new Set(list.map(({ port }) => Number(port)))
    // Leaders may move between the queries.
    await eventually('the replies agree', 20_000, async () => {
      const master = fieldsOf(await redis.call('SENTINEL', 'master', 'any name'))
      assert.deepEqual(
        [master.name, master.flags, master['num-other-sentinels'], master['num-slaves']],
        ['any name', 'master', '2', '0'],
      )
      assert.deepEqual(await redis.call('SENTINEL', 'get-master-addr-by-name', 'any name'), [
        '127.0.0.1',
        master.port,
      ])
      for (const subcommand of ['replicas', 'slaves'])
        assert.deepEqual(await listOf(redis, subcommand, 'any name'), [])
      assert.deepEqual(portsIn(await listOf(redis, 'sentinels', 'any name')), new Set(ports.slice(1)))
      return true
    })
    const databases = Array.from({ length: 15 }, (_, i) => `db${i + 1}`)
    assert.deepEqual(
      (await listOf(redis, 'masters')).map(({ name }) => name),
      ['jobs', 'cache', ...databases],
    )
    assert.deepEqual(await redis.role(), ['master', 0, []])
    assert.match(String(await redis.call('SENTINEL', 'myid')), /^[0-9a-f]{40}$/)
  })

  it('lists replicas for node-redis, which needs one for its pool and does not check their role', async t => {
    const sentinelRootNodes = ports.map(port => ({ host: '127.0.0.1', port }))
    const redis = createSentinel({ name: 'jobs', sentinelRootNodes, replicaPoolSize: 1 }).on(
      'error',
      () => {},
    )
    t.after(() => redis.destroy())
    await redis.connect()
    await redis.set('pooled', 'v')
    assert.equal(await redis.get('pooled'), 'v')
  })

  it('rejects reconfiguration and malformed commands', async t => {
    const redis = open(t, ports[0]!)
    for (const name of ['FAILOVER', 'MONITOR', 'REMOVE', 'RESET', 'SET', 'CONFIG', 'FLUSHCONFIG'])
      await assert.rejects(
        redis.call('SENTINEL', name, 'jobs'),
        new RegExp(`SENTINEL ${name} is not supported`),
      )
    await assert.rejects(redis.call('SENTINEL', 'master'), /wrong number of arguments for 'sentinel\|master'/)
    await assert.rejects(redis.call('SENTINEL', 'nope'), /unknown subcommand 'nope'/)
  })

  it('sends new clients to a new leader, and leaves the others, whose calls a reconnect would fail', async t => {
    const sentinels = ports.map(port => ({ host: '127.0.0.1', port }))
    const follow = async () => {
      const options = { failoverDetector: true, enableOfflineQueue: false, lazyConnect: true }
      const redis = new Redis({ sentinels, name: 'db1', db: 1, ...options }).on('error', () => {})
      t.after(() => redis.disconnect())
      await redis.connect()
      return redis
    }
    const redis = await follow()
    const { stream } = redis
    const next = ports.findIndex(port => port !== stream.remotePort)
    const client = await connect({ addresses: cluster.addresses })
    t.after(() => client.close())
    await client.admin.moveShard({ shardId: 1, toNodeId: `node${next + 1}`, role: 'leader' })
    await eventually('a new client reaches the leader', 60_000, async () => {
      const other = await follow()
      const { remotePort } = other.stream
      other.disconnect()
      return remotePort === ports[next]
    })
    assert.equal(await redis.incr('calls'), 1)
    assert.equal(redis.stream, stream)

    // This is what ioredis does on +switch-master.
    redis.disconnect(true)
    await assert.rejects(redis.incr('calls'), /enableOfflineQueue/)
  })

  it('announces a node that stops, and delivers no announcement that a client publishes', async t => {
    const [redis, subscriber] = [open(t, ports[0]!), open(t, ports[0]!)]
    const messages: string[] = []
    subscriber.on('message', (_, message) => messages.push(message))
    await subscriber.subscribe('+switch-master')
    await eventually('node3 serves', 20_000, async () => (await listOf(redis, 'sentinels', 'x')).length === 2)
    await redis.publish('+switch-master', 'jobs forged 1 forged 2')
    await cluster.nodes[2]!.stop()
    const expected = new RegExp(`^jobs 127.0.0.1 ${ports[2]} 127.0.0.1 (${ports[0]}|${ports[1]})$`)
    await eventually('the announcement', 20_000, () => messages.some(message => expected.test(message)))
    assert.ok(!messages.some(message => message.includes('forged')))
  })
})

describe('the Sentinel port', () => {
  it('has the role of a sentinel, serves no keys and leads to the main port', async t => {
    const port = await freePort()
    const cluster = await startCluster({
      nodes: 1,
      shardCount: 1,
      settings: { redis_sentinel_port: `${port}` },
    })
    t.after(() => cluster.stop())
    const sentinel = open(t, port)
    assert.equal((await sentinel.role())[0], 'sentinel')
    assert.match(await sentinel.info('server'), /^redis_mode:sentinel\r$/m)
    assert.doesNotMatch(await sentinel.info('replication'), /role:master/)
    await assert.rejects(sentinel.get('k'), /unknown command 'get'/)
    const redis = new Redis({ sentinels: [{ host: '127.0.0.1', port }], name: 'mymaster' }).on(
      'error',
      () => {},
    )
    t.after(() => redis.disconnect())
    assert.equal(await redis.set('k', 'v'), 'OK')
  })
})
