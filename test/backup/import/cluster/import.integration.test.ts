import '../../../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { after, before, describe, it, type TestContext } from 'node:test'
import { Record } from '../../../../src/base/gen/log/v1/log.ts'
import { StreamsClient } from '../../../../src/base/gen/roundhouse/v1/streams.ts'
import { type Client, connect } from '../../../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { Nodes } from '../../../../src/tools/cli/core/connection.ts'
import { lineFor } from '../../../../src/tools/cli/server/user-add.ts'
import { CertificateDirectory } from '../../../base/net/tls/certificates.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { RawMember } from '../../../wire/kafka/groups/raw-member.ts'
import { RawKafkaClient } from '../../../wire/kafka/raw-client.ts'
import { deadlineMs, start } from './pair.ts'

const arrives = (read: () => Promise<unknown>, expected: unknown) =>
  eventually('the change', deadlineMs, async () => assert.deepEqual(await read(), expected) ?? true)

describe('an import from a cluster', () => {
  let from: Cluster
  let to: Cluster
  let source: Client
  let target: Client
  let nodes: Nodes
  before(async () => {
    ;[from, to] = await Promise.all([
      startCluster({ nodes: 1, shardCount: 4 }),
      startCluster({ nodes: 1, shardCount: 2 }),
    ])
    ;[source, target] = await Promise.all([connect(from.addresses), connect(to.addresses)])
    nodes = new Nodes(from.addresses, 30_000, new AbortController().signal)
  })
  after(async () => {
    nodes?.close()
    await Promise.all([source?.close(), target?.close()])
    await Promise.all([from?.stop(), to?.stop()])
  })

  const run = (t: TestContext, ...args: string[]) =>
    start(t, { ROUNDHOUSE_NODE: to.addresses[0]! }, 'import', `roundhouse://${from.addresses[0]}`, ...args)
  const succeeds = async (ended: ReturnType<typeof run>['ended']) => {
    const { exit, out, err } = await ended
    assert.equal(exit, 0, out + err)
  }
  const rangeOf = async (client: Client, stream: string) =>
    (await client.streams.describe(stream)).parts.map(({ start, end }) => [start, end])

  it('rejects itself, a URL with a password, and a destination with other data', async t => {
    const env = { ROUNDHOUSE_NODE: to.addresses[0]! }
    const errorOf = async (url: string) => (await start(t, env, 'import', url).ended).err
    assert.match(await errorOf(`roundhouse://${to.addresses[0]}`), /the source is the destination/)
    const withPassword = await errorOf('roundhouse://ada:secret@127.0.0.1:1')
    assert.ok(withPassword.includes('ROUNDHOUSE_FROM_PASSWORD') && !withPassword.includes('secret'))
    await target.streams.create('own')
    await target.produce('own', 'record')
    await target.run('GEO.SAVE', 'fleet', 'own', 5, 5)
    assert.match((await run(t).ended).err, /streams with records and geo objects.*--overwrite/)
  })

  it('follows flushes, expiry and the settings of streams, and deletes only what it has copied', async t => {
    await target.set('own', '1')
    await Promise.all(Array.from({ length: 1_200 }, (_, i) => source.set(`key:${i}`, '1')))
    await source.run('GEO.SAVE', 'fleet', 'van', 1, 1)
    await source.run('GEO.FENCE.CREATE', 'fleet', 'depot', 'events', 'BOX', 0, 0, 2, 2)
    await source.run('GEO.FENCE.CREATE', 'empty', 'dock', 'events', 'CIRCLE', 0, 0, 9)
    for (const name of ['orders', 'remade', 'deleted']) {
      await source.streams.create(name)
      await source.produce(name, 'old')
    }
    // The source may be the destination of an earlier import.
    await (await nodes.inDatabase(15)).run('SET', ['roundhouse:import:earlier', '1'])
    const running = run(t, '--follow', '--overwrite', '--vanished', 'delete')
    await running.prints(/^following/m)
    assert.equal(await target.dbsize(), 1_201)
    const last = await connect({ addresses: to.addresses, database: 15 })
    assert.equal(await last.get('roundhouse:import:earlier').finally(() => last.close()), null)

    await source.run('FLUSHALL')
    await source.run('HSET', 'hash', 'brief', '1', 'long', '1', 'lasting', '1')
    await source.run('HPEXPIRE', 'hash', 300, 'FIELDS', 1, 'brief')
    await source.run('HEXPIRE', 'hash', 9_000, 'FIELDS', 1, 'long')
    await source.run('GEO.SAVE', 'fleet', 'van', 1, 1.5, 'EX', 9_000)
    await source.streams.delete('deleted')
    await source.streams.delete('remade')
    await source.streams.create('remade', { partitions: 2, partitioner: 'murmur2' })
    const kafkaConfigs = { configs: { 'max.message.bytes': '5000', 'compression.type': 'lz4' } }
    const settings = { name: 'orders', partitions: 2, retentionMs: 86_400_000n, kafkaConfigs }
    await nodes.call('write', StreamsClient, streams => streams.change, settings)
    await arrives(async () => ((await target.run('KEYS', '*')) as string[]).sort(), ['hash', 'own'])
    await arrives(async () => Object.keys(await target.hgetall('hash')).sort(), ['lasting', 'long'])
    await arrives(
      () => rangeOf(target, 'orders'),
      [
        [0, 1],
        [0, 0],
      ],
    )
    assert.equal((await target.streams.describe('orders')).retentionMs, null)
    assert.deepEqual(await target.geo.fences('fleet'), [])
    await succeeds(running.stop())

    assert.equal((await target.streams.describe('orders')).retentionMs, 86_400_000)
    for (const space of ['fleet', 'empty'])
      assert.deepEqual(await target.geo.fences(space), await source.geo.fences(space))
    const { exit, out } = await run(t, '--compare').ended
    assert.equal(exit, 1)
    assert.deepEqual(out.split('\n').slice(0, -2), [
      'extra key "own"',
      'extra stream "own"',
      'extra geo object "own": in fleet',
    ])
  })

  it('copies and compares only the selected keys and streams', async t => {
    const other = await startCluster({ nodes: 1, shardCount: 2 })
    t.after(() => other.stop())
    const env = { ROUNDHOUSE_NODE: other.addresses[0]! }
    const selection = ['--prefix', 'ha', '--exclude', 'hat', '--stream', 'orders']
    await source.set('hat', '1')
    for (const flags of [[], ['--compare']])
      await succeeds(
        start(t, env, 'import', `roundhouse://${from.addresses[0]}`, ...selection, ...flags).ended,
      )
    await source.del('hat')
    const copy = await connect({ addresses: other.addresses })
    const found = [
      await copy.run('KEYS', '*'),
      (await copy.streams.list()).map(({ name }) => name),
      await copy.run('GEO.LIST'),
    ]
    await copy.close()
    assert.deepEqual(found, [['hash'], ['orders'], []])
  })

  it('resumes a completed import only on request, and repairs what the source has deleted meanwhile', async t => {
    await Promise.all([
      target.del('own'),
      target.streams.delete('own'),
      target.run('GEO.DELETE', 'fleet', 'own'),
    ])
    await source.produce('orders', 'lost', { partition: 0 })
    await source.streams.truncate('orders', { partition: 0, before: 2 })
    await source.run('GEO.DELETE', 'fleet', 'van')
    await source.geo.deleteFence('empty', 'dock')
    await source.streams.delete('remade')
    await source.streams.create('remade')
    await source.produce('remade', 'third', { partition: 0 })
    assert.match((await run(t).ended).err, /this import was completed.*--overwrite/)
    await succeeds(run(t, '--overwrite', '--vanished', 'delete').ended)
    assert.deepEqual((await rangeOf(target, 'orders'))[0], [2, 2])
    await succeeds(run(t, '--compare').ended)
  })

  it('accepts what compaction may remove, but not a lost tombstone or a record that is not due', async t => {
    const create = async (name: string, settings: object, ...sides: number[][]) => {
      // Offset 1 is the tombstone of offset 0, and offset 3 supersedes offset 2.
      const all = [
        ['a', '1'],
        ['a', ''],
        ['b', '1'],
        ['b', '2'],
      ].map(([key, value]) =>
        Record.fromPartial({
          key: Buffer.from(key!),
          value: Buffer.from(value!),
          timestampMs: BigInt(Date.now()),
        }),
      )
      for (const [i, client] of [source, target].entries()) {
        await client.streams.create(name, settings)
        const [records, offsets] = [sides[i]!.map(at => all[at]!), sides[i]!.map(BigInt)]
        const request = { name, partition: 0, offset: name === 'early' ? offsets[0]! : 0n, records, offsets }
        const side = new Nodes([from, to][i]!.addresses, 30_000, new AbortController().signal)
        await side.call('write', StreamsClient, streams => streams.copy, request).finally(() => side.close())
      }
      t.after(() => Promise.all([source, target].map(client => client.streams.delete(name))))
    }
    await create('compacted', { compactAfterMs: '1h' }, [0, 1, 2, 3], [3])
    await create('alive', { compactAfterMs: '1h' }, [0, 1, 3], [0, 3])
    await create('gap', {}, [2, 3], [3])
    await create('early', { retentionMs: '1d' }, [2, 3], [3])
    assert.deepEqual((await run(t, '--compare').ended).out.split('\n').slice(0, -2), [
      'different stream "alive": record 0 of partition 0',
      'different stream "early": partition 0 has offsets 3 to 4 instead of 2 to 4',
      'different stream "gap": record 2 of partition 0',
    ])
  })

  it('lists the differences in records, settings, offsets, geo objects and fences', async t => {
    for (const [i, client] of [source, target].entries()) {
      await client.produce('remade', `record ${i}`, { partition: 0 })
      await client.run('GROUP.RESET', 'g', (await client.streams.describe('remade')).id, 0, i)
      await client.run('GEO.SAVE', 'ships', 'ferry', 1, 1, 'EX', 9_000 + 9_000 * i)
    }
    await target.streams.change('orders', { retentionMs: null })
    await target.geo.deleteFence('fleet', 'depot')
    const { exit, out } = await run(t, '--compare').ended
    assert.equal(exit, 1)
    assert.deepEqual(
      out
        .split('\n')
        .slice(0, -2)
        .filter(line => !line.includes('"events"')),
      [
        'different stream "orders": its retention or compaction',
        'different stream "remade": record 1 of partition 0',
        'different group "g": its offset in remade/0',
        'different geo object "ferry": in ships',
        'missing fence "depot"',
      ],
    )
    const rejected = await run(t, '--overwrite').ended
    assert.match(`${rejected.exit} ${rejected.err}`, /^1 .*remade\/0.*record 1 differs/s)
  })
})

