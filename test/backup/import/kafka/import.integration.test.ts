/** `import kafka://` from the Kafka port of another cluster. broker.soak.test.ts uses Kafka itself. */
import '../../../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { it } from 'node:test'
import { gzipSync } from 'node:zlib'
import { StreamsClient } from '../../../../src/base/gen/roundhouse/v1/streams.ts'
import { connect } from '../../../../src/client/entry.ts'
import { startCluster } from '../../../../src/testing.ts'
import { Nodes } from '../../../../src/tools/cli/core/connection.ts'
import { lineFor } from '../../../../src/tools/cli/server/user-add.ts'
import { errorCodes } from '../../../../src/wire/kafka/errors.ts'
import { offsetCommitSchema, offsetFetchSchema } from '../../../../src/wire/kafka/groups/schemas.ts'
import { batchAt, batchAttributes } from '../../../../src/wire/kafka/records/batch-format.ts'
import { fetchSchema } from '../../../../src/wire/kafka/records/fetch.ts'
import { CertificateDirectory } from '../../../base/net/tls/certificates.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { RawProducer } from '../../../wire/kafka/producers/raw-producer.ts'
import { batchOf, recordsOf, sealed } from '../../../wire/kafka/records/batches.ts'
import { deadlineMs, start } from '../cluster/pair.ts'
import { batchAtOffset } from './logs.ts'
import { pairOf, sideOf } from './pair.ts'

it('an import from Kafka keeps records, offsets, gaps, configs and groups, and follows changes', async t => {
  const { source, target, run, exits, names } = await pairOf(t)
  await source.create('orders', { 'retention.ms': '3600000', 'segment.ms': '5000' }, 2)
  await source.create('stamped', { 'message.timestamp.type': 'LogAppendTime' })
  for (const name of ['paid', 'emptied']) await source.create(name)
  await source.send(
    'orders',
    batchOf([
      {
        key: '',
        value: null,
        headers: [
          ['h', null],
          ['h', ''],
        ],
      },
      { key: '\xff', value: '', timestampMs: 0 },
    ]),
  )
  await source.send('orders', batchOf(['a'.repeat(500), 'b'], { attributes: 1, compress: gzipSync }), 1)
  for (const name of ['stamped', 'emptied']) await source.send(name, batchOf(['a', 'b']))
  await source.client.streams.truncate('emptied', { partition: 0, before: 2 })
  const producer = new RawProducer(source.kafka, 'paid')
  await producer.init()
  for (const [i, outcome] of (['commit', 'abort', 'commit', 'abort'] as const).entries())
    assert.deepEqual([await producer.fill(i), await producer.end(outcome)], ['NONE', 'NONE'])
  const partitions = [
    { partitionIndex: 1, committedOffset: 1, committedMetadata: 'note', committedLeaderEpoch: 7 },
  ]
  await source.kafka.call(
    offsetCommitSchema,
    { groupId: 'büro', topics: [{ name: 'orders', partitions }] },
    8,
  )

  assert.match(
    await exits(0, '--dry-run'),
    /^topic orders: 2 partitions, up to 4 records$.*^would copy 4 topics with up to 10 records, and 2 groups$/ms,
  )
  const ledgers = await connect({ addresses: [target.address], database: 15 })
  assert.deepEqual([await names(), await ledgers.dbsize().finally(() => ledgers.close())], [[], 0])

  const following = run('--follow')
  await following.prints(/^following: .* 0 records waiting, 8 written/m)
  await source.create('late')
  await source.send('late', batchOf(['new']))
  await source.client.streams.change('orders', { partitions: 3 })
  await source.send('orders', batchOf(['added']), 2)
  assert.match(await exits(0, '--finish'), /^up to date after 10 records/)
  assert.equal((await following.ended).exit, 0)

  for (const [name, partition] of [
    ['orders', 0],
    ['orders', 1],
    ['orders', 2],
    ['stamped', 0],
    ['paid', 0],
    ['emptied', 0],
    ['late', 0],
  ] as const)
    assert.deepEqual(
      await target.fetch(name, partition),
      await source.fetch(name, partition),
      `${name}/${partition}`,
    )
  assert.deepEqual(
    (await target.fetch('paid')).records.slice(0, 2).map(({ offset }) => offset),
    [0, 2],
  )
  const { retentionMs, partitioner } = await target.client.streams.describe('orders')
  assert.deepEqual([retentionMs, partitioner], [3_600_000, 'murmur2'])
  const { topics } = await target.kafka.call(offsetFetchSchema, { groupId: 'büro' }, 7)
  assert.deepEqual(topics[0]!.partitions, [
    { partitionIndex: 1, committedOffset: 1, committedLeaderEpoch: -1, metadata: 'note', errorCode: 0 },
  ])
  assert.match(await exits(0, '--compare'), /^compared 10 records: no differences/)

  await source.send('late', batchOf([{ value: 'same', timestampMs: 1 }]))
  await target.send('late', batchOf([{ value: 'same', timestampMs: 2 }]))
  assert.match(await exits(1, '--compare'), /^different stream "?late"?: record 1 of partition 0$/m)
  assert.match(await exits(1), /this import was completed/)
  assert.match(await exits(1, '--overwrite'), /^not imported: stream late: .*record 1 differs/m)
})

