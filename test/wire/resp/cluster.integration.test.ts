import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { type Cluster, startCluster } from '../../../src/testing.ts'
import { ownPort } from '../../../src/tools/bench/own-process.ts'
import { RedisConnection } from '../../core/commands/redis/real-redis.ts'
import { until } from '../grpc/harness.ts'

const names = Array.from({ length: 400 }, (_, i) => `user:${i}`).sort()
const hasOneReplica = process.env.TEST_REMOTE_SHARDS === '1'
const call = (connection: RedisConnection, line: string) => connection.call(line.split(' '))

/** Scans to the end; `pageOf` gets the cursor and the number of the page. */
async function scanAll(pageOf: (cursor: string, page: number) => Promise<unknown>): Promise<string[]> {
  const seen: string[] = []
  for (let cursor = '0', page = 0; page === 0 || cursor !== '0'; page++) {
    assert.ok(page < 100, 'the scan does not end')
    const [next, items] = (await pageOf(cursor, page)) as [string, string[]]
    assert.ok(/^\d+$/.test(next) && Number.isSafeInteger(Number(next)), next)
    cursor = next
    seen.push(...items.filter(name => name.startsWith('user:')))
  }
  return seen.sort()
}

describe('Redis clients of three nodes', () => {
  let cluster: Cluster
  const clusterPorts: number[] = []
  const opened: RedisConnection[] = []
  let all: [RedisConnection, RedisConnection, RedisConnection]
  const open = async (port: number) => {
    opened.push(await RedisConnection.open(port))
    return opened.at(-1)!
  }
  const openNode = (i: number) => open(Number(cluster.addresses[i]!.split(':')[1]))

  before(async () => {
    for (let i = 0; i < 3; i++) clusterPorts.push(await ownPort())
    // Each node reads its settings when it is added, and needs its own cluster port.
    const settings = {
      redis_cluster_port: `${clusterPorts[0]}`,
      advertise_client_addr: '127.0.1.1',
      replication_factor: hasOneReplica ? '1' : '3',
    }
    cluster = await startCluster({ nodes: 1, shardCount: 4, settings })
    for (const port of clusterPorts.slice(1)) {
      settings.redis_cluster_port = `${port}`
      await cluster.add()
    }
    await cluster.settled(90_000)
    all = [await openNode(0), await openNode(1), await openNode(2)]
    const pairs = names.map(name => `${name} 1`).join(' ')
    assert.equal(await call(all[0], `MSET ${pairs}`), 'OK')
    assert.equal(await call(all[0], `HSET big ${pairs}`), names.length)
  })
  after(async () => {
    for (const connection of opened) connection.close()
    await cluster.stop()
  })

  it('continue a scan on any node, also inside MULTI', async () => {
    for (const head of ['SCAN', 'HSCAN big']) {
      assert.deepEqual(
        await scanAll((cursor, page) => call(all[page % 3]!, `${head} ${cursor} COUNT 70`)),
        names,
      )
      const inTransaction = async (cursor: string, page: number) => {
        const replies = await Promise.all(
          ['MULTI', `${head} ${cursor} COUNT 70`, 'EXEC'].map(line => call(all[page % 3]!, line)),
        )
        return (replies[2] as unknown[])[0]
      }
      assert.deepEqual(await scanAll(inTransaction), names)
    }
  })

  it('get CROSSSLOT for a transaction over several slots, but only on the cluster port', async () => {
    const lines = ['MULTI', 'SET a{3} 1', 'SET a{b} 1', 'DEL a{3} a{b}', 'EXEC']
    const run = async (node: RedisConnection, sent: string[]) =>
      (await Promise.all(sent.map(line => call(node, line)))).at(-1)
    assert.deepEqual(await run(all[0], lines), ['OK', 'OK', 2])
    const nodes = await Promise.all(clusterPorts.map(open))
    // The two slots are in one shard, so one node accepts both commands.
    await until('the leader rejects EXEC', async () => {
      const replies = await Promise.all(nodes.map(node => run(node, lines.toSpliced(3, 1))))
      assert.ok(!replies.some(Array.isArray))
      return replies.some(reply => String(reply).startsWith('-CROSSSLOT'))
    })
  })

  it('get the peer address of every node, because they connected to one', async () => {
    const connection = await open(clusterPorts[0]!)
    for (const line of ['CLUSTER SLOTS', 'CLUSTER SHARDS', 'CLUSTER NODES']) {
      const hosts = JSON.stringify(await call(connection, line)).match(/127\.0\.\d+\.\d+/g)
      assert.deepEqual(new Set(hosts), new Set(['127.0.0.1']), line)
    }
  })

  it('see each key on exactly one cluster port, or in a scan on at least one', async () => {
    const nodes = await Promise.all(clusterPorts.map(open))
    const each = (line: string) => Promise.all(nodes.map(node => call(node, line)))
    // Leaders are still spreading out after the start.
    await until(
      'the nodes share the keys',
      async () => {
        const keys = (await each('KEYS user:*')) as string[][]
        const scanned = await Promise.all(
          nodes.map(node => scanAll(cursor => call(node, `SCAN ${cursor} COUNT 70`))),
        )
        const sizes = (await each('DBSIZE')) as number[]
        const infos = (await each('INFO keyspace')).map(info => Number(/keys=(\d+)/.exec(String(info))?.[1]))
        const random = (await each('RANDOMKEY')) as string[]
        return (
          [keys.flat(), [...new Set(scanned.flat())]].every(
            found => String(found.sort()) === String(names),
          ) &&
          sizes.reduce((a, b) => a + b) === names.length + 1 &&
          sizes.every((size, i) => size > 0 && size === infos[i] && [...keys[i]!, 'big'].includes(random[i]!))
        )
      },
      90_000,
    )
    assert.match(
      String(await call(nodes[0]!, 'CLUSTER INFO')),
      /cluster_slots_ok:16384\r\n.*cluster_slots_fail:0\r/s,
    )
  })

  it('get real numbers from INFO and OBJECT, or none', async () => {
    assert.match(String(await call(all[1], 'INFO keyspace')), /^db0:keys=401,expires=0,avg_ttl=0\r$/m)
    for (const key of ['user:1', 'user:2', 'big']) await call(all[0], `EXPIRE ${key} 1000`)
    assert.match(String(await call(all[1], 'INFO keyspace')), /^db0:keys=401,expires=3\r$/m)
    assert.match(JSON.stringify(await call(all[1], 'OBJECT IDLETIME big')), /not tracked/)
    await call(all[1], 'CONFIG RESETSTAT')
    await call(all[1], 'PING')
    assert.match(String(await call(all[1], 'INFO stats')), /^total_commands_processed:2\r$/m)
  })

  it('abort a transaction whose missing key was created and deleted, and no other', async () => {
    const [a, b] = all
    const exec = async (...lines: string[]) =>
      (await Promise.all(['MULTI', ...lines, 'EXEC'].map(line => call(a, line)))).at(-1)
    for (const [written, body, expected] of [
      ['{t}k', 'DEL {t}x', null],
      ['{t}k', 'PING', null],
      ['{t}k', 'FLUSHALL', null],
      ['{t}other', 'DEL {t}x', [0]],
      ['{t}other', 'PING', ['PONG']],
    ] as const) {
      await call(a, 'WATCH {t}k')
      await call(b, `SET ${written} 1`)
      await call(b, `DEL ${written}`)
      assert.deepEqual(await exec(body), expected, `${written}, ${body}`)
    }
  })

  it('get real replica counts from WAIT, and keep watches and cursors, while a node restarts', {
    skip: hasOneReplica,
  }, async () => {
    const [a, b, c] = all
    assert.deepEqual([await call(a, 'WAIT 2 0'), await call(b, 'WAITAOF 1 2 0')], [2, [1, 2]])
    const [cursor, firstPage] = (await call(c, 'SCAN 0 COUNT 30')) as [string, string[]]
    // Between them, these hash tags reach all four shards, so the leader of at least one changes.
    const tags = ['a', 'b', 'c', 'd']
    const watchers = await Promise.all(tags.map(() => openNode(0)))
    for (const [i, tag] of tags.entries()) await call(watchers[i]!, `WATCH {${tag}}k`)

    await cluster.nodes[2]!.stop()
    await call(a, 'SET {a}n 1')
    await until('every shard has a leader', async () => (await call(a, 'WAIT 1 1000')) === 1, 30_000)
    assert.equal(await call(a, 'WAIT 2 100'), 1)
    for (const [i, tag] of tags.entries()) {
      const replies = await Promise.all(
        ['MULTI', `DEL {${tag}}x`, 'EXEC'].map(line => call(watchers[i]!, line)),
      )
      assert.deepEqual(replies[2], [0])
    }
    const rest = await scanAll((next, page) => call(a, `SCAN ${page === 0 ? cursor : next} COUNT 70`))
    assert.deepEqual([...firstPage.filter(name => name !== 'big'), ...rest].sort(), names)

    const waiting = call(b, 'WAIT 2 0')
    await cluster.nodes[2]!.start()
    assert.equal(await waiting, 2)
  })
})