it('an import lets a Kafka group start the added partitions that it had not noticed at their first record', async t => {
  const clusters = await Promise.all([0, 1].map(() => startCluster({ nodes: 1, shardCount: 1 })))
  const [from, to] = clusters.map(({ addresses }) => addresses[0]!) as [string, string]
  const [source, kafka] = await Promise.all([connect(from), RawKafkaClient.connect(to)])
  t.after(async () => {
    kafka.close()
    await source.close()
    await Promise.all(clusters.map(each => each.stop()))
  })
  const { id } = await source.streams.create('grown', { partitions: 2 })
  await source.run('GROUP.RESET', 'stopped', id, 0, 0)
  await source.streams.change('grown', { partitions: 3 })
  await source.produce('grown', 'unread', { partition: 2 })
  const args = ['import', `roundhouse://${from}`, '--stream', 'grown']
  const { exit, err } = await start(t, { ROUNDHOUSE_NODE: to }, ...args).ended
  assert.equal(exit, 0, err)
  assert.equal(await new RawMember(kafka, 'stopped', ['grown']).offsets([1, 2]), 'grown/1=-1 grown/2=0')
})

it('an import after a completed one deletes no stream, and only what the source loses after its start', async t => {
  const clusters = await Promise.all([2, 1].map(shardCount => startCluster({ nodes: 1, shardCount })))
  const [from, to] = clusters.map(({ addresses }) => addresses[0]!) as [string, string]
  const source = await connect(from)
  t.after(() => source.close().then(() => Promise.all(clusters.map(each => each.stop()))))
  const run = (...args: string[]) =>
    start(t, { ROUNDHOUSE_NODE: to }, 'import', `roundhouse://${from}`, ...args)
  const { id } = await source.streams.create('orders')
  await source.streams.create('events', { partitions: 2 })
  for (const name of ['before', 'during']) {
    await source.set(name, '1')
    await source.streams.create(name)
    await source.run('GROUP.RESET', name, id, 0, 0)
    await source.run('GEO.SAVE', 'fleet', name, 1, 1)
    await source.run('GEO.FENCE.CREATE', 'other', name, 'events', 'CIRCLE', 0, 0, 9)
  }
  const remove = async (name: string) => {
    await source.del(name)
    await source.streams.delete(name)
    await source.run('GROUP.DELETE', name)
    await source.run('GEO.DELETE', 'fleet', name)
    await source.geo.deleteFence('other', name)
  }
  assert.equal((await run().ended).exit, 0)
  await remove('before')
  const running = run('--follow', '--overwrite')
  await running.prints(/^following/m)
  await remove('during')
  const { exit, err } = await running.stop()
  assert.match(`${exit} ${err}`, /^1 .*not imported: stream during: .*the source no longer has it/s)
  assert.deepEqual((await run('--compare').ended).out.split('\n').slice(0, -2), [
    'extra key "before"',
    'extra stream "before"',
    'extra stream "during"',
    'extra group "before"',
    'extra group "during"',
    'extra geo object "before": in fleet',
    'extra fence "before"',
  ])
})