it('an import from Kafka copies its selection, fails at an open transaction, and keeps a vanished topic on request', async t => {
  const { source, target, run, exits, names } = await pairOf(t)
  for (const name of ['a1', 'a2', 'b', 'c']) await source.create(name)
  await target.client.streams.create('unrelated')
  await target.client.produce('unrelated', 'ours')
  const producer = new RawProducer(source.kafka, 'b')
  await producer.init()
  await producer.fill(1)
  const selection = ['--prefix', 'a', '--exclude', 'a2', '--stream', 'b']
  assert.match(await exits(1, ...selection), /^not imported: stream b: .*open Kafka transaction/m)
  assert.deepEqual(await names(), ['a1', 'b', 'unrelated'])
  assert.match(await exits(1, '--prefix', 'c*', '--dry-run'), /--prefix "c\*" matches no topic/)
  await producer.end('commit')
  await exits(0, ...selection, '--overwrite')
  await exits(0, ...selection, '--compare')

  const following = run('--stream', 'c', '--follow')
  await source.send('c', batchOf(['only copy']))
  await following.prints(/^following/m)
  await eventually('the copy', deadlineMs, async () => (await target.fetch('c')).highWatermark === 1)
  assert.equal((await following.stop()).exit, 0)
  await source.client.streams.delete('c')
  await exits(0, '--stream', 'c', '--overwrite', '--vanished', 'keep')
  assert.equal((await target.fetch('c')).records[0]!.value, 'only copy')
  const same = await start(t, { ROUNDHOUSE_NODE: source.address }, 'import', `kafka://${source.address}`)
    .ended
  assert.match(same.err, /the source is the destination/)
})

