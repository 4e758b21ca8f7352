/** The slow log through every protocol and every reader, with users and rules. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { connect as connectTcp } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { Redis } from 'ioredis'
import type { SlowLogJson } from '../../../../src/base/api/json/slow-calls.ts'
import { viewHeader } from '../../../../src/base/api/slow-calls.ts'
import { type Client, connect } from '../../../../src/client/client.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { slowlogSubcommand } from '../../../../src/tools/cli/cluster/slowlog.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { lineFor } from '../../../../src/tools/cli/server/user-add.ts'
import { fetchSchema } from '../../../../src/wire/kafka/records/fetch.ts'
import { produceSchema } from '../../../../src/wire/kafka/records/produce.ts'
import { freePort } from '../../../support/cluster-node.ts'
import { fakeShell } from '../../../tools/cli/fake-cluster.ts'
import { RawKafkaClient } from '../../../wire/kafka/raw-client.ts'
import { batchOf } from '../../../wire/kafka/records/batches.ts'

const rules = `
p, anonymous, *, read
p, anonymous, *, write
p, anonymous, *, produce
p, anonymous, *, consume
p, anonymous, *, admin
p, mona, cluster, read
p, mona, key:open*, read
p, rita, *, write
`
const password = 'correct-horse'
const portOf = (address: string) => Number(address.split(':')[1])

async function cli(address: string, ...words: string[]): Promise<string> {
  const shell = fakeShell()
  await runCli([...words, '--node', address], shell, [slowlogSubcommand])
  return shell.stdout.text() + shell.stderr.text()
}

describe('the slow log of a node that logs every call', () => {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-slow-log-'))
  let cluster: Cluster
  let client: Client
  let redis: Redis
  let address: string
  const read = (user?: string, query = '') =>
    fetch(`http://${address}/slowlog${query}`, {
      headers: user === undefined ? {} : { authorization: `Basic ${btoa(`${user}:${password}`)}` },
    })
  const linesOf = async (user?: string) =>
    ((await (await read(user)).json()) as SlowLogJson).calls
      .map(({ protocol, command, key, error }) => [protocol, command, key ?? '-', error ?? 'ok'].join(' '))
      .reverse()

  before(async () => {
    const hash = lineFor('', password)
    const files = {
      users_file: `rita${hash}\nmona${hash}`,
      acl_policy_file: rules,
      peer_secret_file: 'a secret that only nodes know',
    }
    for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text)
    const paths = Object.fromEntries(Object.keys(files).map(name => [name, join(directory, name)]))
    const loggerheadPort = await freePort()
    const settings = { ...paths, loggerhead_write_port: String(loggerheadPort) }
    cluster = await startCluster({ nodes: 1, shardCount: 2, settings })
    address = cluster.addresses[0]!
    client = await connect(address)
    await client.streams.create('orders')
    redis = new Redis(portOf(address), '127.0.0.1')
    await redis.slowlog('RESET')
    await redis.config('SET', 'slowlog-log-slower-than', '0')

    await client.set('open:grpc', 'secret')
    await client.produce('orders', 'secret')
    await assert.rejects(client.incr('open:grpc'))
    await fetch(`http://${address}/kv/closed:http`, { method: 'PUT', body: 'secret' })
    await fetch(`http://${address}/kv/web-ui`, { headers: { [viewHeader]: '1' } })
    await redis.eval('return ARGV[1]', 1, 'closed:redis', 'secret')
    await redis.multi().set('open:multi', 'secret').exec()
    await redis.blpop('open:none', 0.01)
    await redis.echo('secret')
    const socket = connectTcp(portOf(address), '127.0.0.1')
    const kafka = new RawKafkaClient(socket)
    const topicWith = <Partition>(each: Partition) => ({ topics: [{ name: 'orders', partitions: [each] }] })
    await kafka.call(produceSchema, {
      acks: -1,
      ...topicWith({ partition: 0, records: batchOf(['secret']) }),
    })
    await kafka.call(fetchSchema, topicWith({ partition: 0, fetchOffset: 0, partitionMaxBytes: 1_000 }), 12)
    socket.destroy()
    const loggerhead = connectTcp(loggerheadPort, '127.0.0.1').end('SAVE cars secret 1 2\n')
    await once(loggerhead.resume(), 'close')
    await redis.config('SET', 'slowlog-log-slower-than', '-1')
  })
  after(async () => {
    redis?.disconnect()
    await client?.close()
    await cluster?.stop()
    rmSync(directory, { recursive: true })
  })

  it('has each call of each protocol once, without values', async () => {
    assert.deepEqual(await linesOf(), [
      'redis CONFIG - ok',
      'grpc SET open:grpc ok',
      'grpc PRODUCE orders ok',
      'grpc INCR open:grpc NOT_INTEGER',
      'http SET closed:http ok',
      'redis EVAL closed:redis ok',
      'redis MULTI - ok',
      'redis EXEC - ok',
      'redis ECHO - ok',
      'kafka PRODUCE orders ok',
      'kafka CONSUME orders ok',
      'loggerhead GEO.SAVE cars ok',
    ])
    assert.doesNotMatch(await (await read()).text(), /secret/)
  })

  it('filters and sorts before it limits, for HTTP, the client and the CLI alike', async () => {
    const { calls } = await client.slowLog()
    const slowest = calls.toSorted((a, b) => b.durationUs - a.durationUs).map(({ id }) => id)
    const idsOf = (log: unknown) => (log as SlowLogJson).calls.map(({ id }) => id)
    const readers = [
      async (options: Record<string, string>) =>
        idsOf(await (await read(undefined, `?${new URLSearchParams(options)}`)).json()),
      async (options: Record<string, string>) => {
        const flags = Object.entries(options).map(([name, value]) => `--${name}=${value}`)
        return idsOf(JSON.parse(await cli(address, 'slowlog', '-o', 'json', ...flags)))
      },
      async ({ since, limit = '100', ...rest }: Record<string, string>) =>
        idsOf(await client.slowLog({ ...rest, limit: Number(limit), since: new Date(since ?? 0) })),
    ]
    const sinceMs = calls[2]!.timeMs
    const recent = calls.filter(({ timeMs }) => timeMs >= sinceMs).map(({ id }) => id)
    const long = calls.filter(({ durationUs }) => durationUs >= 2_000).map(({ id }) => id)
    for (const ids of readers) {
      assert.deepEqual(await ids({ sort: 'duration', limit: '3' }), slowest.slice(0, 3))
      assert.deepEqual(await ids({ since: new Date(sinceMs).toISOString() }), recent)
      assert.deepEqual(await ids({ min: '2ms' }), long)
      assert.deepEqual(await ids({ min: '1h' }), [])
    }
    for (const query of ['?sort=size', '?min=500', '?since=soon'])
      assert.equal((await read(undefined, query)).status, 400)
    assert.match(await cli(address, 'slowlog', '--min', '500'), /--min: "500" is not a duration/)
    assert.equal((await client.admin.slowLog({ limit: 2 })).calls.length, 2)
    await assert.rejects(client.admin.slowLog({ limt: 2 } as never), /unknown field limt/)
    await assert.rejects(client.admin.slowLog({ minUs: 2 } as never), TypeError)
  })

  it('shows a name only to a user who may see it, and nothing without a right on the cluster', async () => {
    const named = (await linesOf('mona')).map(line => line.split(' ')[2]).filter(key => key !== '-')
    assert.deepEqual(named, ['open:grpc', 'open:grpc'])
    assert.equal((await read('rita')).status, 403)
    const rita = await connect({ addresses: [address], user: 'rita', password })
    await assert.rejects(rita.slowLog(), { code: 'DENIED' }).finally(() => rita.close())
    const mona = new Redis(portOf(address), '127.0.0.1', { username: 'mona', password })
    const replies = [await mona.call('SLOWLOG', 'EXPLAIN', -1), await mona.call('SLOWLOG', 'GET', -1)]
    mona.disconnect()
    assert.match(String(replies[0]), /open:grpc/)
    assert.doesNotMatch(String(replies), /closed|orders|cars|secret/)
  })

  it('gives Redis clients the six fields that they expect, and the parts under the same ID', async () => {
    const entries = (await redis.call('SLOWLOG', 'GET', -1)) as unknown[][]
    assert.ok(entries.every(({ length }) => length === 6))
    const [id, , durationUs, words, from] = entries.findLast(entry => entry[5] === 'grpc')!
    assert.deepEqual(words, ['SET', 'open:grpc'])
    assert.match(String(from), /^127\.0\.0\.1:\d+$/)
    const explained = (await redis.call('SLOWLOG', 'EXPLAIN', -1)) as unknown[][]
    const fields = explained.find(each => each[1] === id)!
    const times = fields.filter((_, i) => String(fields[i - 1]).endsWith('_us')) as number[]
    assert.deepEqual([times[0], times.slice(1).reduce((sum, us) => sum + us)], [durationUs, durationUs])
  })

  it('is the same through the client, the CLI and HTTP', async () => {
    const json = (await (await read(undefined, '?limit=3')).json()) as SlowLogJson
    assert.deepEqual(JSON.parse(await cli(address, 'slowlog', '--limit', '3', '-o', 'json')), json)
    const { calls } = await client.slowLog({ limit: 3, node: 'node1' })
    assert.deepEqual(
      calls.map(({ id, key, partsUs }) => [id, key, partsUs]),
      json.calls.map(({ id, key, parts_us }) => [id, key, parts_us]),
    )
    assert.match(await cli(address, 'slowlog'), /node1 +grpc +SET +"open:grpc" +ok +[\d.]+ +\w+=[\d.]+/)
  })

  it('rejects an unknown node and a limit out of range', async () => {
    assert.match(await cli(address, 'slowlog', '--of', 'nobody'), /nobody is not a member/)
    assert.equal((await read(undefined, '?limit=1025')).status, 400)
    await assert.rejects(client.slowLog({ limit: 1_025 }), { code: 'INVALID_ARGUMENT' })
  })
})

describe('the slow log of a cluster', () => {
  it('gets the leader’s account of a forwarded call, also of one that fails', async t => {
    const cluster = await startCluster({ nodes: 2, shardCount: 1, settings: { slowlog_threshold: '20ms' } })
    const clients = cluster.addresses.map(each => new Redis(portOf(each), '127.0.0.1'))
    t.after(async () => {
      for (const each of clients) each.disconnect()
      await cluster.stop()
    })
    const script = "for i = 1, 1e7 do end redis.call('INCR', KEYS[1]) error('no')"
    for (const each of clients) await assert.rejects(each.eval(script, 1, 'k'))
    const { calls } = JSON.parse(await cli(cluster.addresses[0]!, 'slowlog', '-o', 'json')) as SlowLogJson
    const scripts = calls.filter(({ command }) => command === 'EVAL')
    assert.deepEqual(scripts.map(({ node_id }) => node_id).sort(), ['node1', 'node2'])
    for (const { parts_us } of scripts) assert.ok(parts_us.execution > 0)
  })
})