it('an import keeps the geo objects that clients write, and stops at a flush of its source', async t => {
  const clusters = await Promise.all([2, 1].map(shardCount => startCluster({ nodes: 1, shardCount })))
  const [from, to] = clusters.map(({ addresses }) => addresses[0]!) as [string, string]
  const [source, target] = await Promise.all([connect(from), connect(to)])
  t.after(() =>
    Promise.all([source.close(), target.close()]).then(() => Promise.all(clusters.map(each => each.stop()))),
  )
  const run = (...args: string[]) =>
    start(t, { ROUNDHOUSE_NODE: to }, 'import', `roundhouse://${from}`, ...args)
  const ids = ['changed', 'deleted', 'untouched']
  const objects = () => Promise.all(ids.map(id => target.run('GEO.GET', 'fleet', id)))
  for (const id of ids) await source.run('GEO.SAVE', 'fleet', id, 1, 1)
  await source.set('key', '1')
  const running = run('--follow')
  await running.prints(/^following/m)
  for (const id of ['changed', 'deleted']) await target.run('GEO.SAVE', 'fleet', id, 5, 5)
  await source.run('GEO.DELETE', 'fleet', 'deleted')
  for (const id of ['changed', 'untouched']) await source.run('GEO.SAVE', 'fleet', id, 2, 2)
  const expected = [...(await objects()).slice(0, 2), await source.run('GEO.GET', 'fleet', 'untouched')]
  const { exit, err } = await running.stop()
  assert.match(`${exit} ${err}`, /^1 .*not imported: geo namespace "fleet": a client has written "changed"/s)
  assert.deepEqual(await objects(), expected)

  const again = run('--follow', '--overwrite')
  await again.prints(/^following/m)
  assert.deepEqual(await objects(), [expected[2], expected[1], expected[2]])
  await source.run('FLUSHALL')
  const flushed = await again.ended
  assert.match(`${flushed.exit} ${flushed.err}`, /^1 .*it was flushed, and lacks keys .* such as "key"/s)
  assert.equal(await target.get('key'), '1')
})