it('an import from Kafka deletes nothing that the source has lost, until --vanished delete says so', async t => {
  const { source, target, run, exits } = await pairOf(t)
  const topics = ['gone', 'recreated', 'truncated', 'overtaken']
  for (const name of topics) {
    await source.create(name)
    await source.send(name, batchOf(['a', 'b']))
  }
  await source.create('aged', { 'retention.ms': '3600000' })
  await source.send('aged', batchOf([{ value: 'a', timestampMs: 1_000 }, 'b']))
  const valuesOf = async (name: string) => (await target.fetch(name)).records.map(({ value }) => value).join()
  const failed = (output: string) =>
    Array.from(output.matchAll(/^not imported: stream (\w+):/gm), ([, name]) => name).sort()
  await run('--follow').prints(/^following/m)
  for (const name of ['gone', 'recreated']) await source.client.streams.delete(name)
  await source.create('recreated')
  await source.send('recreated', batchOf(['new']))
  for (const name of ['truncated', 'aged'])
    await source.client.streams.truncate(name, { partition: 0, before: 1 })
  const output = await exits(1, '--finish')
  assert.deepEqual(failed(output), ['gone', 'recreated'])
  assert.match(output, /^not imported: the truncation of truncated/m)
  assert.equal(await valuesOf('aged'), 'b')

  await source.send('overtaken', batchOf(['c', 'd']))
  await source.client.streams.truncate('overtaken', { partition: 0, before: 3 })
  assert.deepEqual(failed(await exits(1, '--overwrite', '--vanished', 'keep')), ['overtaken', 'recreated'])
  assert.deepEqual(await Promise.all(topics.map(valuesOf)), ['a,b', 'a,b', 'a,b', 'a,b'])
  await exits(0, '--overwrite', '--vanished', 'delete')
  assert.deepEqual(await Promise.all(topics.map(valuesOf)), ['a,b', 'new', 'b', 'd'])
})

it('an import from Kafka copies batches that are too large to pass on whole', async t => {
  const { source, exits } = await pairOf(t)
  await source.create('many', { 'max.message.bytes': '20000000' })
  await source.send('many', batchOf(['first']))
  await source.send(
    'many',
    batchOf(new Array<string>(25_000).fill('x'), { attributes: 1, compress: gzipSync }),
  )
  await source.send('many', batchOf(['last']))
  assert.match(await exits(0), /after 25,002 records/)
  assert.match(await exits(0, '--compare'), /compared 25,?002 records/)
})

it('an import from Kafka fails instead of turning on a retention that would overtake a group', async t => {
  const { source, target, exits } = await pairOf(t)
  const bytesMax = 64 * 2 ** 20
  await source.create('wide', { 'retention.bytes': String(bytesMax) })
  const batch = batchOf(['x'.repeat(1_000_000)], { attributes: 1, compress: gzipSync })
  for (let i = 0; i < 140; i++) await source.send('wide', batch)
  // The copy is then larger than its source, as with LogAppendTime.
  await source.client.streams.change('wide', { compression: 'uncompressed' })
  await source.commit('slow', 'wide', 3)
  assert.match(
    await exits(1),
    /wide\/0.* would delete offsets 3 to \d+ here, which the group "slow" has not read/,
  )
  assert.equal((await target.client.streams.describe('wide')).retentionBytes, null)
  await source.commit('slow', 'wide', 139)
  await exits(0, '--overwrite')
  assert.equal((await target.client.streams.describe('wide')).retentionBytes, bytesMax)
})

it('an import from Kafka is complete, and its groups continue, after retention has removed leading aborted records', async t => {
  const { source, target, exits } = await pairOf(t)
  await source.create('failed', { 'retention.ms': '3600000' })
  const producer = new RawProducer(source.kafka, 'failed')
  await producer.init()
  for (const number of [0, 1])
    assert.deepEqual([await producer.fill(number), await producer.end('abort')], ['NONE', 'NONE'])
  await source.commit('reader', 'failed', 0)
  await exits(0)
  const isTrimmed = async () => (await target.client.streams.describe('failed')).parts[0]!.start === 2
  await eventually('retention', deadlineMs, isTrimmed)
  await exits(0, '--compare')
  const fetchFirst = async () => {
    const topics = [{ name: 'failed', partitions: [{ partition: 0, fetchOffset: 0 }] }]
    return (await target.kafka.call(fetchSchema, { topics })).topics[0]!.partitions[0]!
  }
  assert.equal((await fetchFirst()).errorCode, 0)
  await target.send('failed', batchOf(['next', 'last']))
  const { offset, value } = recordsOf((await fetchFirst()).records)[0]!
  assert.deepEqual([offset, value], [2, 'next'])
  await target.client.streams.truncate('failed', { partition: 0, before: 3 })
  assert.equal((await fetchFirst()).errorCode, errorCodes.OFFSET_OUT_OF_RANGE)
})

