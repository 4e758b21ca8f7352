import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { Redis } from 'ioredis'
import { Kafka, logLevel } from 'kafkajs'
import { type Client, connect } from '../../../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { errorCodes } from '../../../../src/wire/kafka/errors.ts'
import { fetchSchema } from '../../../../src/wire/kafka/records/fetch.ts'
import { metadataSchema } from '../../../../src/wire/kafka/topics/metadata.ts'
import { eventually } from '../../../support/cluster-harness.ts'
import { RawKafkaClient } from '../../../wire/kafka/raw-client.ts'
import { archived, contentOf, moment, run, start } from '../../archive/cli.ts'

describe('a rewind', () => {
  let root: string
  let directory: string
  let cluster: Cluster
  let client: Client
  let queues: Client
  let good: { time: string; content: string[] }

  const attempt = (...args: string[]) => start(cluster, ...args).ended
  const rewind = async (time: string, ...flags: string[]) =>
    JSON.parse(
      await run(cluster, 'restore', directory, '--at', time, '--rewind', '--yes', '-o', 'json', ...flags),
    )
  const idOf = async (stream: string) => (await client.streams.describe(stream)).id

  before(async () => {
    root = await mkdtemp(join(tmpdir(), 'roundhouse-rewind-'))
    directory = join(root, 'backups')
    const settings = { backup_dir: directory, backup_continuous: 'true', message_timeout: '30s' }
    cluster = await startCluster({ nodes: 1, shardCount: 4, settings })
    client = await connect({ addresses: cluster.addresses, timeout: 60_000 })
    queues = await connect({ addresses: cluster.addresses, timeout: 60_000, database: 1 })
    await archived(directory)

    await client.run('MSET', 'order:1', 'a', 'order:2', 'b', 'user:1', 'ada')
    await client.run('SET', 'order:3', 'c', 'PX', 3_600_000)
    await client.run('HSET', 'order:index', ...Array.from({ length: 1_200 }, (_, i) => `${i}`))
    await queues.run('RPUSH', 'wait', 'old')
    await queues.run('HSET', 'job:old', 'data', 'x')
    await client.geo.save('cars', 'kept', { latitude: 1, longitude: 2 })
    await client.streams.create('outbox', { partitions: 1, retentionMs: 86_400_000 })
    await client.streams.create('dropped', { partitions: 2 })
    for (const stream of ['outbox', 'outbox', 'dropped']) await client.produce(stream, 'old')
    await client.run('GROUP.RESET', 'billing', await idOf('outbox'), 0, 1)
    good = { time: await moment(), content: await contentOf(cluster) }

    await client.run('MSET', 'order:2', 'wrong', 'order:4', 'd', 'user:2', 'bob')
    await client.run('DEL', 'order:1')
    await client.run('HSET', 'order:index', 'new', 'field')
    await queues.run('FLUSHDB')
    await queues.run('RPUSH', 'wait', 'new')
    const other = await connect({ addresses: cluster.addresses, database: 7 })
    await other.run('SADD', 'order:set', 'new').finally(() => other.close())
    await client.geo.save('cars', 'kept', { latitude: 3, longitude: 4 })
    await client.geo.save('cars', 'new', { latitude: 3, longitude: 4 })
    await client.run('GEO.FENCE.CREATE', 'cars', 'zone', 'zone-events', 'CIRCLE', 50, 50, 100)
    await client.streams.delete('dropped')
    await client.produce('outbox', 'new')
    for (const group of ['billing', 'newer'])
      await client.run('GROUP.RESET', group, await idOf('outbox'), 0, 3)
  })
  after(async () => {
    await Promise.all([client?.close(), queues?.close()])
    await cluster?.stop()
    await rm(root, { recursive: true, force: true })
  })

  it('previews what it will delete, and changes nothing without a confirmation', async () => {
    const current = await contentOf(cluster)
    const { status, stdout, stderr } = await attempt('restore', directory, '--at', good.time, '--rewind')
    assert.notEqual(status, 0)
    assert.match(stderr, /use --yes/)
    for (const line of [
      /database 0: delete 2 keys \(such as .*"order:4".*\), reset 4, bring back 1/,
      /database 1: delete 0 keys, reset 1, bring back 1/,
      /database 7: delete 1 key \(such as "order:set"\)/,
      /geo objects: delete 1 object, reset 1, bring back 0/,
      /stream dropped: bring it back with 1 record/,
      /stream outbox: go from 3 to 2 records/,
      /stream zone-events: delete it/,
    ])
      assert.match(stdout, line)
    assert.deepEqual(await contentOf(cluster), current)
  })

  it('is what another restore points to, instead of mixing the two sides of a collection', async () => {
    const current = await contentOf(cluster)
    const restore = (...flags: string[]) => attempt('restore', directory, '--at', good.time, ...flags)
    for (const [rule, reason] of [
      [
        '--overwrite',
        /database 0 would mix 5 keys of the backup with 2 current keys, .*"order:index".*--rewind/,
      ],
      [
        '--keep-existing',
        /database 1 would mix 1 key of the backup with 1 current key, .*1 collection, such as "wait"/,
      ],
    ] as const) {
      const { status, stderr } = await restore('--keys', rule)
      assert.equal(status, 1)
      assert.match(stderr, reason)
    }
    const { status, stderr } = await restore('--prefix', 'user:', '--overwrite', '--dry-run')
    assert.equal(status, 0)
    assert.match(
      stderr,
      /warning: database 0 would mix 1 key of the backup with 1 current key\n.* 4 current keys outside/,
    )
    assert.deepEqual(await contentOf(cluster), current)
  })

  it('makes everything what it was, ends watches, and is undone by the command that it prints', async () => {
    const current = await contentOf(cluster)
    const watch = client.watch({ prefix: 'order:' })
    await watch.ready()
    const watched = assert.rejects(watch[Symbol.asyncIterator]().next(), { code: 'COMPACTED' })
    const { deleted, deleted_streams, undo_command } = await rewind(good.time)
    await watched
    assert.deepEqual([deleted, deleted_streams], [4, ['zone-events']])
    assert.deepEqual(await contentOf(cluster), good.content)
    assert.equal((await client.streams.describe('outbox')).retentionMs, 86_400_000)
    await run(cluster, ...undo_command, '--yes')
    assert.deepEqual(await contentOf(cluster), current)
  })

  it('changes only its selection, also in a database that evicts, and wakes a blocked client afterward', async () => {
    await client.admin.changeDatabase({ database: 1, maxBytes: 1_000_000n, eviction: 'allkeys-lru' })
    await queues.run('DEL', 'wait')
    const popped = queues.blpop(['wait'], 60)
    await rewind(good.time, '--database', '1')
    assert.equal((await popped)?.value, 'old')
    await rewind(good.time, '--prefix', 'order:', '--stream', 'outbox')
    assert.deepEqual(await client.mget('order:1', 'order:2', 'order:4', 'user:2'), ['a', 'b', null, 'bob'])
    assert.equal(await client.geo.count('cars'), 2)
    assert.deepEqual(
      ((await client.run('GROUP.LIST', await idOf('outbox'))) as string[][]).map(([name]) => name),
      ['billing'],
    )
    assert.equal((await client.produce('outbox', 'next')).offset, 2)
    await assert.rejects(client.streams.describe('dropped'), { code: 'NO_SUCH_STREAM' })
    for (const [flags, reason] of [
      [['--stream', 'zone-events'], /fence/],
      [['--prefix', 'order:*'], /neither it nor the cluster has a selected key/],
    ] as const)
      assert.match(
        (await attempt('restore', directory, '--at', good.time, '--rewind', '--yes', ...flags)).stderr,
        reason,
      )
  })

  it('does not start while a group of a selected stream has members, and lets producers continue', async t => {
    await client.streams.create('jobs', { partitions: 1 })
    const kafka = new Kafka({ brokers: [...cluster.addresses], logLevel: logLevel.NOTHING })
    const producer = kafka.producer({ idempotent: true })
    const consumer = kafka.consumer({ groupId: 'kafka', heartbeatInterval: 200, maxWaitTimeInMs: 100 })
    const member = () => client.consume('jobs', { group: 'native', from: 'earliest', follow: true })
    let native = member()
    t.after(() => Promise.all([producer.disconnect(), consumer.disconnect(), native.close()]))
    const send = (value: string) => producer.send({ topic: 'jobs', messages: [{ value }] })
    const natively: string[] = []
    const read = async () => {
      for await (const { value } of native) natively.push(value!)
    }
    await producer.connect()
    await send('old')
    // The groups are newer than this moment, so they must start over.
    const time = await moment()
    await send('wrong')
    const received: string[] = []
    await consumer.subscribe({ topic: 'jobs', fromBeginning: true })
    await consumer.run({ eachMessage: async ({ message }) => void received.push(String(message.value)) })
    let reading = read()
    await eventually('both groups read', 30_000, () => received.length + natively.length === 4)
    const command = ['restore', directory, '--at', time, '--rewind']
    for (const flags of [['--yes'], ['--stream', 'jobs', '--dry-run']]) {
      const { status, stderr } = await attempt(...command, ...flags)
      assert.equal(status, 1)
      assert.match(
        stderr,
        /group "kafka" of stream jobs has 1 member, group "native" of stream jobs has 1 member/,
      )
    }
    await rewind(time, '--stream', 'outbox')
    await Promise.all([consumer.disconnect(), native.close(), reading])

    await rewind(time, '--stream', 'jobs')
    assert.equal((await send('new'))[0]!.baseOffset, '1')
    native = member()
    reading = read()
    await eventually('the group starts over', 30_000, () => natively.length === 4)
    await Promise.all([native.close(), reading])
    assert.deepEqual(natively, ['old', 'wrong', 'old', 'new'])
  })

  it('keeps the ID of a topic, by which clients read the restored records', async t => {
    const kafka = await RawKafkaClient.connect(cluster.addresses[0]!)
    t.after(() => kafka.close())
    const describeTopic = async (topic: { name: string | null; topicId?: Buffer }) =>
      (await kafka.call(metadataSchema, { topics: [topic] }, 12)).topics[0]!
    await client.streams.create('kept', { partitions: 1 })
    await client.produce('kept', 'old')
    const [{ topicId }, time] = [await describeTopic({ name: 'kept' }), await moment()]
    const saved = join(root, 'by-hand')
    assert.equal((await attempt('backup', saved)).status, 0)
    const [atMoment, selection] = [
      [directory, '--at', time],
      ['--rewind', '--stream', 'kept', '--yes'],
    ]
    for (const [i, from] of [atMoment, atMoment, [saved]].entries()) {
      await (i === 0 ? client.produce('kept', 'wrong') : client.streams.delete('kept'))
      const { status, stderr } = await attempt('restore', ...from, ...selection)
      assert.equal(status, 0, stderr)
      assert.deepEqual((await describeTopic({ name: 'kept' })).topicId, topicId)
      assert.equal((await describeTopic({ name: null, topicId })).name, 'kept')
    }
    const topics = [{ topicId, partitions: [{ partition: 0, fetchOffset: 0 }] }]
    const { errorCode, highWatermark } = (await kafka.call(fetchSchema, { topics }, 13)).topics[0]!
      .partitions[0]!
    assert.deepEqual([errorCode, Number(highWatermark)], [errorCodes.NONE, 1])
    // The connection is now that of a consumer without a group, which has no request in flight.
    const { status, stderr } = await attempt('restore', ...atMoment, ...selection)
    assert.match(
      `${status} ${stderr}`,
      /^1 .*nothing was changed, because a Kafka consumer reads stream kept/s,
    )
  })

  it('names the connections that wait for jobs in the selected keys', async t => {
    const port = Number(cluster.addresses[0]!.split(':').at(-1))
    const workers = ['order:queue', 'mail:queue'].map(key => {
      const worker = new Redis({ port, host: '127.0.0.1', connectionName: key.replace(':', '-') })
      worker.blpop(key, 0).catch(() => {})
      return worker
    })
    t.after(() => workers.map(each => each.disconnect()))
    const preview = (...flags: string[]) =>
      run(cluster, 'restore', directory, '--at', good.time, '--rewind', '--dry-run', ...flags)
    const waiting = async (...flags: string[]) =>
      JSON.parse(await preview('-o', 'json', ...flags)).waiting_count
    await eventually('both wait', 30_000, async () => (await waiting('--keys')) === 2)
    const text = await preview('--prefix', 'order:')
    assert.match(
      text,
      /127\.0\.0\.1:\d+ \(.*name "order-queue", at node \S+\) waits for "order:queue" in database 0/,
    )
    assert.doesNotMatch(text, /mail/)
    assert.deepEqual([await waiting('--database', '1'), await waiting('--stream', 'outbox')], [0, 0])
  })

  it('counts the space for what is missing or smaller now, for elements and for records', async () => {
    const bytes = 100_000
    const value = () => randomBytes(bytes / 2).toString('hex')
    for (const name of ['same', 'shrunk', 'deleted']) await client.set(`size:${name}`, value())
    await client.run('RPUSH', 'size:list', value())
    await client.streams.create('sized', { partitions: 1 })
    await client.produce('sized', value())
    const command = ['restore', directory, '--at', await moment(), '--rewind', '--dry-run', '-o', 'json']
    await client.set('size:shrunk', 'x')
    await client.run('DEL', 'size:deleted')
    const multiples: number[] = []
    for (const flag of [
      'prefix=size:same',
      'prefix=size:shrunk',
      'prefix=size:deleted',
      'prefix=size:list',
      'stream=sized',
    ])
      multiples.push(Math.round(JSON.parse(await run(cluster, ...command, `--${flag}`)).added_bytes / bytes))
    assert.deepEqual(multiples, [0, 1, 1, 1, 1])
  })

  it('keeps everything else out while it is unfinished, and is abandoned only on confirmation', async () => {
    const request = {
      restoreId: 'stopped',
      note: '{}',
      selection: 'other',
      resumeCommand: ['restore', 'again'],
    }
    const { timeMs } = await client.admin.startRewind(request)
    assert.match((await attempt('status')).stdout, /roundhouse restore again.*changed nothing yet/s)
    await client.admin.confirmRewind({
      restoreId: 'stopped',
      undoMs: timeMs,
      undoCommand: ['restore', 'back'],
    })
    const during = await moment()
    // It waits until the rewind counts as interrupted.
    const waited = fetch(`http://${cluster.addresses[0]}/kv/user:1`)
    for (const [args, reason] of [
      [['restore', directory, '--at', good.time, '--overwrite'], /unfinished.*roundhouse restore back/s],
      [
        ['restore', directory, '--at', good.time, '--rewind', '--yes'],
        /unfinished.*roundhouse restore again/s,
      ],
      [['export', '--from', directory, '--at', during], /a rewind was in progress/],
      [['restore', '--give-up'], /use --yes/],
    ] as const) {
      const { status, stderr } = await attempt(...args)
      assert.notEqual(status, 0)
      assert.match(stderr, reason)
    }
    await assert.rejects(client.admin.restore({ note: '' }), { code: 'RESTORE_UNFINISHED' })
    assert.equal((await waited).status, 503)
    await run(cluster, 'restore', '--give-up', '--yes')
    await eventually('clients are served', 30_000, async () => (await client.get('user:1')) === 'ada')
  })
})