it('an import uses the certificates and the password of each side, and leaves their audit streams alone', async t => {
  const secured = async (password: string) => {
    const directory = new CertificateDirectory('node1', 'admin:root')
    const file = (name: string) => directory.file(name)
    // Each of these users lacks one of the rights.
    const rights = { keys: 'key@*:*, read', objects: 'geo:*, read', streams: 'stream:*, consume' }
    const partial = Object.keys(rights).flatMap(user =>
      Object.entries({ ...rights, [user]: 'key:*, read', status: 'cluster, read' }).map(
        ([, right]) => `p, ${user}, ${right}\n`,
      ),
    )
    const users = ['ops', ...Object.keys(rights)].map(user => lineFor(user, password))
    writeFileSync(file('users'), users.join('\n'), { mode: 0o600 })
    writeFileSync(
      file('policy.csv'),
      [
        ...['read', 'write', 'admin', 'produce', 'consume'].map(action => `p, ops, *, ${action}\n`),
        ...partial,
      ].join(''),
    )
    const settings = { users_file: file('users'), acl_policy_file: file('policy.csv'), audit_stream: 'audit' }
    const tls = { ca: file('ca.crt'), node: directory.of('node1'), admin: directory.of('root') }
    const cluster = await startCluster({ nodes: 1, shardCount: 2, settings, tls })
    const client = await connect({ addresses: cluster.addresses, tls: directory.of('root') })
    t.after(() => client.close().then(() => cluster.stop()))
    const flags = (prefix: string) =>
      Object.entries(directory.of('root')).flatMap(([name, path]) => [`--${prefix}tls-${name}-path`, path])
    return { address: cluster.addresses[0]!, client, flags }
  }
  const [from, to] = [await secured('old password'), await secured('new password')]
  await from.client.set('key', 'first')
  await from.client.produce('default', 'record')
  const run = (password: string, flag: string, user = 'ops') => {
    const env = { ROUNDHOUSE_NODE: to.address, ROUNDHOUSE_USER: 'ops', ROUNDHOUSE_PASSWORD: 'new password' }
    const login = { ROUNDHOUSE_FROM_USER: user, ROUNDHOUSE_FROM_PASSWORD: password }
    const flags = [flag, ...from.flags('from-'), ...to.flags('')]
    return start(t, { ...env, ...login }, 'import', `roundhouse://${from.address}`, ...flags)
  }
  assert.notEqual((await run('wrong', '--follow').ended).exit, 0)
  for (const user of ['keys', 'objects', 'streams']) {
    const { exit, err } = await run('old password', '--compare', user).ended
    assert.match(`${user} ${exit} ${err}`, /^\w+ 1 .*must be able to read all keys, geo objects and streams/s)
  }
  const running = run('old password', '--follow')
  await running.prints(/^following/m)
  await from.client.set('key', 'second')
  const { exit, err } = await running.stop()
  assert.deepEqual([exit, await to.client.get('key')], [0, 'second'], err)
  assert.match(err, /not imported: the stream audit/)
  const compared = await run('old password', '--compare').ended
  assert.equal(compared.exit, 0, compared.out + compared.err)
})
