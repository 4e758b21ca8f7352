/** Fetch sessions, topic IDs and compressed batches on three real nodes. */

import assert from 'node:assert/strict'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, it } from 'node:test'
import { gzipSync } from 'node:zlib'
import { runToEnd } from '../../../../src/base/lib/pausable.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { connect } from '../../../../src/client/entry.ts'
import { startCluster } from '../../../../src/testing.ts'
import type { Encodable } from '../../../../src/wire/kafka/codec/schema.ts'
import { errorCodes } from '../../../../src/wire/kafka/errors.ts'
import { decodeBatch } from '../../../../src/wire/kafka/records/decode-batch.ts'
import { fetchSchema } from '../../../../src/wire/kafka/records/fetch.ts'
import { produceSchema } from '../../../../src/wire/kafka/records/produce.ts'
import { noTopicId } from '../../../../src/wire/kafka/topics/lookup.ts'
import { metadataSchema } from '../../../../src/wire/kafka/topics/metadata.ts'
import { scale } from '../../../support/scale.ts'
import { type SharedCluster, sharedCluster } from '../../../support/shared-cluster.ts'
import { until } from '../../grpc/harness.ts'
import { RawKafkaClient } from '../raw-client.ts'
import { batchOf, recordsOf } from './batches.ts'
import { fetchFrom, offsetAt, produce } from './calls.ts'

let cluster: SharedCluster
let clients: RawKafkaClient[]
let own: Awaited<ReturnType<typeof open>>
const open = () => connect({ addresses: cluster.addresses })

function useCluster(): void {
  before(async () => {
    cluster = await sharedCluster({ nodes: 3 })
    clients = await Promise.all(cluster.addresses.map(address => RawKafkaClient.connect(address)))
    own = await open()
  })
  after(async () => {
    for (const each of clients) each.close()
    await own.close()
  })
}

const range = (length: number) => Array.from({ length }, (_, i) => i)
const topicIdOf = async (name: string) =>
  (await clients[0]!.call(metadataSchema, { topics: [{ name }] }, 12)).topics[0]!.topicId

type Request = Partial<Encodable<typeof fetchSchema.request>>

/** A consumer of one topic that numbers its requests as clients do. */
class Session {
  id = 0
  epoch = 0
  readonly client: RawKafkaClient
  private readonly topic: { name: string; topicId: Buffer }
  private readonly version: number

  constructor(client: RawKafkaClient, topic: Session['topic'], version: number) {
    this.client = client
    this.topic = topic
    this.version = version
  }

  static async open(name: string, version: number): Promise<Session> {
    const client = await RawKafkaClient.connect(cluster.addresses[version % 3]!)
    return new Session(client, { name, topicId: await topicIdOf(name) }, version)
  }

  /** Returns an error code, or per partition its number and either its error code or its start, end and values. */
  async fetch(offsets: Record<number, number> = {}, more: Request = {}, forgotten: number[] = []) {
    const partitions = Object.entries(offsets).map(([partition, fetchOffset]) => ({
      partition: Number(partition),
      fetchOffset,
    }))
    const request = {
      sessionId: this.id,
      sessionEpoch: this.epoch++,
      topics: partitions.length === 0 ? [] : [{ ...this.topic, partitions }],
      forgottenTopics: [{ ...this.topic, partitions: forgotten }],
      ...more,
    }
    const { errorCode, sessionId, topics } = await this.client.call(fetchSchema, request, this.version)
    if (errorCode !== 0) return errorCode
    this.id = sessionId
    return topics.flatMap(({ partitions }) =>
      partitions.map(({ partition, errorCode, logStartOffset, highWatermark, records }) =>
        errorCode !== 0
          ? [partition, errorCode]
          : [partition, logStartOffset, highWatermark, ...recordsOf(records).map(({ value }) => value)],
      ),
    )
  }
}

