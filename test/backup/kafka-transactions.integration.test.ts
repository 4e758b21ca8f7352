/** Every way of copying streams, with committed, aborted and open Kafka transactions. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, afterEach, before, describe, it } from 'node:test'
import { CompressionTypes, Kafka, logLevel, type Producer, type Transaction } from 'kafkajs'
import { type Client, connect } from '../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../src/testing.ts'
import { archived, contentOf, moment, run, start } from './archive/cli.ts'
import { manifestIn } from './manifests.ts'

const root = mkdtempSync(join(tmpdir(), 'roundhouse-kafka-backup-'))
const pathOf = (name: string) => join(root, name)
const cleanUps: (() => Promise<unknown>)[] = []
async function cleanUpFrom(first: number): Promise<void> {
  for (const cleanUp of cleanUps.splice(first).reverse()) await cleanUp()
}
after(() => cleanUpFrom(0).then(() => rmSync(root, { recursive: true, force: true })))

async function newCluster(shardCount = 2, settings = {}): Promise<[Cluster, Client]> {
  const cluster = await startCluster({ nodes: 1, shardCount, settings })
  const client = await connect({ addresses: cluster.addresses, timeout: 60_000 })
  cleanUps.push(() => client.close().then(() => cluster.stop()))
  return [cluster, client]
}

async function producerOf({ addresses }: Cluster, transactionalId: string): Promise<Producer> {
  const kafka = new Kafka({ brokers: [...addresses], logLevel: logLevel.NOTHING })
  const producer = kafka.producer({ transactionalId, transactionTimeout: 600_000, maxInFlightRequests: 1 })
  cleanUps.push(() => producer.disconnect())
  await producer.connect()
  return producer
}

/** Writes the value to both partitions of the topic, and the position of the group `value` in the first. */
async function begin(producer: Producer, value: string, offset = 1, bytes = 0): Promise<Transaction> {
  const topic = 'out'
  const transaction = await producer.transaction()
  const messages = [0, 1].map(partition => ({ partition, value: value.padEnd(bytes) }))
  await transaction.send({ topic, messages, compression: CompressionTypes.GZIP })
  await transaction.sendOffsets({
    consumerGroupId: value,
    topics: [{ topic, partitions: [{ partition: 0, offset: `${offset}` }] }],
  })
  return transaction
}

/** The records of each partition and the groups in an export, as `value@offset`. */
async function exported(cluster: Cluster | null, ...args: string[]): Promise<string[]> {
  const lines = (await contentOf(cluster, ...args)).filter(Boolean).map(line => JSON.parse(line))
  const records = [0, 1].map(partition =>
    lines
      .filter(line => 'offset' in line && line.partition === partition)
      .map(line => `${line.value.trim()}@${line.offset}`),
  )
  const groups = lines
    .filter(line => line.offsets?.length > 0)
    .map(line => `${line.group}@${line.offsets[0].offset}`)
  return [...records, groups].map(texts => texts.join(' '))
}

const recordLinesOf = async (cluster: Cluster) =>
  (await contentOf(cluster)).filter(line => line.includes('"timestamp"'))

