import '../../../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { after, before, describe, it, type TestContext } from 'node:test'
import { type Client, connect } from '../../../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { Nodes } from '../../../../src/tools/cli/core/connection.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { deadlineMs, exported, start } from './pair.ts'

describe('a copy between clusters', () => {
  let clusters: Cluster[]
  let source: Client
  let target: Client
  before(async () => {
    clusters = await Promise.all([2, 1].map(shardCount => startCluster({ nodes: 1, shardCount })))
    ;[source, target] = (await Promise.all(clusters.map(each => connect(each.addresses)))) as [Client, Client]
  })
  after(async () => {
    await Promise.all([source?.close(), target?.close()])
    await Promise.all(clusters.map(each => each.stop()))
  })
  const cli = (t: TestContext, ...args: string[]) =>
    start(t, { ROUNDHOUSE_NODE: clusters[1]!.addresses[0]! }, ...args)
  const run = (t: TestContext, ...flags: string[]) =>
    cli(t, 'import', `roundhouse://${clusters[0]!.addresses[0]}`, ...flags)
  const textOf = async (ended: ReturnType<typeof run>['ended']) => Object.values(await ended).join(' ')
  const members = Array.from({ length: 1_100 }, (_, i) => `${i}`.padEnd(600, '.'))

  it('has a dry run that writes nothing, and finds what the destination rejects', async t => {
    for (const key of ['small', 'untouched']) await source.set(key, '1')
    await source.run('SET', 'session', '1', 'EX', 9_000)
    await source.sadd('large', ...members)
    for (const id of ['van', 'bus']) await source.run('GEO.SAVE', 'fleet', id, 1, 1)
    await source.streams.create('orders', { retentionMs: '1d', retentionBytes: 2 ** 30 })
    await source.produce('orders', 'a')
    const before = await exported(t, clusters[1]!.addresses[0]!)
    assert.match(
      await textOf(run(t, '--dry-run').ended),
      /^0 .*would copy 4 keys, 1 stream with up to 1 record/s,
    )
    const mirror = cli(t, 'mirror', '--from', clusters[0]!.addresses[0]!, '--dry-run')
    assert.match(await textOf(mirror.ended), /^0 stream orders: 1 partition, up to 1 record/)
    assert.deepEqual(await exported(t, clusters[1]!.addresses[0]!), before)
    assert.deepEqual(await target.run('DATABASE.SIZES'), [])
    await target.set('own', '1')
    assert.match(await textOf(run(t, '--dry-run').ended), /^1 .*the destination has 1 key in database 0/s)
    await target.del('own')
  })

  it('keeps the deletions and settings of clients, and copies a key again that has expired', async t => {
    await source.run('SET', 'brief', '1', 'PX', 3_000)
    const running = run(t, '--follow')
    await running.prints(/^following/m)
    await target.del('small', 'session', 'large', 'untouched')
    await target.run('GEO.DELETE', 'fleet', 'van')
    await target.streams.change('orders', { retentionMs: '2d' })
    await target.run('PEXPIREAT', 'brief', 1)
    for (const key of ['small', 'brief']) await source.set(key, '2')
    await source.run('SET', 'session', '2', 'EX', 90_000)
    await source.sadd('large', 'more')
    for (const id of ['van', 'bus']) await source.run('GEO.SAVE', 'fleet', id, 2, 2)
    await eventually('the expired key', deadlineMs, async () => (await target.get('brief')) === '2')
    const text = await textOf(running.stop())
    assert.match(text, /^1 .*not imported: 3 keys written in the destination .* or deleted there/s)
    assert.match(text, /not imported: geo namespace "fleet": .*"van".* or deleted it/)
    assert.match(text, /not imported: the setting retention_ms of orders, which a client has changed here/)
    const { retentionMs, retentionBytes } = await target.streams.describe('orders')
    assert.deepEqual(
      [
        await target.run('KEYS', '*'),
        await target.run('GEO.GET', 'fleet', 'van'),
        retentionMs,
        retentionBytes,
      ],
      [['brief'], null, 2 * 86_400_000, 2 ** 30],
    )

    assert.match(await textOf(run(t, '--overwrite').ended), /^0 /)
    assert.deepEqual(
      [await target.dbsize(), (await target.streams.describe('orders')).retentionMs],
      [5, 2 * 86_400_000],
    )
    await source.run('FLUSHALL')
  })

  it('keeps what a client writes between its read and its write', async t => {
    await source.streams.change('orders', { retentionBytes: 2 ** 31 })
    for (const id of ['van', 'cab']) await source.run('GEO.SAVE', 'fleet', id, 3, 3)
    await source.run('GEO.DELETE', 'fleet', 'bus')
    const { run: send, call } = Nodes.prototype
    const waiting = new Set(['van', 'cab', 'bus', 'orders'])
    t.mock.method(Nodes.prototype, 'run', async function (this: Nodes, ...args: Parameters<typeof send>) {
      const words = args.flat().map(String)
      const id =
        words.some(each => /^GEO.(SAVE|DELETE)$/.test(each)) && words.find(each => waiting.delete(each))
      if (id) await target.run('GEO.SAVE', 'fleet', id, 9, 9)
      return await send.apply(this, args)
    })
    t.mock.method(Nodes.prototype, 'call', async function (this: Nodes, ...args: Parameters<typeof call>) {
      const { retentionBytes } = args[3] as { retentionBytes?: bigint }
      if (retentionBytes === 2n ** 31n && waiting.delete('orders'))
        await target.streams.change('orders', { retentionMs: '3d' })
      return await call.apply(this, args)
    })
    const text = await textOf(run(t, '--overwrite', '--vanished', 'delete').ended)
    const { retentionMs, retentionBytes } = await target.streams.describe('orders')
    const objects = await Promise.all(['van', 'cab', 'bus'].map(id => target.run('GEO.GET', 'fleet', id)))
    assert.deepEqual([objects, retentionMs, retentionBytes], [['9 9', '9 9', '9 9'], 3 * 86_400_000, 2 ** 31])
    assert.match(text, /^1 .*not imported: geo namespace "fleet": .*a client has written/s)
  })

  it('compacts the copy of a compacted stream that has gained partitions', async t => {
    await source.streams.create('table', { compactAfterMs: '1m' })
    await source.streams.change('table', { partitions: 2, force: true })
    assert.match(await textOf(run(t, '--stream', 'table').ended), /^0 /)
    const { partitions, compactAfterMs } = await target.streams.describe('table')
    assert.deepEqual([partitions, compactAfterMs], [2, 60_000])
  })

  it('skips a gap of a mirror without deleting the records before it', async t => {
    const mirror = (...flags: string[]) =>
      textOf(
        cli(t, 'mirror', '--from', clusters[0]!.addresses[0]!, '--streams', 'log', '--once', ...flags).ended,
      )
    for (const client of [source, target]) await client.streams.create('log')
    await target.produce('log', 'own')
    for (const value of ['a', 'b', 'c']) await source.produce('log', value)
    await source.streams.truncate('log', { partition: 0, before: 3 })
    assert.match(await mirror('--skip-gaps'), /^0 0 records copied.*2 offsets skipped/)
    await source.produce('log', 'd')
    assert.match(await mirror('--skip-gaps'), /^0 1 record copied/)
    await source.produce('log', 'e')
    assert.match(await mirror(), /^0 1 record copied/)
    const lines = (await exported(t, clusters[1]!.addresses[0]!)).map(line => JSON.parse(line)[0])
    assert.deepEqual(
      lines
        .filter(line => line.stream === 'log' && 'offset' in line)
        .map(({ offset, value }) => `${offset} ${value}`)
        .sort(),
      ['0 own', '3 d', '4 e'],
    )
  })
})