describe('a fetch session', () => {
  useCluster()

  for (const version of [7, 12, 17])
    it(`reports only what has changed, and all that was acknowledged, in version ${version}`, async () => {
      const name = `session${version}`
      await own.streams.create(name, { partitions: 4 })
      const session = await Session.open(name, version)
      const send = (value: string, partition: number) => own.produce(name, value, { partition })
      assert.deepEqual(
        await session.fetch({ 0: 0, 1: 0, 2: 0 }),
        range(3).map(partition => [partition, 0, 0]),
      )
      assert.notEqual(session.id, 0)
      assert.deepEqual(await session.fetch(), [])
      await Promise.all([send('a', 1), send('unwanted', 3)])
      assert.deepEqual(await session.fetch(), [[1, 0, 1, 'a']])
      // A client that has not advanced gets the records again.
      assert.deepEqual(await session.fetch(), [[1, 0, 1, 'a']])
      const waiting = session.fetch({ 1: 1 }, { maxWaitMs: 60_000 })
      await send('b', 2)
      assert.deepEqual(await waiting, [[2, 0, 1, 'b']])
      await own.streams.truncate(name, { partition: 1, before: 1 })
      assert.deepEqual(await session.fetch({ 3: 1 }, {}, [2]), [
        [1, 1, 1],
        [3, 0, 1],
      ])
      await send('forgotten', 2)
      assert.deepEqual(await session.fetch(), [])

      const ending = session.fetch({}, { maxWaitMs: 60_000 })
      await own.streams.delete(name)
      const gone = version < 13 ? errorCodes.UNKNOWN_TOPIC_OR_PARTITION : errorCodes.UNKNOWN_TOPIC_ID
      assert.deepEqual(
        await ending,
        [0, 1, 3].map(partition => [partition, gone]),
      )
      assert.equal(await session.fetch(), errorCodes.FETCH_SESSION_ID_NOT_FOUND)
    })

  it('rejects a wrong ID or epoch, and ends with a full request that wants none', async () => {
    await own.streams.create('epochs')
    const session = await Session.open('epochs', 12)
    await session.fetch({ 0: 0 })
    assert.equal(await session.fetch({}, { sessionEpoch: 2 }), errorCodes.INVALID_FETCH_SESSION_EPOCH)
    assert.equal(
      await session.fetch({}, { sessionId: session.id - 1, sessionEpoch: 1 }),
      errorCodes.FETCH_SESSION_ID_NOT_FOUND,
    )
    const next = { sessionId: session.id, sessionEpoch: 1, topics: [] }
    assert.equal(
      (await session.client.call(fetchSchema, next, 13)).errorCode,
      errorCodes.FETCH_SESSION_TOPIC_ID_ERROR,
    )
    assert.deepEqual(await session.fetch({ 0: 0 }, { sessionEpoch: -1 }), [[0, 0, 0]])
    assert.equal(session.id, 0)
    assert.equal(await session.fetch({}, next), errorCodes.FETCH_SESSION_ID_NOT_FOUND)
  })

  it('gives a client the true state of its partitions after any sequence of requests', async () => {
    const [name, partitions] = ['random', 6]
    await own.streams.create(name, { partitions })
    const random = new Prng(59)
    const ends = range(partitions).map(() => 0)
    const session = await Session.open(name, 12)
    /** By partition: the offset that the client has requested, and the end that it was told. */
    const known = new Map<number, { offset: number; end: number }>()
    const some = () =>
      range(partitions + 1).filter(partition => random.next() < (partition < partitions ? 0.3 : 0.03))
    let isFull = true
    for (let step = 0; step < scale(150, 2_000); step++) {
      const written = random.below(2 * partitions)
      if (written < partitions) await own.produce(name, `${ends[written]!++}`, { partition: written })
      const [listed, forgotten] = [some(), isFull ? [] : some()]
      if (isFull) known.clear()
      if (isFull) session.epoch = 0
      for (const partition of listed) {
        const offset = (ends[partition] ?? 0) + (random.next() < 0.03 ? 1 : -random.below(2))
        known.set(partition, { end: -1, ...known.get(partition), offset })
      }
      const offsets = Object.fromEntries(listed.map(partition => [partition, known.get(partition)!.offset]))
      for (const partition of forgotten) known.delete(partition)
      const expected = [...known].flatMap(([partition, { offset, end: told }]): unknown[][] => {
        const end = ends[partition]
        if (end === undefined) return [[partition, errorCodes.UNKNOWN_TOPIC_OR_PARTITION]]
        if (offset < 0 || offset > end) return [[partition, errorCodes.OFFSET_OUT_OF_RANGE]]
        known.get(partition)!.end = end
        return offset === end && told === end
          ? []
          : [[partition, 0, end, ...range(end).slice(offset).map(String)]]
      })
      const found = (await session.fetch(offsets, {}, forgotten)) as unknown[][]
      assert.deepEqual(found.sort(), expected.sort(), `step ${step}`)
      const hasFailed = found.some(({ length }) => length === 2)
      if (hasFailed) assert.equal(await session.fetch(), errorCodes.FETCH_SESSION_ID_NOT_FOUND)
      isFull = hasFailed || random.next() < 0.05
    }
  })

  it('fails while it waits if its client loses the right to consume', async t => {
    const directory = mkdtempSync(join(tmpdir(), 'roundhouse-fetch-'))
    const [rules, secret] = [join(directory, 'policy.csv'), join(directory, 'secret')]
    const administration = 'p, anonymous, cluster, read\np, anonymous, stream:*, admin\n'
    writeFileSync(rules, `${administration}p, anonymous, stream:*, consume\n`)
    writeFileSync(secret, 'a secret that only nodes know')
    const guarded = await startCluster({
      nodes: 1,
      shardCount: 1,
      settings: { acl_policy_file: rules, peer_secret_file: secret },
    })
    t.after(() => guarded.stop().then(() => rmSync(directory, { recursive: true })))
    const admin = await connect({ addresses: guarded.addresses })
    await admin.streams.create('secrets')
    await admin.close()
    const session = new Session(
      await RawKafkaClient.connect(guarded.addresses[0]!),
      { name: 'secrets', topicId: noTopicId },
      12,
    )
    assert.deepEqual(await session.fetch({ 0: 0 }), [[0, 0, 0]])
    const waiting = session.fetch({}, { maxWaitMs: 60_000 })
    writeFileSync(rules, administration)
    assert.deepEqual(await waiting, [[0, errorCodes.TOPIC_AUTHORIZATION_FAILED]])
  })

  it('lets the partitions take turns when a response has space for only one', async () => {
    await own.streams.create('turns', { partitions: 3 })
    for (const partition of range(3)) await own.produce('turns', `${partition}`, { partition })
    const session = await Session.open('turns', 12)
    const values = []
    for (const offsets of [{ 0: 0, 1: 0, 2: 0 }, {}, {}, {}])
      values.push(
        ((await session.fetch(offsets, { maxBytes: 1 })) as unknown[][]).flatMap(each => each.slice(3)),
      )
    assert.deepEqual(values, [['0'], ['1'], ['2'], ['0']])
  })
})