describe('copies of a topic with aborted and open transactions', () => {
  const decided = ['first@1 behind@4', 'first@1 behind@4', 'behind@3 first@1']
  let source: Cluster
  let producer: Producer
  let open: Transaction
  let whileOpen: string
  let shared = 0

  before(async () => {
    const [cluster, client] = await newCluster(4, {
      backup_dir: pathOf('archive'),
      backup_continuous: 'true',
    })
    source = cluster
    await archived(pathOf('archive'))
    await client.streams.create('out', { partitions: 2 })
    producer = await producerOf(source, 'one')
    await (await begin(producer, 'aborted')).abort()
    // JSON lines keep records of this size in files of their own, which later backups reuse.
    await (await begin(producer, 'first', 1, 300_000)).commit()
    await (await begin(producer, 'aborted')).abort()
    open = await begin(await producerOf(source, 'other'), 'open', 6)
    await (await begin(producer, 'behind', 3, 300_000)).commit()
    await (await begin(producer, 'aborted')).abort()
    whileOpen = await moment()
    shared = cleanUps.length
  })
  afterEach(() => cleanUpFrom(shared))
  after(() => cleanUpFrom(0))

  for (const [format, next] of [
    ['physical', 6],
    ['jsonl', 5],
  ] as const)
    it(`restores the committed ones from a ${format} backup`, async () => {
      await run(source, 'backup', pathOf(format), '--full-speed', '--format', format)
      const { shards } = await manifestIn(pathOf(format))
      assert.equal(
        shards.reduce((sum, { records }) => sum + records, 0),
        4,
      )
      const [target, client] = await newCluster()
      assert.match(await run(target, 'restore', pathOf(format)), /\b4 records/)
      assert.deepEqual(await exported(target), decided)
      await client.produce('out', 'next', { partition: 0 })
      const offsets = []
      for await (const { offset } of client.consume('out', { partition: 0 })) offsets.push(offset)
      assert.deepEqual(offsets, [1, 4, next])
      await run(target, 'verify')
    })

  it('exports and imports the committed ones, and keeps their records in the log', async () => {
    await run(source, 'export', '--file', pathOf('lines'))
    const [target] = await newCluster()
    for (const flags of [[], ['--overwrite']]) {
      await run(target, 'import', pathOf('lines'), ...flags)
      assert.deepEqual(await exported(target), decided)
      assert.equal((await contentOf(target)).filter(line => line.includes('"aborted":true')).length, 2)
    }
  })

  it('mirrors and imports up to the open one, and the rest once it has committed', async () => {
    const [[mirrored], [imported]] = [await newCluster(), await newCluster()]
    const mirror = ['mirror', '--from', source.addresses[0]!, '--once']
    const whole = ['import', `roundhouse://${source.addresses[0]}`]
    for (const [target, args, expected] of [
      [mirrored, mirror, 75],
      [imported, whole, 1],
    ] as const) {
      const { status, stderr } = await start(target, ...args).ended
      assert.match(stderr, /offsets 3 to 5 wait for an open Kafka transaction/)
      assert.deepEqual([status, (await exported(target))[0]], [expected, 'first@1'])
    }
    assert.equal((await start(imported, ...whole, '--compare').ended).status, 1)
    await open.commit()
    await run(mirrored, ...mirror)
    await run(imported, ...whole, '--overwrite')
    for (const target of [mirrored, imported]) {
      assert.deepEqual(await recordLinesOf(target), await recordLinesOf(source))
      await run(target, 'verify')
    }
    assert.equal((await exported(imported))[2], 'behind@3 first@1 open@6')
    await run(imported, ...whole, '--compare')
    await (await begin(producer, 'later')).commit()
    await run(mirrored, ...mirror)
    assert.equal((await exported(mirrored))[0], 'first@1 open@3 behind@4 later@6')
  })

  it('has a transaction in an incremental backup that was open in the previous one', async () => {
    await run(
      source,
      'backup',
      pathOf('since'),
      '--full-speed',
      '--format',
      'jsonl',
      '--since',
      pathOf('jsonl'),
    )
    const [target] = await newCluster()
    await run(target, 'restore', pathOf('since'))
    assert.deepEqual(await exported(target), await exported(source))
  })

  it('restores a moment at which it was open, and rejects the commit of a producer that outlives the restore', async () => {
    const outliving = await begin(producer, 'outliving')
    const halfway = await (await producerOf(source, 'halfway')).transaction()
    const topics = [{ topic: 'out', partitions: [{ partition: 0, offset: '1' }] }]
    await halfway.sendOffsets({ consumerGroupId: 'halfway', topics })
    await archived(pathOf('archive'))
    await run(source, 'restore', pathOf('archive'), '--at', whileOpen, '--stream', 'out', '--overwrite')
    await assert.rejects(outliving.commit())
    await halfway.send({ topic: 'out', messages: [{ value: 'halfway' }] })
    await assert.rejects(halfway.commit())
    assert.deepEqual(await exported(source), decided)
  })

  it('does not take a topic whose first transaction is open for an unused one', async () => {
    const [target, client] = await newCluster()
    await client.streams.create('out', { partitions: 2 })
    await begin(await producerOf(target, 'one'), 'open')
    assert.match((await start(target, 'restore', pathOf('physical')).ended).stderr, /1 streams with records/)
  })
})

it('does not mirror onto a restored copy that lacks a transaction which committed later', async () => {
  const [source, client] = await newCluster(1)
  await client.streams.create('out', { partitions: 2 })
  await client.streams.create('intact')
  const producer = await producerOf(source, 'one')
  const aborted = await producer.transaction()
  for (const topic of ['out', 'intact'])
    await aborted.send({ topic, messages: [{ partition: 0, value: 'aborted' }] })
  await aborted.abort()
  const open = await producer.transaction()
  await open.send({ topic: 'out', messages: [{ partition: 0, value: 'open' }] })
  for (const stream of ['out', 'intact']) await client.produce(stream, 'behind', { partition: 0 })
  const mirror = ['mirror', '--from', source.addresses[0]!, '--once', '--streams']
  const targets: [Cluster, Client][] = []
  for (const format of ['physical', 'jsonl']) {
    const [target, copy] = await newCluster(1)
    targets.push([target, copy])
    await run(source, 'backup', pathOf(`open-${format}`), '--full-speed', '--format', format)
    await run(target, 'restore', pathOf(`open-${format}`))
    assert.match(
      (await start(target, ...mirror, 'out').ended).stderr,
      /past offset 1, where a Kafka transaction is open/,
    )
  }
  await open.commit()
  for (const [target, copy] of targets) {
    const { status, stderr } = await start(target, ...mirror, 'out').ended
    assert.match(stderr, /record 1 is committed only at the source.*delete the stream here/)
    assert.equal(status, 1)
    await copy.streams.delete('out')
    await run(target, ...mirror, '*')
    assert.deepEqual((await recordLinesOf(target)).sort(), (await recordLinesOf(source)).sort())
  }
})

it('backs up and exports whole transactions under constant commits', async () => {
  const [cluster, client] = await newCluster(8)
  await client.streams.create('out', { partitions: 2 })
  const producer = await producerOf(cluster, 'one')
  let isRunning = true
  await (await begin(producer, 'count', 1)).commit()
  const committing = (async () => {
    for (let count = 2; isRunning; count++) await (await begin(producer, 'count', count)).commit()
  })()
  try {
    await run(cluster, 'backup', pathOf('busy'), '--full-speed')
    for (const [one, other, group] of [
      await exported(null, '--from', pathOf('busy')),
      await exported(cluster, '--barrier'),
    ])
      assert.deepEqual([other, group], [one, `count@${one!.split(' ').length}`])
  } finally {
    isRunning = false
    await committing
  }
})
