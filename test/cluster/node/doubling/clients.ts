/** Clients of every protocol work while two shards double twice, on nodes that each lack some of them. */
import assert from 'node:assert/strict'
import { after, before, it } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { promisify } from 'node:util'
import { credentials } from '@grpc/grpc-js'
import { Redis } from 'ioredis'
import kafkajs from 'kafkajs'
import { shardOfSlot, slotOf } from '../../../../src/base/api/slot.ts'
import { cursorText } from '../../../../src/base/api/watch-cursor.ts'
import type { MapRequest, MapResponse } from '../../../../src/base/gen/roundhouse/v1/admin.ts'
import { ShardsClient } from '../../../../src/base/gen/roundhouse/v1/shards.ts'
import { type Client, connect } from '../../../../src/client/client.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { ownPort } from '../../../../src/tools/bench/own-process.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { portOfAddress } from '../../../support/redis-failover.ts'
import { until } from '../../../wire/grpc/harness.ts'

const waitMs = 60_000
const range = (count: number) => Array.from({ length: count }, (_, i) => i)
const names = range(200).map(i => `scanned:${i}`)
const everywhere = { box: { south: -90, west: -180, north: 90, east: 180 } }

let connectUnderTest: typeof connect
let cluster: Cluster
let client: Client
const clusterPorts: number[] = []
const closers: (() => unknown)[] = []
let isOver = false

async function openClient(node: number, database = 0): Promise<Client> {
  const opened = await connectUnderTest({ addresses: [cluster.addresses[node]!], database, timeout: waitMs })
  closers.push(() => opened.close())
  return opened
}

function openRedis(node: number, db = 0, port = portOfAddress(cluster.addresses[node]!)): Redis {
  const redis = new Redis(port, '127.0.0.1', { db, retryStrategy: null, protocol: 2 })
  closers.push(() => redis.disconnect())
  return redis
}

/** Repeats a step until the shards have doubled, and once more. Resolves with the number of steps. */
function repeat(step: (i: number) => Promise<unknown>): Promise<number> {
  const run = async () => {
    for (let i = 0, isLast = false; ; await sleep(20)) {
      isLast = isOver
      await step(i++)
      if (isLast) return i
    }
  }
  const running = run()
  running.catch(() => {})
  return running
}

function collect<Item>(
  source: AsyncIterable<Item> & { close(): unknown },
): (count: number) => Promise<Item[]> {
  const items: Item[] = []
  let failure: unknown = null
  closers.push(() => source.close())
  const run = async () => {
    for await (const item of source) items.push(item)
  }
  run().catch(error => (failure = error))
  return async count => {
    await until(`${count} items`, () => failure !== null || items.length >= count, waitMs)
    assert.ifError(failure)
    return items
  }
}

const sorted = (items: readonly unknown[]) => items.map(Number).sort((a, b) => a - b)

/** Reads one page now, and returns the function that reads the others. */
async function startScan(pageAt: (cursor: string) => Promise<unknown>): Promise<() => Promise<string[]>> {
  let [cursor, found] = (await pageAt('0')) as [string, string[]]
  return async () => {
    while (cursor !== '0') {
      const [next, items] = (await pageAt(cursor)) as [string, string[]]
      cursor = next
      found = [...found, ...items]
    }
    return found.sort()
  }
}

