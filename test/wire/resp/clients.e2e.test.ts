/** Typical use of real Redis clients against a node, on both the shared port and the Redis Cluster port. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { after, before, describe, it } from 'node:test'
import { promisify } from 'node:util'
import { Cluster as IoCluster, Redis } from 'ioredis'
import { createClient, createCluster, WatchError } from 'redis'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { freePort } from '../../support/cluster-node.ts'

let cluster: Cluster
let port = 0
let clusterPort = 0

before(async () => {
  clusterPort = await freePort()
  cluster = await startCluster({ nodes: 1, settings: { redis_cluster_port: `${clusterPort}` } })
  port = Number(cluster.addresses[0]!.split(':')[1])
})
after(() => cluster.stop())

describe('ioredis', () => {
  for (const [kind, open] of [
    ['Redis', () => new Redis({ host: '127.0.0.1', port })],
    ['Cluster', () => new IoCluster([{ host: '127.0.0.1', port: clusterPort }])],
  ] as const) {
    it(`${kind}: pipelines, transactions, a queue and a leaderboard`, async () => {
      const redis = open() as Redis
      const key = (name: string) => `{io-${kind}}:${name}`
      assert.equal(await redis.set(key('a'), 'x', 'EX', 100), 'OK')
      const piped = await redis.pipeline().get(key('a')).incr(key('n')).lpush(key('a'), 'y').exec()
      assert.deepEqual(
        piped!.map(([error, value]) => error?.message ?? value),
        ['x', 1, 'WRONGTYPE Operation against a key holding the wrong kind of value'],
      )
      assert.deepEqual(await redis.multi().incr(key('n')).get(key('n')).exec(), [
        [null, 2],
        [null, '2'],
      ])
      await redis.hset(key('h'), { name: 'Ada', born: '1815' })
      assert.deepEqual(await redis.hgetall(key('h')), { name: 'Ada', born: '1815' })
      await redis.zadd(key('z'), 1, 'one', 2.5, 'two')
      assert.deepEqual(await redis.zrevrange(key('z'), 0, -1, 'WITHSCORES'), ['two', '2.5', 'one', '1'])

      const worker = redis.duplicate() as Redis
      const job = worker.blmove(key('jobs'), key('busy'), 'RIGHT', 'LEFT', 5)
      await redis.lpush(key('jobs'), 'first')
      assert.equal(await job, 'first')
      worker.disconnect()
      redis.disconnect()
    })
  }

  it('scans all keys and receives messages', async () => {
    const redis = new Redis({ host: '127.0.0.1', port })
    const names = Array.from({ length: 50 }, (_, i) => `scan:${i}`)
    await redis.mset(names.flatMap(name => [name, '1']))
    const found = new Set<string>()
    for await (const page of redis.scanStream({ match: 'scan:*', count: 7 }))
      for (const name of page as string[]) found.add(name)
    assert.deepEqual([...found].sort(), names.sort())

    const listener = redis.duplicate()
    await listener.subscribe('news')
    const received = new Promise(resolve => listener.once('message', (...message) => resolve(message)))
    assert.equal(await redis.publish('news', 'hello'), 1)
    assert.deepEqual(await received, ['news', 'hello'])
    listener.disconnect()
    redis.disconnect()
  })
})

describe('redis for Node.js', () => {
  it('runs a transaction that a watched key aborts, scans and subscribes', async () => {
    const client = await createClient({ url: `redis://127.0.0.1:${port}` }).connect()
    const other = await client.duplicate().connect()
    await client.set('{w}a', '1')
    await client.watch('{w}a')
    await other.set('{w}a', '2')
    await assert.rejects(client.multi().set('{w}a', '3').exec(), WatchError)
    assert.deepEqual(await client.multi().incr('{w}a').ping().exec(), [3, 'PONG'])

    const found: string[] = []
    for await (const keys of client.scanIterator({ MATCH: '{w}*' })) found.push(...keys)
    assert.deepEqual(found, ['{w}a'])

    const received = new Promise(resolve =>
      other.pSubscribe('new*', (message, channel) => resolve([channel, message])),
    )
    while ((await client.publish('newer', 'hi')) === 0);
    assert.deepEqual(await received, ['newer', 'hi'])
    other.destroy()
    client.destroy()
  })

  it('routes commands as a cluster client', async () => {
    const client = await createCluster({
      rootNodes: [{ url: `redis://127.0.0.1:${clusterPort}` }],
    }).connect()
    for (let i = 0; i < 20; i++) await client.set(`cluster:${i}`, `${i}`)
    assert.equal(await client.get('cluster:7'), '7')
    assert.deepEqual(await client.multi().get('cluster:8').incr('cluster:8').exec(), ['8', 9])
    client.destroy()
  })
})

const run = promisify(execFile)
/** Debian's Python, which has python3-redis. */
const python3 = '/usr/bin/python3'
/** Returns the reason to skip a test if the program is missing. */
const missing = async (program: string, ...args: string[]) =>
  run(program, args).then(
    () => false,
    () => `${program} is not installed`,
  )

