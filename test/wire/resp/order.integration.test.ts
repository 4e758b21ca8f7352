/** The commands of one connection take effect in order, and a batch gives each the result that it would have had alone. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { Redis, type RedisOptions } from 'ioredis'
import { shardOfSlot, slotOf } from '../../../src/base/api/slot.ts'
import { type Client, connect } from '../../../src/client/entry.ts'
import { pauseLimits } from '../../../src/cluster/node/pauses.ts'
import { type Cluster, type ClusterOptions, startCluster } from '../../../src/testing.ts'
import { eventually } from '../../support/cluster-harness.ts'
import { scale } from '../../support/scale.ts'

const shardCount = 8
const shardOf = (key: string) => shardOfSlot(slotOf(Buffer.from(key)), shardCount)
const keys = (prefix: string, length: number) => Array.from({ length }, (_, i) => `${prefix}:${i}`)
type Words = readonly (string | number)[]

function useCluster(options: ClusterOptions) {
  const opened: Redis[] = []
  const own = { cluster: null as unknown as Cluster, admin: null as unknown as Client }
  before(async () => {
    Object.assign(pauseLimits, { pauseMsMin: Number.POSITIVE_INFINITY })
    own.cluster = await startCluster({ ...options, shardCount })
    await own.cluster.balanced()
    own.admin = await connect({ addresses: own.cluster.addresses, timeout: 30_000 })
  })
  after(async () => {
    for (const each of opened) each.disconnect()
    await own.admin.close()
    await own.cluster.stop()
  })
  const open = (node = 0, more: Pick<RedisOptions, 'protocol'> = {}) => {
    opened.push(new Redis(`redis://${own.cluster.addresses[node]}`, { enableReadyCheck: false, ...more }))
    return opened.at(-1)!
  }
  /** The transactions that the first node has committed. */
  const committed = async () => {
    const text = await (await fetch(`http://${own.cluster.addresses[0]}/metrics`)).text()
    return Number(/^roundhouse_transactions_committed_total\S* (\d+)/m.exec(text)![1])
  }
  return { own, open, committed }
}

/** Sends the commands in one write. An error becomes its first word. */
async function pipelined(redis: Redis, commands: readonly Words[]): Promise<unknown[]> {
  const pipeline = redis.pipeline()
  for (const [name, ...args] of commands) pipeline.call(name as string, ...args)
  return (await pipeline.exec())!.map(([error, reply]) =>
    error === null ? reply : error.message.split(' ')[0],
  )
}