it('an import from Kafka does not keep a key whose tombstone the source has removed meanwhile', async t => {
  const { source, target, exits } = await pairOf(t)
  await source.create('table', { 'cleanup.policy': 'compact', 'delete.retention.ms': '1' })
  await source.sendOld('table', 0, { gone: 'a', kept: 'b' })
  await source.commit('reader', 'table', 2)
  await exits(0)
  await source.sendOld('table', 2, { gone: null, last: 'c' })
  const keysAt = async (side: typeof source) => (await side.fetch('table')).records.map(({ key }) => key)
  await eventually('compaction', deadlineMs, async () => !(await keysAt(source)).includes('gone'))
  const output = await exits(0, '--overwrite', '--vanished', 'delete')
  assert.deepEqual(await keysAt(target), ['kept', 'last'])
  assert.match(output, /table must be copied again/)
  await exits(0, '--compare')
})

it('an import from Kafka copies a stream again that was deleted in the destination', async t => {
  const { source, target, run, exits } = await pairOf(t)
  for (const name of ['deleted', 'remade']) {
    await source.create(name)
    await source.send(name, batchOf(['a', 'b']))
    await source.commit('reader', name, 1)
  }
  await run('--follow').prints(/^following/m)
  for (const name of ['deleted', 'remade']) await target.client.streams.delete(name)
  await target.create('remade')
  await exits(0, '--finish')
  assert.match(await exits(0, '--compare'), /compared 4 records/)
})

it('an import from Kafka logs in over TLS, and names a wrong setting', async t => {
  const files = new CertificateDirectory('node1', 'admin:root')
  const ca = files.file('ca.crt')
  writeFileSync(files.file('users'), lineFor('ada', 'secret'), { mode: 0o600 })
  writeFileSync(files.file('policy.csv'), 'p, ada, stream:*, consume\n')
  const settings = { users_file: files.file('users'), acl_policy_file: files.file('policy.csv') }
  const tls = { ca, node: files.of('node1'), admin: files.of('root') }
  const [source, target] = await Promise.all([
    startCluster({ nodes: 1, shardCount: 1, tls, settings }),
    sideOf(t),
  ])
  t.after(() => source.stop())
  const run = async (scheme: string, password: string, ...flags: string[]) => {
    const env = {
      ROUNDHOUSE_NODE: target.address,
      ROUNDHOUSE_FROM_USER: 'ada',
      ROUNDHOUSE_FROM_PASSWORD: password,
    }
    const { exit, err } = await start(
      t,
      env,
      'import',
      `${scheme}://${source.addresses[0]}`,
      '--dry-run',
      ...flags,
    ).ended
    return `${exit === 0 ? 'done' : 'failed'}: ${err}`
  }
  const [trusting, plain] = [
    ['--from-tls-ca-path', ca],
    ['--from-sasl-mechanism', 'PLAIN'],
  ] as const
  assert.match(await run('kafkas', 'secret', ...trusting, ...plain), /^done/)
  assert.match(await run('kafkas', 'wrong', ...trusting, ...plain), /^failed.*rejected the user or password/s)
  assert.match(
    await run('kafkas', 'secret', ...trusting, plain[0], 'SCRAM-SHA-512'),
    /^failed.*does not offer SCRAM-SHA-512.* PLAIN/s,
  )
  assert.match(await run('kafkas', 'secret', ...trusting), /^failed.*--from-sasl-mechanism/s)
  assert.match(await run('kafkas', 'secret', ...plain), /^failed.*unknown CA/s)
  assert.match(await run('kafka', 'secret', ...plain), /^failed.*may require TLS/s)
})