const python = `
import redis, sys
r = redis.Redis(port=int(sys.argv[1]), decode_responses=True)
r.set('py:a', 1)
with r.pipeline() as p:
    p.watch('py:a')
    n = int(p.get('py:a'))
    p.multi()
    p.set('py:a', n + 1)
    p.get('py:a')
    assert p.execute() == [True, '2'], 'transaction'
assert r.pipeline(transaction=False).set('py:b', 'x').get('py:b').execute() == [True, 'x'], 'pipeline'
assert sorted(r.scan_iter('py:*')) == ['py:a', 'py:b'], 'scan'
assert r.lock('py:lock', timeout=5).acquire(), 'lock'
assert r.info()['redis_mode'] == 'standalone'
assert r.config_get('maxmemory') == {'maxmemory': '0'}
r.zadd('py:z', {'one': 1, 'two': 2.5})
assert r.zrange('py:z', 0, -1, withscores=True) == [('one', 1.0), ('two', 2.5)], 'scores'
assert r.client_list()[0]['db'] == '0'
c = redis.RedisCluster(host='127.0.0.1', port=int(sys.argv[2]), decode_responses=True)
for i in range(20): c.set('py:c%d' % i, i)
assert c.get('py:c7') == '7'
assert c.mget_nonatomic('py:c1', 'py:c2') == ['1', '2']
print('done')
`

const [noPython, noCli, noBenchmark] = await Promise.all([
  missing(python3, '-c', 'import redis'),
  missing('redis-cli', '--version'),
  missing('redis-benchmark', '--version'),
])

describe('Redis clients outside Node.js', () => {
  it('redis-py runs pipelines, transactions, locks and scans', { skip: noPython }, async () => {
    const { stdout } = await run(python3, ['-c', python, `${port}`, `${clusterPort}`])
    assert.equal(stdout, 'done\n')
  })

  it('redis-cli scans, finds big keys and follows a cluster', { skip: noCli }, async () => {
    const cli = async (...args: string[]) => (await run('redis-cli', ['-p', `${port}`, ...args])).stdout
    await cli('set', 'cli:a', 'x')
    assert.equal(await cli('--scan', '--pattern', 'cli:*'), 'cli:a\n')
    assert.match(await cli('--bigkeys'), /Biggest string found/)
    assert.equal(await cli('-3', 'get', 'cli:a'), 'x\n')
    assert.equal((await run('redis-cli', ['-c', '-p', `${clusterPort}`, 'get', 'cli:a'])).stdout, 'x\n')
  })

  it('redis-benchmark runs all its tests', { skip: noBenchmark }, async () => {
    const args = ['-n', '20', '-c', '10', '-r', '100', '-q']
    const { stdout, stderr } = await run('redis-benchmark', [...args, '-p', `${port}`])
    assert.match(stdout, /LRANGE_600 .*: [\d.]+ requests per second/)
    assert.equal(stderr, '')
  })
})