/** Each starts its work before the doublings, and returns the check that follows them. */
const workloads: Record<string, () => Promise<() => Promise<void>>> = {
  async 'watches of a prefix get each change once, also from an old cursor and over HTTP'() {
    const watchers = await Promise.all(
      range(3).map(async node => (await openClient(node)).watch({ prefix: 'w:' })),
    )
    await Promise.all(watchers.map(each => each.ready()))
    const from = watchers[0]!.cursor
    const received = watchers.map(collect)
    const writes = repeat(i => client.set(`w:${i}`, i))
    return async () => {
      const count = await writes
      const resumed = collect((await openClient(1)).watch({ prefix: 'w:', from }))
      for (const each of [...received, resumed])
        assert.deepEqual(sorted((await each(count)).map(({ value }) => value)), range(count))
      for (const { cursor } of watchers) assert.equal(Object.keys(cursor).length, 8)
      const text = cursorText(Object.entries(from).map(([shard, index]) => [Number(shard), index]))
      const { body } = await fetch(`http://${cluster.addresses[2]}/watch?prefix=w:&from=${text}`)
      let events = ''
      for await (const chunk of body!) {
        events += Buffer.from(chunk).toString()
        if (events.split('"key":"w:').length > count) break
      }
      assert.equal(new Set(events.match(/"w:\d+"/g)).size, count)
    }
  },

  async 'watches of a key continue in order, in any database'() {
    const checks = [0, 3].map(async database => {
      const own = await openClient(0, database)
      const watcher = own.watch({ key: 'counter' })
      await watcher.ready()
      const from = watcher.cursor
      const received = collect(watcher)
      const writes = repeat(i => own.set('counter', i))
      return async () => {
        const count = await writes
        for (const each of [received, collect(own.watch({ key: 'counter', from }))])
          assert.deepEqual(
            (await each(count)).map(({ value }) => Number(value)),
            range(count),
          )
        const last = collect(own.watch({ key: 'counter', from: watcher.cursor }))
        await own.set('counter', 'last')
        assert.equal((await last(1))[0]!.value, 'last')
      }
    })
    const started = await Promise.all(checks)
    return async () => {
      for (const check of started) await check()
    }
  },

  async 'a geo watch gets each object once'() {
    const watcher = client.geo.watch('fleet')
    await watcher.ready()
    const received = collect(watcher)
    const writes = repeat(i => client.geo.save('fleet', i, { latitude: 1, longitude: 2 }))
    return async () => {
      const count = await writes
      assert.deepEqual(sorted((await received(count)).map(({ id }) => id)), range(count))
    }
  },

  async 'blocking pops and reads wake up afterward'() {
    const pops = range(6).map(i => openRedis(i % 3, i % 2).blpop(`list:${i}`, 0))
    const read = openRedis(1).xread('BLOCK', 0, 'STREAMS', 'entries', '0')
    const all = Promise.all([Promise.all(pops), read])
    all.catch(() => {})
    return async () => {
      for (const i of range(6)) await openRedis(0, i % 2).rpush(`list:${i}`, i)
      await client.run('XADD', 'entries', '1-1', 'field', 'value')
      assert.deepEqual(await all, [
        range(6).map(i => [`list:${i}`, `${i}`]),
        [['entries', [['1-1', ['field', 'value']]]]],
      ])
    }
  },

  async 'subscribers get each message, key notification and invalidation once'() {
    const [subscriber, writer, cache] = [openRedis(0), openRedis(1), openRedis(0)]
    const received = new Map<string, string[]>()
    subscriber.on('messageBuffer', (channel, text) => {
      received.set(`${channel}`, [...(received.get(`${channel}`) ?? []), `${text}`])
    })
    const channels = ['news', '__keyspace@0__:noted', '__redis__:invalidate']
    await cache.client('TRACKING', 'ON', 'REDIRECT', await subscriber.client('ID'))
    await subscriber.subscribe(...channels)
    await cache.get('cached')
    const writes = repeat(i => Promise.all([writer.publish('news', `${i}`), writer.set('noted', i)]))
    return async () => {
      const count = await writes
      await writer.set('cached', 1)
      const counts = () => channels.map(each => received.get(each)?.length)
      await until('all messages', () => counts().every((each = 0, i) => each >= (i < 2 ? count : 1)), waitMs)
      assert.deepEqual(counts(), [count, count, 1])
      assert.deepEqual(received.get('__redis__:invalidate'), ['cached'])
    }
  },

  async 'scans return each key and geo object once'() {
    await client.mset(Object.fromEntries(names.map(name => [name, 1])))
    await client.geo.saveAll(
      'places',
      names.map(id => ({ id, latitude: 1, longitude: 2 })),
    )
    const options = ['MATCH', 'scanned:*', 'COUNT', '30'] as const
    const [first, second] = [openRedis(0), openRedis(1)]
    const script = "return redis.call('SCAN', unpack(ARGV))"
    const exact = [
      await startScan(cursor => (isOver ? second : first).scan(cursor, ...options)),
      await startScan(cursor => first.eval(script, 0, cursor, ...options)),
      await startScan(
        async cursor =>
          (await first
            .multi()
            .scan(cursor, ...options)
            .exec())![0]![1],
      ),
    ]
    const keys = client.scan({ match: 'scanned:*', count: 30 })[Symbol.asyncIterator]()
    const found = [(await keys.next()).value]
    const byNode = await Promise.all(
      clusterPorts.map((port, node) => {
        const redis = openRedis(node, 0, port)
        return startScan(cursor => redis.scan(cursor, ...options))
      }),
    )
    const counts = repeat(async () => {
      let count = 0
      for await (const _ of client.geo.within('places', everywhere)) count++
      assert.equal(count, names.length)
    })
    return async () => {
      await counts
      for await (const key of { [Symbol.asyncIterator]: () => keys }) found.push(key)
      assert.deepEqual(found.sort(), names.toSorted())
      assert.deepEqual(await exact[0]!(), names.toSorted())
      for (const scan of exact.slice(1)) assert.deepEqual([...new Set(await scan())], names.toSorted())
      const ofAll = (await Promise.all(byNode.map(scan => scan()))).flat()
      assert.deepEqual([...new Set(ofAll)].sort(), names.toSorted())
      const again = await startScan(cursor => first.eval(script, 0, cursor, ...options))
      assert.deepEqual(await again(), names.toSorted())
    }
  },

  async 'WATCH notices a change, and only a change'() {
    const [quiet, changed] = [openRedis(0), openRedis(1)]
    await client.mset({ 'watched:a': 1, 'watched:b': 1, 'watched:gone': 1 })
    await quiet.watch('watched:a', 'watched:b', 'watched:none')
    await changed.watch('watched:gone')
    await client.del('watched:gone')
    return async () => {
      assert.deepEqual(await quiet.multi().incr('watched:a').exec(), [[null, 2]])
      assert.equal(await changed.multi().incr('watched:b').exec(), null)
    }
  },

  async 'pipelines, transactions and scripts apply each write once, in order'() {
    const keys = range(8).map(i => `p:${i}`)
    const redis = openRedis(2)
    const sha = (await redis.script(
      'LOAD',
      "for i = 0, 7 do redis.call('INCR', 'p:' .. i) end return 0",
    )) as string
    const ofRedis = repeat(async i => {
      const pipeline = redis.pipeline().evalsha(sha, 1, keys[0]!)
      for (const key of keys) pipeline.eval("return redis.call('INCR', KEYS[1])", 1, key).incr(key)
      const replies = [0, ...keys.flatMap(() => [3 * i + 2, 3 * i + 3])]
      assert.deepEqual(
        await pipeline.exec(),
        replies.map(each => [null, each]),
      )
    })
    const ofClient = repeat(async i => {
      const pipeline = client.pipeline()
      for (const key of keys) pipeline.incr(`own:${key}`)
      assert.deepEqual(
        await pipeline.run(),
        keys.map(() => 2 * i + 1),
      )
      await client.transaction(tx => {
        for (const key of keys) tx.incr(`own:${key}`)
      })
    })
    return async () => {
      await Promise.all([ofRedis, ofClient])
    }
  },

  async 'overlapping calls keep their order, also on keys that a doubling separates'() {
    const keys = range(4).map(i => `overlapping:${i}`)
    // The slots of these keys are in one shard of two, and in different shards of four.
    const pair = [0, 1].map(shard => names.find(name => shardOfSlot(slotOf(Buffer.from(name)), 4) === shard)!)
    const [left, right] = pair.map(name => `{${name}}:pair`) as [string, string]
    const checks = [0, 3].map(async database => {
      const own = await openClient(database % 2, database)
      const round = async (i: number) => {
        const counts = keys.map(key => own.incr(key))
        const calls = [own.mset({ [left]: 2 * i, [right]: 2 * i }), own.incr(left), own.get(right)]
        const [, incremented, read, ...counted] = await Promise.all([...calls, ...counts])
        assert.deepEqual([incremented, ...counted], [2 * i + 1, ...keys.map(() => i + 1)])
        // A read that is sent again can see later writes (docs/concepts/guarantees.md).
        assert.ok(Number(read) >= 2 * i, `round ${i} has read ${read}`)
      }
      // Several rounds are pending whenever the client learns of a new count.
      const rounds: Promise<unknown>[] = []
      const writes = repeat(async i => {
        rounds.push(round(i).catch(error => error))
        await rounds[i - 32]
      })
      return async () => {
        await writes
        for (const error of await Promise.all(rounds)) assert.ifError(error)
      }
    })
    const started = await Promise.all(checks)
    return async () => {
      for (const check of started) await check()
    }
  },

  async 'a program that reads the shard map gets the current count and its leaders'() {
    return async () => {
      const shards = new ShardsClient(cluster.addresses[0]!, credentials.createInsecure())
      closers.push(() => shards.close())
      const map = () => promisify<MapRequest, MapResponse>(shards.map.bind(shards))({})
      await eventually('a leader for each shard', waitMs, async () => !(await map()).leaders.includes(''))
      const { shardCount, leaders } = await map()
      assert.deepEqual([shardCount, leaders.length], [8, 8])
    }
  },

  async 'every database keeps its keys'() {
    const redis = openRedis(1)
    const writes = repeat(async i => {
      await redis.select(4 + (i % 12))
      assert.equal(await redis.incr('n'), 1 + Math.floor(i / 12))
    })
    return async () => {
      const used = range(Math.min(12, await writes))
      const info = await redis.info('keyspace')
      for (const i of used) assert.match(info, new RegExp(`db${4 + i}:keys=1,`))
    }
  },

  async 'a lock stays with its holder'() {
    const lock = await client.lock('mutex', { ttl: waitMs })
    const waiting = (await openClient(1)).lock('mutex')
    waiting.catch(() => {})
    return async () => {
      assert.equal(lock.signal.aborted, false)
      await lock.release()
      assert.ok((await waiting).token > lock.token)
    }
  },

  async 'consumers of a stream get each record once'() {
    await client.streams.create('orders', { partitions: 4 })
    const received = [{}, { group: 'shipping' }].map(options =>
      collect(client.consume('orders', { ...options, follow: true })),
    )
    const writes = repeat(i => client.produce('orders', `${i}`, { partition: i % 4 }))
    return async () => {
      const count = await writes
      for (const each of received)
        assert.deepEqual(sorted((await each(count)).map(({ value }) => value)), range(count))
    }
  },

  async 'Kafka clients keep their group, their sequences and an open transaction'() {
    const topic = 'payments'
    await client.streams.create(topic, { partitions: 4 })
    const errors = new Set<string>()
    const kafka = new kafkajs.Kafka({
      brokers: [cluster.addresses[0]!],
      logLevel: kafkajs.logLevel.WARN,
      logCreator:
        () =>
        ({ log }) =>
          void errors.add(`${log.message}: ${log.error}`),
    })
    const consumer = kafka.consumer({ groupId: 'billing', maxWaitTimeInMs: 500 })
    const [plain, transactional] = [{}, { transactionalId: 'biller', transactionTimeout: 4 * waitMs }].map(
      options => kafka.producer({ ...options, idempotent: true, maxInFlightRequests: 1 }),
    )
    for (const each of [consumer, plain!, transactional!]) {
      await each.connect()
      closers.push(() => each.disconnect())
    }
    const values: string[] = []
    let joins = 0
    consumer.on(consumer.events.GROUP_JOIN, () => void joins++)
    await consumer.subscribe({ topic, fromBeginning: true })
    await consumer.run({ eachMessage: async ({ message }) => void values.push(`${message.value}`) })
    const transaction = await transactional!.transaction()
    await transaction.send({ topic, messages: [0, 1].map(i => ({ value: `${i}`, partition: i })) })
    const writes = repeat(i => plain!.send({ topic, messages: [{ value: `${2 + i}`, partition: i % 4 }] }))
    return async () => {
      const count = 2 + (await writes)
      await until('the records of other partitions', () => values.length >= count / 2 - 2, waitMs)
      assert.ok(!values.includes('0'))
      await transaction.commit()
      await until('all records', () => values.length >= count, waitMs)
      assert.deepEqual(sorted(values), range(count))
      assert.equal(joins, 1, `${joins} joins after: ${[...errors].join('; ')}`)
    }
  },
}