describe('a topic ID', () => {
  useCluster()

  it('names the topic in every version that has one, and never its successor', async () => {
    await own.streams.create('ids')
    const topicId = await topicIdOf('ids')
    const send = async (value: string) => {
      const topics = [{ topicId, partitions: [{ partition: 0, records: batchOf([value]) }] }]
      const [topic] = (await clients[1]!.call(produceSchema, { topics }, 13)).topics
      assert.deepEqual(topic!.topicId, topicId)
      return topic!.partitions[0]!.errorCode
    }
    const fetch = (version: number) =>
      new Session(clients[1]!, { name: '', topicId }, version).fetch({ 0: 0 })
    assert.equal(await send('a'), 0)
    for (let version = 13; version <= 18; version++) assert.deepEqual(await fetch(version), [[0, 0, 1, 'a']])
    await own.streams.delete('ids')
    await own.streams.create('ids')
    assert.equal(await send('b'), errorCodes.UNKNOWN_TOPIC_ID)
    assert.deepEqual(await fetch(18), [[0, errorCodes.UNKNOWN_TOPIC_ID]])
    assert.equal((await own.streams.describe('ids')).parts[0]!.end, 0)
  })
})

describe('a compressed batch', () => {
  useCluster()

  const records = range(100).map(i => ({ key: `k${i}`, value: `${i} `.repeat(200), timestampMs: 5_000 + i }))
  const batch = batchOf(records, { attributes: 1, compress: gzipSync })
  const rawFetch = async (client: RawKafkaClient, name: string, fetchOffset: number) => {
    const request = { topics: [{ name, partitions: [{ partition: 0, fetchOffset }] }] }
    return (await client.call(fetchSchema, request, 12)).topics[0]!.partitions[0]!.records!
  }

  it('is stored and fetched as it was sent, and read, searched and truncated record by record', async () => {
    await own.streams.create('packed')
    for (const [i, client] of clients.entries())
      assert.equal((await produce(client, 'packed', batch)).baseOffset, 100 * i)
    assert.ok((await own.streams.describe('packed')).parts[0]!.bytes! < 3 * batch.length)
    for (const client of clients)
      assert.deepEqual((await rawFetch(client, 'packed', 250)).subarray(61), batch.subarray(61))
    const read = []
    for await (const { value } of own.consume('packed', { from: 230 })) read.push(value)
    assert.deepEqual(
      read,
      records.slice(30).map(({ value }) => value),
    )
    assert.equal((await offsetAt(clients[0]!, 'packed', 5_042)).offset, 42)

    await own.streams.truncate('packed', { partition: 0, before: 140 })
    const rest = (await fetchFrom(clients[0]!, 'packed', 140)).records
    assert.deepEqual(
      rest,
      records.slice(40).map((each, i) => ({ ...each, headers: [], offset: 140 + i })),
    )
  })

  it('cannot be sent by a client as a command, which would skip its validation', async () => {
    const { bytes } = runToEnd(decodeBatch(batch, { keepsCompression: true })).records
    const send = (command: string) => own.run(command, 'forged/0', '999', '0', Buffer.from(bytes))
    await assert.rejects(send('STREAM.BATCH'), { code: 'INVALID_ARGUMENT' })
    for (const command of ['STREAM.COMPRESSED', 'STREAM.PRODUCE'])
      await assert.rejects(send(command), { code: 'UNKNOWN_COMMAND' })
  })

  it('is built by the node if the stream has a codec, and taken apart if it says so', async () => {
    assert.equal((await own.streams.create('setting', { compression: 'snappy' })).compression, 'snappy')
    const codecAt = async (offset: number) => (await rawFetch(clients[2]!, 'setting', offset))[22]! & 7
    await own.produce(
      'setting',
      records.map(({ key, value }) => ({ key, value })),
    )
    await produce(clients[1]!, 'setting', batchOf(records))
    await produce(clients[1]!, 'setting', batch)
    assert.deepEqual([await codecAt(0), await codecAt(100), await codecAt(200)], [2, 2, 1])
    const values = []
    for await (const { value } of own.consume('setting')) values.push(value)
    assert.deepEqual(
      values,
      range(300).map(i => records[i % 100]!.value),
    )

    await own.streams.change('setting', { compression: 'uncompressed' })
    await until('the node knows the setting', async () => (await codecAt(200)) === 0)
    const { bytes } = (await own.streams.describe('setting')).parts[0]!
    await produce(clients[2]!, 'setting', batch)
    assert.ok((await own.streams.describe('setting')).parts[0]!.bytes! > bytes! + 50_000)
    assert.equal((await own.streams.change('setting', { compression: 'producer' })).compression, undefined)
  })
})
