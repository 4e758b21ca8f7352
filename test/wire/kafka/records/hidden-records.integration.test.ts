/** What each kind of reader sees of Kafka transactions. Each shard has one replica, so one of the two nodes lacks it. */
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { connect } from '../../../../src/client/entry.ts'
import type { ConsumeOptions } from '../../../../src/client/streams/consume-options.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'
import { runCli } from '../../../../src/tools/cli/core/cli.ts'
import { consumeSubcommand } from '../../../../src/tools/cli/streams/consume.ts'
import { streamSubcommands } from '../../../../src/tools/cli/streams/streams.ts'
import { addPartitionsToTxnSchema, endTxnSchema } from '../../../../src/wire/kafka/producers/schemas.ts'
import { batchAttributes } from '../../../../src/wire/kafka/records/batch-format.ts'
import { initProducerIdSchema } from '../../../../src/wire/kafka/records/init-producer-id.ts'
import { listOffsetsSchema } from '../../../../src/wire/kafka/records/list-offsets.ts'
import { produceSchema } from '../../../../src/wire/kafka/records/produce.ts'
import { fakeShell } from '../../../tools/cli/fake-cluster.ts'
import { RawKafkaClient } from '../raw-client.ts'
import { batchOf } from './batches.ts'
import { fetchFrom, produce, produceRequest } from './calls.ts'

let cluster: Cluster
let clients: RawKafkaClient[]
let writer: RawKafkaClient
let own: Awaited<ReturnType<typeof open>>
const open = () => connect({ addresses: cluster.addresses })

before(async () => {
  cluster = await startCluster({
    nodes: 2,
    shardCount: 4,
    settings: { replication_factor: '1', message_timeout: '30s' },
  })
  clients = await Promise.all(cluster.addresses.map(address => RawKafkaClient.connect(address)))
  writer = await RawKafkaClient.connect(cluster.addresses[0]!)
  own = await open()
})
after(async () => {
  await own.close()
  await cluster.stop()
})

/** Leaves one record in an open transaction. The returned function ends it, and returns the error code. */
async function begin(name: string, value: string, timestampMs = 1_000) {
  const transactionalId = `${name}-${value}`
  const { producerId, producerEpoch } = await writer.call(initProducerIdSchema, {
    transactionalId,
    transactionTimeoutMs: 600_000,
  })
  const producer = { transactionalId, producerId, producerEpoch }
  await writer.call(addPartitionsToTxnSchema, { ...producer, topics: [{ name, partitions: [0] }] })
  const batch = batchOf([{ value, timestampMs }], {
    producer: producerId,
    sequence: 0,
    attributes: batchAttributes.transactional,
  })
  const { topics } = await writer.call(produceSchema, { ...produceRequest(name, batch), transactionalId })
  assert.equal(topics[0]!.partitions[0]!.errorCode, 0)
  return async (committed: boolean) => (await writer.call(endTxnSchema, { ...producer, committed })).errorCode
}

/** The offsets 0 to 3 are committed, aborted, open, and outside a transaction. */
async function fill(name: string) {
  await own.streams.create(name)
  await (await begin(name, 'committed'))(true)
  await (await begin(name, 'aborted', 9_000))(false)
  const end = await begin(name, 'open', 5_000)
  await produce(writer, name, batchOf(['plain']))
  return end
}

async function consumed(name: string, options: ConsumeOptions = {}): Promise<number[]> {
  const offsets = []
  for await (const { offset } of own.consume(name, options)) offsets.push(offset)
  return offsets
}

const textOfEach = (path: string) =>
  Promise.all(cluster.addresses.map(async address => (await fetch(`http://${address}${path}`)).text()))

async function cli(line: string): Promise<string> {
  const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]! })
  assert.equal(await runCli(line.split(' '), shell, streamSubcommands), 0, shell.stderr.text())
  return shell.stdout.text()
}