describe('a pipeline in database 0', () => {
  const { own, open, committed } = useCluster({ settings: { message_timeout: '30s' } })
  const increment = "return redis.call('incr', KEYS[1])"
  const writers: Readonly<Record<string, (key: string) => readonly Words[]>> = {
    commands: key => [['INCR', key]],
    scripts: key => [['EVAL', increment, 1, key]],
    'scripts with undeclared keys': key => [['EVAL', "return redis.call('incr', ARGV[1])", 1, 'other', key]],
    transactions: key => [['MULTI'], ['INCR', key], ['EXEC']],
  }

  for (const [kind, write] of Object.entries(writers))
    it(`of ${kind} is seen in order by the pipeline of another node's client`, async () => {
      const [counters, rounds] = [keys(kind, 12), scale(8, 30)]
      const [writer, reader] = [open(0), open(1)]
      let isWriting = true
      const writing = (async () => {
        for (let round = 0; round < rounds; round++) await pipelined(writer, counters.flatMap(write))
      })().finally(() => (isWriting = false))
      while (isWriting) {
        // Each counter is incremented after the one before it, and is read first.
        const values = (
          await pipelined(
            reader,
            counters.toReversed().map(key => ['GET', key]),
          )
        ).map(Number)
        assert.deepEqual(
          values,
          values.toSorted((a, b) => a - b),
        )
      }
      await writing
      assert.deepEqual(new Set(await reader.mget(counters)), new Set([`${rounds}`]))
    })

  it('shares a transaction among what arrives together, and none for one shard', async () => {
    const redis = open()
    await redis.ping()
    const first = await committed()
    await pipelined(
      redis,
      keys('{tag}', 50).map(key => ['SET', key, 1]),
    )
    assert.equal(await committed(), first)
    await pipelined(
      redis,
      keys('together', 50).map(key => ['SET', key, 1]),
    )
    // A busy node can end its turn within the pipeline.
    const count = (await committed()) - first
    assert.ok(count >= 1 && count <= 5, `${count} transactions`)
  })

  const tasks: Readonly<
    Record<string, (names: string[], words: (key: string) => Words[]) => Promise<unknown>>
  > = {
    'a Redis client': (names, words) => pipelined(open(), names.flatMap(words)),
    'a Redis client with scripts': (names, words) =>
      pipelined(
        open(),
        names.flatMap(key =>
          words(key).map(each => ['EVAL', 'return redis.call(unpack(ARGV))', 1, key, ...each]),
        ),
      ),
    'the TypeScript client': names => {
      const pipeline = own.admin.pipeline()
      for (const key of names) pipeline.set(key, 1).incr(key).append(key, 'x'.repeat(10_000)).del(key)
      return pipeline.run()
    },
  }
  for (const [index, [sender, send]] of Object.entries(tasks).entries())
    for (const tag of ['', '{one}'])
      it(`of ${sender} shows a watch every change${tag && ' in one shard'}`, async () => {
        const prefix = `${tag}steps${index}`
        const names = keys(prefix, 24)
        const watcher = own.admin.watch({ prefix })
        await watcher.ready()
        await send(names, key => [
          ['SET', key, 1],
          ['INCR', key],
          ['APPEND', key, 'x'.repeat(10_000)],
          ['DEL', key],
        ])
        const seen = new Map(names.map(key => [key, [] as string[]]))
        let count = 0
        const reading = (async () => {
          for await (const { key, kind, value } of watcher) {
            seen.get(key)!.push(`${kind} ${value?.slice(0, 2) ?? ''}`)
            count++
          }
        })()
        await eventually('the watch has all changes', 20_000, () => count >= 4 * names.length).finally(() =>
          watcher.close(),
        )
        await reading
        for (const changes of seen.values())
          assert.deepEqual(changes, ['set 1', 'set 2', 'set 2x', 'delete '])
      })

  /** The changes that a watch sees until `send` has ended. */
  async function changesOf(prefix: string, send: () => Promise<unknown>): Promise<string[]> {
    const watcher = own.admin.watch({ prefix })
    await watcher.ready()
    await send()
    // The read waits until the shard has applied a batch that wrote the key.
    await own.admin.get(`${prefix}a`)
    await own.admin.set(`${prefix}end`, 1)
    const changes: string[] = []
    for await (const { key, kind } of watcher) {
      if (key === `${prefix}end`) break
      changes.push(`${kind} ${key.slice(prefix.length)}`)
    }
    return changes
  }

  it('shows a watch every change while the scripts of another client run in its shard', async () => {
    const [others, rounds] = [[open(0), open(1), open(2)], scale(15, 60)]
    const changes = await changesOf('{busy}:', async () => {
      let isSending = true
      const scripts = others.map(async redis => {
        while (isSending) await redis.eval("return redis.call('incr', KEYS[1])", 1, '{busy}count')
      })
      for (let i = 0; i < rounds; i++) await own.admin.pipeline().set('{busy}:a', 1).del('{busy}:a').run()
      isSending = false
      await Promise.all(scripts)
    })
    assert.deepEqual(changes, Array.from({ length: rounds }, () => ['set a', 'delete a']).flat())
  })

  it('shows a watch one change of a key that one command names twice', async () => {
    const changes = await changesOf('{twice}:', () =>
      pipelined(open(), [
        ['MSET', '{twice}:a', 1, '{twice}:b', 2, '{twice}:a', 3],
        ...keys('beside', 16).map(key => ['SET', key, 1]),
      ]),
    )
    assert.deepEqual(changes.sort(), ['set a', 'set b'])
  })

  it('fails only the commands that are wrong', async () => {
    const replies = await pipelined(open(), [
      ['SET', 'e1', 'a'],
      ['LPUSH', 'e1', 'b'],
      ['SET', 'e2', 'a', 'EX', 'soon'],
      ['EVALSHA', 'f'.repeat(40), 1, 'e3'],
      ['EVAL', "redis.call('set', KEYS[1], 'x'); error('stop')", 1, 'e4'],
      ['SET', 'e1', 'c', 'NX'],
      ['SET', 'e5', 'x'.repeat(9 * 2 ** 20)],
      ['RENAME', 'e1', 'e6'],
      ['MGET', 'e1', 'e2', 'e6'],
    ])
    assert.deepEqual(replies, [
      'OK',
      'WRONGTYPE',
      'ERR',
      'NOSCRIPT',
      'ERR',
      null,
      'ERR',
      'OK',
      [null, null, 'a'],
    ])
  })

  it('meets no limit of transactions', async () => {
    const redis = open()
    const [large, value] = [keys('large', 24), 'x'.repeat(2 ** 19)]
    await pipelined(
      redis,
      large.map(key => ['RPUSH', key, value]),
    )
    await redis.hset('wide', Object.fromEntries(keys('field', 20_000).map(field => [field, 1])))
    const loop = "local n = 0 for i = 1, 3e6 do n = n + 1 end return redis.call('incrby', KEYS[1], n)"
    const replies = await pipelined(redis, [
      ...large.flatMap(key => [
        ['INCR', `${key}:n`],
        ['LINDEX', key, 0],
        ['LPOP', key],
      ]),
      ['HKEYS', 'wide'],
      ['EVAL', loop, 1, 'sum'],
      ['GET', 'sum'],
    ])
    const sizes = replies.map(reply => (typeof reply === 'number' ? reply : (reply as string).length))
    assert.deepEqual(sizes, [...large.flatMap(() => [1, value.length, value.length]), 20_000, 3e6, 7])
  })

  it('publishes in order, and each message after the writes before it', async () => {
    const [subscriber, reader, redis] = [open(1), open(2), open(0)]
    const seen: Promise<string>[] = []
    subscriber.on('message', (_, key) => seen.push(reader.get(key).then(value => `${key} ${value}`)))
    await subscriber.subscribe('news')
    const script = "redis.call('set', KEYS[1], 1) redis.call('publish', 'news', KEYS[1])"
    const forms = (key: string): Words[][] => [
      [
        ['SET', key, 1],
        ['PUBLISH', 'news', key],
      ],
      [['EVAL', script, 1, key]],
      [
        ['EVAL', "redis.call('set', KEYS[1], 1)", 1, key],
        ['PUBLISH', 'news', key],
      ],
      [['EVAL', script.replace("'publish'", 'ARGV[1]'), 1, key, 'publish']],
      [['MULTI'], ['SET', key, 1], ['PUBLISH', 'news', key], ['EXEC']],
    ]
    const names = keys('published', 120)
    // The node knows the scripts by the second pipeline.
    for (const half of [names.slice(0, 60), names.slice(60)])
      await pipelined(
        redis,
        half.flatMap((key, i) => forms(key)[(i >> 2) % 5]!),
      )
    await eventually('all messages arrive', 30_000, () => seen.length === names.length)
    assert.deepEqual(
      await Promise.all(seen),
      names.map(key => `${key} 1`),
    )
  })

  it('is not failed by the WATCH of a transaction in it', async () => {
    const redis = open()
    await redis.watch('watched')
    const replies = await pipelined(redis, [
      ['SET', 'watched', 1],
      ['SET', 'w1', 1],
      ['MULTI'],
      ['SET', 'w2', 1],
      ['EXEC'],
      ['MGET', 'w1', 'w2'],
    ])
    assert.deepEqual([replies[4], replies[5]], [null, ['1', null]])
  })

  it('fails only the writes that add data to a full database', async () => {
    const redis = open()
    await redis.mset(keys('full', 64).flatMap(key => [key, 'x'.repeat(65_536)]))
    await own.admin.admin.changeDatabase({ database: 0, maxBytes: 2n ** 20n })
    await eventually('the database is full', 30_000, async () => {
      const replies = await pipelined(
        redis,
        keys('more', 16).map(key => ['SET', key, 1]),
      )
      return replies.every(reply => reply === 'OOM')
    })
    const replies = await pipelined(redis, [
      ['SET', 'f1', 1],
      ['STRLEN', 'full:1'],
      ['DEL', 'full:2'],
      ['SET', 'f2', 1],
    ])
    assert.deepEqual(replies, ['OOM', 65_536, 1, 'OOM'])
  })
})