/** Declares the tests in the current suite. `load` returns the release of the TypeScript client that they use. */
export function testClients(load: () => Promise<typeof connect>): void {
  const checks = new Map<string, () => Promise<void>>()

  before(async () => {
    connectUnderTest = await load()
    for (const _ of range(3)) clusterPorts.push(await ownPort())
    // Each node reads its settings when it is added, and needs its own cluster port.
    const settings = {
      redis_cluster_port: `${clusterPorts[0]}`,
      replication_factor: '2',
    }
    cluster = await startCluster({ nodes: 1, shardCount: 2, settings })
    for (const port of clusterPorts.slice(1)) {
      settings.redis_cluster_port = `${port}`
      await cluster.add()
    }
    await cluster.settled(waitMs)
    client = await openClient(0)
    for (const [name, start] of Object.entries(workloads)) checks.set(name, await start())
    const admin = await connect({ addresses: cluster.addresses })
    closers.push(() => admin.close())
    await admin.placement.setShardCount(8)
    await eventually('both doublings', 3 * waitMs, async () => {
      const { shardCount, doubling } = await admin.placement.describe()
      assert.ok(shardCount === 8 && doubling === null, JSON.stringify({ shardCount, doubling }))
      return true
    })
    isOver = true
  })
  after(async () => {
    isOver = true
    await Promise.allSettled(closers.map(async close => close()))
    await cluster.stop()
  })

  for (const name of Object.keys(workloads)) it(name, () => checks.get(name)!())
}
