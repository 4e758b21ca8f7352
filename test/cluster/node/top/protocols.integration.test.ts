/** `top` through every protocol and every reader, with users and rules, on nodes that lack most shards. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { connect as connectTcp } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { Redis } from 'ioredis'
import type { TopJson } from '../../../../src/base/api/json/top.ts'
import { shardOfSlot, slotOf } from '../../../../src/base/api/slot.ts'
import { prices } from '../../../../src/base/lib/prices.ts'
import { type Client, connect } from '../../../../src/client/client.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { topSubcommand } from '../../../../src/tools/cli/cluster/top.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { clearScreen } from '../../../../src/tools/cli/core/print.ts'
import { lineFor } from '../../../../src/tools/cli/server/user-add.ts'
import { fetchSchema } from '../../../../src/wire/kafka/records/fetch.ts'
import { produceSchema } from '../../../../src/wire/kafka/records/produce.ts'
import { portOfAddress } from '../../../support/redis-failover.ts'
import { fakeShell } from '../../../tools/cli/fake-cluster.ts'
import { RawKafkaClient } from '../../../wire/kafka/raw-client.ts'
import { batchOf } from '../../../wire/kafka/records/batches.ts'

const rules = [
  ...['read', 'write', 'produce', 'consume', 'admin'].map(action => `p, anonymous, *, ${action}`),
  'p, mona, cluster, read',
  'p, mona, key:open:*, read',
  'p, rita, *, write',
].join('\n')
const password = 'correct-horse'

/** Samples while `work` runs once. A slow machine gets longer samples, until they cover all of the work. */
async function whileSampling<Result>(
  sample: (duration: string) => Promise<Result>,
  work: () => Promise<unknown>,
  check: (result: Result) => void,
): Promise<void> {
  for (let ms = 1_000; ; ms *= 3) {
    const [result] = await Promise.all([sample(`${ms}ms`), sleep(ms / 3).then(work)])
    try {
      return check(result)
    } catch (error) {
      if (ms >= 9_000) throw error
    }
  }
}