describe('a pipeline that meets an unavailable shard', () => {
  const { own, open } = useCluster({ nodes: 2, settings: { message_timeout: '2s', replication_factor: '1' } })

  it('fails only the commands of that shard, before and after its node is known to be down', async () => {
    const redis = open()
    const shards = await eventually('the shards are spread', 60_000, async () => {
      await own.cluster.balanced()
      const { shards } = await own.admin.admin.status({})
      return shards.some(({ leader }) => leader === 'node2') && shards
    })
    const isLost = (key: string) => shards[shardOf(key)]!.leader === 'node2'
    await redis.ping()
    await own.cluster.nodes[1]!.stop()
    for (const prefix of ['early', 'late']) {
      const names = keys(prefix, 40)
      const replies = await pipelined(
        redis,
        names.flatMap(key => [
          ['INCR', key],
          ['GET', key],
        ]),
      )
      assert.ok(names.some(isLost) && !names.every(isLost))
      assert.deepEqual(
        replies,
        names.flatMap(key => (isLost(key) ? ['ERR', 'ERR'] : [1, '1'])),
      )
    }
    // Clients send a whole pipeline again after CLUSTERDOWN, so they get it only if that repeats no write.
    const [lost, healthy] = [true, false].map(
      wanted => keys('retry', 40).find(key => isLost(key) === wanted)!,
    ) as [string, string]
    const repliesTo = (...commands: Words[]) => pipelined(redis, commands)
    assert.deepEqual(await repliesTo(['INCR', lost]), ['CLUSTERDOWN'])
    assert.deepEqual(await repliesTo(['INCR', lost], ['GET', healthy]), ['CLUSTERDOWN', null])
    assert.deepEqual(await repliesTo(['GET', lost], ['INCR', healthy]), ['ERR', 1])
    assert.deepEqual(await repliesTo(['INCR', healthy], ['GET', lost]), [2, 'ERR'])
    await own.cluster.nodes[1]!.start()
  })
})