describe('the records of Kafka transactions', () => {
  it('are fetched and searched by isolation level, and a control batch skips the aborted ones', async () => {
    const name = 'fetched'
    await fill(name)
    for (const client of clients) {
      const fetched = async (from: number, isolationLevel: number) => {
        const { records, lastStableOffset, highWatermark } = await fetchFrom(client, name, from, {
          isolationLevel,
        })
        assert.deepEqual([lastStableOffset, highWatermark], [2, 4])
        return records.map(
          ({ offset, key, value }) => `${offset} ${key === '\0\0\0\x01' ? 'control' : value}`,
        )
      }
      assert.deepEqual(await fetched(0, 0), ['0 committed', '2 open', '3 plain'])
      assert.deepEqual(
        [await fetched(0, 1), await fetched(1, 1), await fetched(2, 1), await fetched(3, 1)],
        [['0 committed'], ['1 control'], [], []],
      )
      // The latest offset, the highest timestamp, and two times.
      const listed = (isolationLevel: number) =>
        [-1, -3, 2_000, 6_000].map(async timestampMs => {
          const topics = [{ name, partitions: [{ partition: 0, timestampMs }] }]
          return (await client.call(listOffsetsSchema, { isolationLevel, topics })).topics[0]!.partitions[0]!
            .offset
        })
      assert.deepEqual(await Promise.all(listed(0)), [4, 2, 2, -1])
      assert.deepEqual(await Promise.all(listed(1)), [2, 0, -1, -1])
    }
  })

  it('reach the other protocols once they are committed, which wakes the waiting readers', async () => {
    const name = 'woken'
    const end = await fill(name)
    const fetches = clients.map(client =>
      fetchFrom(client, name, 2, { isolationLevel: 1, maxWaitMs: 300_000 }),
    )
    const follower = own.consume(name, { from: 'latest', follow: true })
    await follower.ready()
    const followed = follower[Symbol.asyncIterator]().next()
    assert.deepEqual([await consumed(name), await consumed(name, { group: 'g' })], [[0], [0]])
    for (const page of await textOfEach(`/streams/${name}/records`))
      assert.equal(JSON.parse(page).value, 'committed')
    assert.equal(await end(true), 0)
    assert.deepEqual(await consumed(name, { group: 'g' }), [2, 3])
    for (const { records } of await Promise.all(fetches)) assert.equal(records[0]?.value, 'open')
    assert.equal((await followed).value?.offset, 2)
    await follower.close()
  })

  it('are not counted, and a consumer is told the offset of the next record', async () => {
    const end = await fill('counted')
    const counts = async () => [
      (await own.streams.describe('counted')).parts[0]!.records,
      JSON.parse((await textOfEach('/streams/counted'))[0]!).parts[0].records,
    ]
    assert.deepEqual(await counts(), [1, 1])
    await end(true)
    assert.deepEqual(await counts(), [3, 3])
    await own.streams.truncate('counted', { before: 2 })
    assert.deepEqual(await counts(), [2, 2])

    await own.streams.create('skipped', { partitions: 2 })
    await own.produce('skipped', ['a', 'b', 'c'], { partition: 1 })
    await (await begin('skipped', 'aborted'))(false)
    const shell = fakeShell({ ROUNDHOUSE_NODE: cluster.addresses[0]! })
    await runCli(['consume', 'skipped', '--from', '2'], shell, [consumeSubcommand])
    assert.match(shell.stderr.text(), /partition 0: nothing from 2 on, its next record gets 1/)
  })

  it('do not fail a reader at an aborted tail when that tail is truncated', async () => {
    await own.streams.create('trimmed')
    await (await begin('trimmed', 'aborted'))(false)
    await own.streams.truncate('trimmed', { before: 1 })
    const follower = own.consume('trimmed', { from: 0, follow: true })
    const followed = follower[Symbol.asyncIterator]().next()
    assert.deepEqual(await consumed('trimmed', { from: 0 }), [])
    await produce(writer, 'trimmed', batchOf(['plain']))
    assert.equal((await followed).value?.offset, 1)
    await follower.close()
  })

  it('are shown to an operator while they hold a partition back, who can abort them', async () => {
    const end = await fill('held')
    const series = async () =>
      (await textOfEach('/metrics')).join().match(/transaction_age_seconds\{stream="held",partition="0"\} /g)
    assert.equal((await series())?.length, 1)
    assert.match(
      await cli('stream describe held'),
      /offsets 2 to 3 wait for the Kafka transaction of held-open/,
    )
    const other = await fetch(`http://${cluster.addresses[1]}/streams/held/abort?first=1`, { method: 'POST' })
    assert.deepEqual(await other.json(), { aborted: false })
    assert.match(await cli('stream abort held'), /held-open was aborted/)
    assert.notEqual(await end(true), 0)
    assert.deepEqual([await consumed('held'), await series()], [[0, 3], null])
    assert.match(await cli('stream abort held'), /no open transaction/)
  })
})