describe('top', () => {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-top-'))
  let cluster: Cluster
  let client: Client
  let address: string
  let pool: Redis[] = []
  const as = (user?: string): Record<string, string> =>
    user === undefined ? {} : { authorization: `Basic ${btoa(`${user}:${password}`)}` }
  const request = (query: string, user?: string) =>
    fetch(`http://${address}/top?${query}`, { headers: as(user) })
  const read = async (query: string, user?: string) => (await (await request(query, user)).json()) as TopJson
  const cli = async (line: string, shell = fakeShell()) => {
    const exit = await runCli([...line.split(' '), '--node', address], shell, [topSubcommand])
    return `${shell.stdout.text()}${shell.stderr.text()}exit ${exit}`
  }

  before(async () => {
    const hash = lineFor('', password)
    const files = {
      users_file: `rita${hash}\nmona${hash}`,
      acl_policy_file: rules,
      peer_secret_file: 'a secret that only nodes know',
    }
    for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text)
    const paths = Object.fromEntries(Object.keys(files).map(name => [name, join(directory, name)]))
    cluster = await startCluster({
      shardCount: 4,
      settings: { ...paths, replication_factor: '1' },
      timeout: 120_000,
    })
    address = cluster.addresses[0]!
    client = await connect(address)
    await client.streams.create('orders', { partitions: 2 })
    pool = cluster.addresses.map(
      each => new Redis(portOfAddress(each), '127.0.0.1', { connectionName: 'pool' }),
    )
    await Promise.all(pool.map(each => each.set('large', 'x'.repeat(100_000))))
  })
  after(async () => {
    for (const each of pool) each.disconnect()
    await client?.close()
    await cluster?.stop()
    rmSync(directory, { recursive: true })
  })

  it('counts each call of each protocol once, and shows only the names that the reader may list', async t => {
    const socket = connectTcp(portOfAddress(address), '127.0.0.1')
    t.after(() => socket.destroy())
    const kafka = new RawKafkaClient(socket)
    const topicWith = <Partition>(each: Partition) => ({ topics: [{ name: 'orders', partitions: [each] }] })
    const work = async () => {
      await Promise.all([
        client.set('open:1', 'secret'),
        client.run('EVAL', 'return ARGV[1]', 2, 'script:1', 'script:2', 'secret'),
        client.atomic([['SET', 'atomic', 'secret'], { stream: 'orders', partition: 0, records: ['secret'] }]),
        client.run('GEO.SAVE', 'cars', 'secret', 1, 2),
        client.publish('news', 'secret'),
        fetch(`http://${address}/kv/http?database=2`, { method: 'PUT', body: 'secret', headers: as('rita') }),
        ...pool.map(each => each.get('open:2')),
        pool[0]!.multi().set('multi:1', 'secret').get('multi:2').exec(),
        pool[1]!.publish('news', 'secret'),
        pool[1]!.call('secret').catch(() => {}),
        pool[2]!.blpop('list', 0.01),
        kafka.call(produceSchema, { acks: -1, ...topicWith({ partition: 1, records: batchOf(['secret']) }) }),
      ])
      await kafka.call(fetchSchema, topicWith({ partition: 1, fetchOffset: 0, partitionMaxBytes: 1_000 }), 12)
    }
    const views: [by: string, user: string | undefined, expected: string][] = [
      [
        'key',
        undefined,
        'atomic w1, cars w1, http@2 w1, list w1, multi:1 w1, multi:2 r1, news w2, open:1 w1, open:2 r3, script:1 w1, script:2 w1',
      ],
      ['prefix', undefined, 'atomic w1, http@2 w1, list w1, multi:* w1, open:* r3 w1, script:* w1'],
      ['partition', undefined, 'orders/0 w1, orders/1 r1 w1'],
      ['client', undefined, '127.0.0.1 rita w1, 127.0.0.1 w5, pool r3 w3, test r1 w1'],
      [
        'command',
        undefined,
        'ATOMIC w1, BLPOP w1, CONSUME r1, EVAL w1, EXEC w1, GEO.SAVE w1, GET r3, PRODUCE w1, PUBLISH w2, SET w2',
      ],
      ['key', 'mona', 'open:1 w1, open:2 r3'],
      ['prefix', 'mona', 'open:* r3 w1'],
      ['partition', 'mona', ''],
    ]
    const summaryOf = ({ rows, duration_ms: ms }: TopJson) => {
      const count = (mark: string, rate: number) => rate > 0 && `${mark}${Math.round((rate * ms) / 1_000)}`
      const lines = rows
        .filter(({ name }) => name !== null)
        .map(({ name, database, partition, user, ...row }) => [
          `${name}${database === 0 ? '' : `@${database}`}${partition === null ? '' : `/${partition}`}`,
          user,
          count('r', row.reads_per_second),
          count('w', row.writes_per_second),
        ])
      return lines
        .map(line => line.filter(Boolean).join(' '))
        .sort()
        .join(', ')
    }
    await work()
    await whileSampling(
      duration => Promise.all(views.map(([by, user]) => read(`by=${by}&duration=${duration}`, user))),
      work,
      tops =>
        assert.deepEqual(
          tops.map(summaryOf),
          views.map(([, , expected]) => expected),
        ),
    )
    assert.equal((await request('', 'rita')).status, 403)
  })

  it('ranks by calls or bytes, narrows to a shard, and escapes names', async () => {
    const shard = shardOfSlot(slotOf(Buffer.from('large')), 4)
    await whileSampling(
      duration =>
        Promise.all([
          cli(`top -d ${duration}`),
          cli(`top --by client --sort bytes -d ${duration}`),
          client.top({ by: 'shard', shard, duration }),
        ]),
      () => Promise.all([pool[1]!.get('large'), ...pool.map(() => client.get('\x1b[2J\n'))]),
      ([keys, clients, { rows }]) => {
        assert.match(keys, /KEY\n7\d\.\d% .* node\d +"\\x1b\[2J\\n"\n/)
        assert.match(clients, /CLIENT\n100\.0% .* KiB .*"pool"\n/)
        assert.deepEqual(
          rows.map(row => [row.shard, row.share]),
          [[shard, 1]],
        )
      },
    )
  })

  it('ranks by the time that calls cost on any node or thread, and not by their waits', async t => {
    const [shop, job] = [pool[0]!, pool[1]!]
    const fields = Array.from({ length: 2_000 }, (_, i) => `f${i}`)
    await shop.mset(fields.flatMap(field => [`{a}${field}`, 'v', `{b}${field}`, 'v']))
    const subscriber = pool[2]!.duplicate()
    t.after(() => subscriber.disconnect())
    await subscriber.psubscribe(...fields.map((_, i) => `[c${i}]*`))
    const loop = 'for i = 1, ARGV[1] do end'
    const work = () =>
      Promise.all([
        job.keys('*:session:*'),
        job.publish('crowd', 'x'),
        job.sadd('set', ...fields.slice(0, 200).map(field => field.repeat(40) + Math.random())),
        job.eval(loop, 1, 'short', 200_000),
        job.eval(loop, 2, '{a}across', '{b}across', 200_000),
        client.run('EVAL_RO', loop, 1, 'long', 6_000_000),
        shop.blpop('list', 0.1),
        ...fields.slice(0, 20).map(field => shop.get(field)),
      ])
    await work()
    await whileSampling(
      duration =>
        Promise.all([
          read(`by=command&sort=time&duration=${duration}`),
          client.top({ sort: 'time', duration, limit: 100 }),
          cli(`top --by command --sort time -d ${duration}`),
        ]),
      work,
      ([commands, keys, text]) => {
        const rowOf = (name: string) => commands.rows.find(row => row.name === name)!
        const usOf = (name: string) => (rowOf(name).time_us_per_second! * commands.duration_ms) / 1_000
        const facts = JSON.stringify(commands.rows)
        for (const name of ['KEYS', 'PUBLISH', 'SADD']) assert.ok(usOf(name) > 500, facts)
        assert.ok(usOf('BLPOP') < 500 && usOf('GET') < usOf('KEYS'), facts)
        assert.deepEqual(rowOf('KEYS').called_nodes, [{ node_id: 'node2', share: 1 }])
        const costly = keys.rows
          .filter(row => row.timeUsPerSecond! * commands.duration_ms > 500_000)
          .map(row => row.name)
        for (const name of ['long', 'short', '{a}across'])
          assert.ok(costly.includes(name), JSON.stringify(keys.rows))
        assert.match(text, /TIME\/S +CALLED.*\d ms +node2 +- +- +KEYS\n/s)
      },
    )
  })

  it('counts the coordination of a write across shards as its time', async () => {
    const keys = Array.from({ length: 500 }, (_, i) => `spread:${i}`)
    await whileSampling(
      duration => read(`by=command&sort=time&duration=${duration}`),
      () => pool[0]!.mset(keys.flatMap(key => [key, 'v'])),
      ({ rows }) => {
        const row = rows.find(({ name }) => name === 'MSET')
        assert.ok(row !== undefined, JSON.stringify(rows))
        const us = row.time_us_per_second! / row.writes_per_second
        assert.ok(us >= keys.length * prices.pieceKey, `a call took ${us} µs`)
      },
    )
  })

  it('refreshes in a terminal until it is interrupted', async () => {
    const shell = fakeShell({}, true)
    const { write } = shell.stdout
    shell.stdout.write = data => {
      write(data)
      if (shell.stdout.text().split(clearScreen).length > 2) setImmediate(() => shell.controller.abort())
    }
    assert.match(await cli('top -d 100ms', shell), /over 100ms.*over 100ms.*exit 0$/s)
  })

  it('rejects invalid options', async () => {
    for (const query of [
      'by=value',
      'sort=name',
      'shard=4',
      'limit=101',
      'duration=0',
      'duration=2m',
      'duration=5',
    ])
      assert.equal((await request(query)).status, 400, query)
    assert.match(await cli('top -d 5'), /--duration: "5" is not a duration from 100ms to 1m/)
    await assert.rejects(client.admin.top({ limit: 101 }), { code: 'INVALID_ARGUMENT' })
  })

  it('names the missing nodes when most are down, and outlasts the timeout', async () => {
    for (const each of pool.slice(1)) each.disconnect()
    await Promise.all(cluster.nodes.slice(1).map(each => each.stop()))
    await whileSampling(
      duration => cli(`top --by command --timeout 900ms -d ${duration}`),
      () => pool[0]!.ping(),
      text => assert.match(text, /PING\nthe calls of node2 are missing.*node3 are missing.*exit 0$/s),
    )
  })
})