describe('a pipeline under access rules', () => {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-order-'))
  const [policy, secret] = [join(directory, 'policy.csv'), join(directory, 'secret')]
  writeFileSync(
    policy,
    'p, anonymous, key:open*, read\np, anonymous, key:open*, write\np, anonymous, cluster, admin\n',
  )
  writeFileSync(secret, 'the secret of the nodes')
  const { open } = useCluster({ nodes: 1, settings: { acl_policy_file: policy, peer_secret_file: secret } })
  after(() => rmSync(directory, { recursive: true }))

  it('fails only the commands on denied keys, also in scripts', async () => {
    const script = "return redis.call('set', ARGV[1], 1)"
    const replies = await pipelined(open(), [
      ['SET', 'open1', 1],
      ['SET', 'closed', 1],
      ['EVAL', script, 1, 'open2', 'closed'],
      ['EVAL', script, 1, 'open3', 'open4'],
      ['MGET', 'open1', 'open4'],
    ])
    assert.deepEqual(replies.with(2, replies[2] !== 'OK'), ['OK', 'NOPERM', true, 'OK', ['1', '1']])
  })
})

describe('with redis_unordered_pipelines, a pipeline', () => {
  const { open, committed } = useCluster({ nodes: 1, settings: { redis_unordered_pipelines: 'true' } })

  it('needs no transaction, and keeps the order of each key', async () => {
    const names = keys('loose', 100)
    const replies = await pipelined(
      open(),
      names.flatMap(key => [
        ['INCR', key],
        ['INCR', key],
      ]),
    )
    assert.deepEqual([replies, await committed()], [names.flatMap(() => [1, 2]), 0])
  })

  it('still commits its scripts across shards together and in order', async () => {
    const script = "redis.call('set', KEYS[2], 1) return redis.call('incr', KEYS[1])"
    const others = keys('across', 60).filter(key => shardOf(key) !== shardOf('count'))
    const replies = await pipelined(
      open(),
      others.map(key => ['EVAL', script, 2, 'count', key]),
    )
    assert.deepEqual(
      replies,
      others.map((_, i) => i + 1),
    )
    assert.ok((await committed()) < others.length / 4)
  })
})