it('CopyBatches appends each batch once, at its offset, and nothing of an invalid request', async t => {
  const target = await sideOf(t)
  const nodes = new Nodes([target.address], deadlineMs, new AbortController().signal)
  t.after(() => nodes.close())
  await target.create('t')
  const copy = async (from: number, to: number, ...batches: Buffer[]) => {
    const request = { name: 't', partition: 0, offset: BigInt(from), endOffset: BigInt(to), batches }
    return Number((await nodes.call('write', StreamsClient, each => each.copyBatches, request)).endOffset)
  }
  const [first, second] = [batchAtOffset(11, ['a', 'b']), batchAtOffset(14, ['c'])]
  for (const batches of [
    [second, first],
    [first, first],
    [first, Buffer.of(1)],
    [batchAtOffset(9, ['a'])],
    [batchAtOffset(16, ['a'])],
  ])
    await assert.rejects(copy(10, 16, ...batches), { code: 'INVALID_ARGUMENT' })
  assert.equal(await copy(10, 16, first, second), 16)
  await assert.rejects(copy(10, 16, first, second), { code: 'OFFSET_OUT_OF_RANGE' })
  const { records, highWatermark } = await target.fetch('t')
  assert.deepEqual([records.slice(0, 3).map(({ offset }) => offset), highWatermark], [[11, 12, 14], 16])
})

it('CopyBatches keeps a LogAppendTime exactly, even if it is ahead of the clock or decreases', async t => {
  const target = await sideOf(t)
  const nodes = new Nodes([target.address], deadlineMs, new AbortController().signal)
  t.after(() => nodes.close())
  await target.create('t', { 'message.timestamp.type': 'LogAppendTime' })
  const timesMs = [5_000, 4_000, 2 ** 45]
  const batches = timesMs.map((timeMs, i) => {
    const records = [{ value: 'a'.repeat(200) }, { timestampMs: 7 }]
    const batch = batchAtOffset(2 * i, records, {
      attributes: batchAttributes.appendTime | 1,
      compress: gzipSync,
    })
    batch.writeBigInt64BE(BigInt(timeMs), batchAt.maxTimestamp)
    return sealed(batch)
  })
  await nodes.call('write', StreamsClient, each => each.copyBatches, {
    name: 't',
    partition: 0,
    offset: 0n,
    endOffset: 6n,
    batches,
  })
  const { records, attributes } = await target.fetch('t')
  assert.deepEqual(
    records.map(({ timestampMs }) => timestampMs),
    timesMs.flatMap(each => [each, each]),
  )
  assert.equal(attributes, batchAttributes.appendTime)
})

it('a dry run names a topic that the user of the destination may not copy into', async t => {
  const files = new CertificateDirectory('node1', 'admin:root')
  writeFileSync(files.file('users'), lineFor('ada', 'secret'), { mode: 0o600 })
  const rules = ['*, read', '*, write', 'stream:*, consume', 'stream:allowed, admin']
  writeFileSync(files.file('policy.csv'), rules.map(rule => `p, ada, ${rule}\n`).join(''))
  const settings = { users_file: files.file('users'), acl_policy_file: files.file('policy.csv') }
  const tls = { ca: files.file('ca.crt'), node: files.of('node1'), admin: files.of('root') }
  const [source, target] = await Promise.all([
    sideOf(t),
    startCluster({ nodes: 1, shardCount: 1, tls, settings }),
  ])
  t.after(() => target.stop())
  for (const name of ['allowed', 'denied']) await source.create(name)
  const env = { ROUNDHOUSE_NODE: target.addresses[0]!, ROUNDHOUSE_USER: 'ada', ROUNDHOUSE_PASSWORD: 'secret' }
  const args = ['import', `kafka://${source.address}`, '--dry-run', '--tls-ca-path', tls.ca]
  const { exit, err } = await start(t, env, ...args).ended
  assert.deepEqual(
    [exit, err.match(/^not imported: stream \w+/gm)],
    [1, ['not imported: stream denied']],
    err,
  )
})
