import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { credentials, type ServiceError, status } from '@grpc/grpc-js'
import {
  ConsumeRequest,
  type ConsumeResponse,
  From,
  LogClient,
  ProduceRequest,
  type ProduceResponse,
} from '../../../../src/base/gen/log/v1/log.ts'
import {
  type DescribeStreamResponse,
  type Stream,
  StreamsClient,
} from '../../../../src/base/gen/roundhouse/v1/streams.ts'
import { crc32 } from '../../../../src/base/lib/crc.ts'
import { errorInfoOf } from '../../../../src/base/net/grpc/error-info.ts'
import { connect } from '../../../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../../../src/testing.ts'

type Callback<T> = (error: ServiceError | null, response: T) => void
const promised = <T>(start: (done: Callback<T>) => unknown): Promise<T> =>
  new Promise((resolve, reject) => start((error, response) => (error ? reject(error) : resolve(response))))
const rejection = (promise: Promise<unknown>): Promise<ServiceError> =>
  promise.then(
    () => assert.fail('it was answered'),
    (error: ServiceError) => error,
  )
const reasonOf = (error: ServiceError) => errorInfoOf(error.metadata)?.reason

/** Accesses streams through one node of an in-process cluster of three. */
class StreamClient {
  readonly log: LogClient
  readonly streams: StreamsClient

  constructor(address: string) {
    this.log = new LogClient(address, credentials.createInsecure())
    this.streams = new StreamsClient(address, credentials.createInsecure())
  }

  create(name: string, partitions = 1): Promise<{ stream?: Stream | undefined }> {
    return promised(done =>
      this.streams.create({ name, partitions, ifMissing: false, kafkaConfigs: {} }, done),
    )
  }

  produce(request: Parameters<typeof ProduceRequest.fromPartial>[0]): Promise<ProduceResponse> {
    return promised(done => this.log.produce(ProduceRequest.fromPartial(request), done))
  }

  /** Reads all records up to the linearizable end. */
  async all(stream: string, partition = 0, linearizable = true): Promise<string[]> {
    const found: string[] = []
    let next: bigint | null = null
    const request = { stream, partition, linearizable, batches: true, from: From.EARLIEST, idleMs: 0 }
    const call = this.log.consumeStream(ConsumeRequest.fromPartial(request))
    for await (const { records } of call as AsyncIterable<ConsumeResponse>)
      for (const record of records) {
        assert.equal(record.offset, next ?? record.offset)
        next = record.offset + 1n
        found.push(record.value.toString())
      }
    return found
  }

  close(): void {
    this.log.close()
    this.streams.close()
  }
}

const text = (value: string) => ({ value: Buffer.from(value) })
const numbers = (count: number, from = 0) => Array.from({ length: count }, (_, i) => `r${from + i}`)

describe('streams on a cluster', () => {
  let cluster: Cluster
  let clients: StreamClient[]
  before(async () => {
    cluster = await startCluster({ nodes: 3, shardCount: 8 })
    clients = cluster.addresses.map(address => new StreamClient(address))
  })
  after(async () => {
    for (const client of clients) client.close()
    await cluster.stop()
  })

  it('are visible on every node as soon as one node has created them', async () => {
    for (const [i, client] of clients.entries()) {
      await client.create(`made-${i}`, 2)
      for (const other of clients) {
        const { offset } = await other.produce({ stream: `made-${i}`, partition: 1, record: text('x') })
        assert.equal(offset, BigInt(clients.indexOf(other)))
      }
    }
    const { streams } = await promised<{ streams: Stream[] }>(done => clients[0]!.streams.list({}, done))
    assert.deepEqual(
      streams.map(each => [each.name, each.partitions]),
      [0, 1, 2].map(i => [`made-${i}`, 2]),
    )
  })

  it('are spread over all shards, and found by clients that know only their names', async () => {
    await clients[0]!.create('spread', 8)
    const { partitions } = await promised<DescribeStreamResponse>(done =>
      clients[1]!.streams.describe({ name: 'spread' }, done),
    )
    assert.equal(new Set(partitions.map(({ shardId }) => shardId)).size, 8)
    const client = await connect(cluster.addresses)
    try {
      for (const { partition } of partitions) {
        await client.produce('spread', 'alone', { partition })
        await client.atomic([{ stream: 'spread', partition, records: ['in an entry'] }])
        assert.deepEqual(await clients[2]!.all('spread', partition), ['alone', 'in an entry'])
      }
    } finally {
      await client.close()
    }
    await promised(done => clients[0]!.streams.delete({ name: 'spread' }, done))
  })

  it('hold the records produced through any node, in the same order on all', async () => {
    await clients[0]!.create('orders')
    for (const [i, value] of numbers(60).entries())
      await clients[i % 3]!.produce({ stream: 'orders', record: text(value) })
    for (const client of clients) assert.deepEqual(await client.all('orders'), numbers(60))
  })

  it('create `default` on first use, and append a batch as one entry', async () => {
    const offsets = await Promise.all(
      clients.map(client =>
        client.produce({ records: numbers(10).map(text) }).then(({ offset }) => Number(offset)),
      ),
    )
    assert.deepEqual(
      offsets.sort((a, b) => a - b),
      [0, 10, 20],
    )
    assert.deepEqual(await clients[1]!.all(''), [...numbers(10), ...numbers(10), ...numbers(10)])
  })

  it('wake consumers on every node', async () => {
    await clients[0]!.create('tail')
    const seen = clients.map(() => [] as string[])
    const calls = clients.map((client, i) => {
      const call = client.log.consumeStream(ConsumeRequest.fromPartial({ stream: 'tail' }))
      call.on('data', ({ record }: ConsumeResponse) => seen[i]!.push(record!.value.toString()))
      call.on('error', () => {})
      return call
    })
    for (const value of numbers(20)) await clients[1]!.produce({ stream: 'tail', record: text(value) })
    const deadline = performance.now() + 5_000
    while (seen.some(each => each.length < 20) && performance.now() < deadline)
      await new Promise(resolve => setTimeout(resolve, 5))
    for (const call of calls) call.cancel()
    for (const each of seen) assert.deepEqual(each, numbers(20))
  })

  it('put records with one key into one partition, and a retry into the partition of the first attempt', async () => {
    await clients[0]!.create('keyed', 4)
    const positions = new Set<number>()
    for (const client of clients) {
      const { partition } = await client.produce({
        stream: 'keyed',
        record: { ...text('v'), key: Buffer.from('u42') },
      })
      positions.add(partition)
    }
    assert.equal(positions.size, 1)
    const session = Buffer.alloc(16, 9)
    session.writeUIntBE(Date.now(), 0, 6)
    const again = { stream: 'keyed', record: text('once'), session, sequence: 1n }
    const first = await clients[0]!.produce(again)
    assert.deepEqual(await clients[2]!.produce(again), first)
  })

  it('reject a batch whose keys map to several partitions', async () => {
    const records = numbers(20).map(key => ({ ...text('v'), key: Buffer.from(key) }))
    const error = await rejection(clients[0]!.produce({ stream: 'keyed', records }))
    assert.match(error.details, /with keys in partitions \d and \d of keyed/)
  })

  it('report the offset range on every node', async () => {
    for (const client of clients) {
      const error = await rejection(
        promised(done =>
          client.log.consume(ConsumeRequest.fromPartial({ stream: 'orders', offset: 99n }), done),
        ),
      )
      assert.equal(error.code, status.OUT_OF_RANGE)
      assert.match(error.details, /: 99; orders\/0 holds 0 to 59, and its next offset is 60/)
    }
  })

  it('are truncated on all nodes, and searched by time', async () => {
    const truncate = (before: bigint) =>
      promised<{ startOffset: bigint }>(done =>
        clients[2]!.streams.truncate({ name: 'orders', partition: 0, beforeOffset: before }, done),
      )
    assert.equal((await truncate(20n)).startOffset, 20n)
    assert.equal(reasonOf(await rejection(truncate(99n))), 'OFFSET_OUT_OF_RANGE')
    for (const client of clients) assert.deepEqual(await client.all('orders'), numbers(40, 20))
    const consume = (request: Parameters<typeof ConsumeRequest.fromPartial>[0]) =>
      promised<ConsumeResponse>(done => clients[0]!.log.consume(ConsumeRequest.fromPartial(request), done))
    const { record } = await consume({ stream: 'orders', offset: 30n })
    const found = await consume({ stream: 'orders', from: From.TIMESTAMP, timestampMs: record!.timestampMs })
    assert.ok(found.record!.offset <= 30n && found.record!.timestampMs === record!.timestampMs)
  })

  it('report where their partitions are and what they hold', async () => {
    const { stream, partitions } = await promised<DescribeStreamResponse>(done =>
      clients[1]!.streams.describe({ name: 'orders' }, done),
    )
    assert.equal(stream?.name, 'orders')
    const [only] = partitions
    assert.deepEqual([only?.startOffset, only?.endOffset, only?.error], [20n, 60n, ''])
    assert.ok(only!.replicas.includes(only!.leader) && only!.replicas.length === 3)
  })

  it('start empty when they are recreated under the same name', async () => {
    await promised(done => clients[0]!.streams.delete({ name: 'orders' }, done))
    assert.equal(
      reasonOf(await rejection(clients[0]!.produce({ stream: 'orders', record: text('x') }))),
      'NO_SUCH_STREAM',
    )
    await clients[0]!.create('orders')
    assert.deepEqual(await clients[0]!.all('orders'), [])
    assert.equal((await clients[0]!.produce({ stream: 'orders', record: text('new') })).offset, 0n)
  })

  it('deliver the checksum of a record’s bytes to its reader through any node', async () => {
    await clients[0]!.create('sums')
    const record = {
      value: Buffer.from('value'),
      key: Buffer.from('k'),
      type: 300,
      headers: [{ name: 'h', value: Buffer.from('v') }],
    }
    // The layout is the one in docs/reference/protocols.md.
    const crc = crc32(Buffer.from('\xac\x02\x01\x01k\x01\x01h\x01vvalue', 'latin1'))
    for (const client of clients) await client.produce({ stream: 'sums', record })
    await clients[0]!.produce({ stream: 'sums', record: { ...record, crc } })
    const wrong = await rejection(
      clients[1]!.produce({ stream: 'sums', record: { ...record, crc: (crc ^ 1) >>> 0 } }),
    )
    assert.equal(wrong.code, status.INVALID_ARGUMENT)
    for (const client of clients) {
      const request = { stream: 'sums', batches: true, linearizable: true, idleMs: 0 }
      const call = client.log.consumeStream(ConsumeRequest.fromPartial(request))
      const sums: (number | undefined)[] = []
      for await (const { records } of call as AsyncIterable<ConsumeResponse>)
        sums.push(...records.map(each => each.crc))
      assert.deepEqual(sums, [crc, crc, crc, crc])
    }
  })

  it('reject invalid names, partitions and retention', async () => {
    for (const wrong of [
      { name: 'a\nb' },
      { name: '' },
      { name: 'x'.repeat(256) },
      { name: 'a', partitions: 5_000 },
      { name: 'a', retentionBytes: 1n },
    ]) {
      const request = { partitions: 1, ifMissing: false, kafkaConfigs: {}, ...wrong }
      const error = await rejection(promised(done => clients[0]!.streams.create(request, done)))
      assert.equal(error.code, status.INVALID_ARGUMENT)
    }
    assert.equal(reasonOf(await rejection(clients[1]!.create('keyed'))), 'STREAM_EXISTS')
  })

  it('reject bad input with its error code on every node, lose nothing, and keep working', async () => {
    await clients[0]!.create('bad', 2)
    await clients[0]!.produce({ stream: 'bad', partition: 0, record: text('kept') })
    const consume = (client: StreamClient, request: Parameters<typeof ConsumeRequest.fromPartial>[0]) =>
      promised<ConsumeResponse>(done => client.log.consume(ConsumeRequest.fromPartial(request), done))
    const large = Buffer.alloc(2 ** 23)
    for (const client of clients) {
      const wrong: readonly [Promise<unknown>, number, string][] = [
        [
          client.produce({ stream: 'nowhere', record: text('x') }),
          status.FAILED_PRECONDITION,
          'NO_SUCH_STREAM',
        ],
        [consume(client, { stream: 'nowhere' }), status.FAILED_PRECONDITION, 'NO_SUCH_STREAM'],
        [
          client.produce({ stream: 'bad', partition: 2, record: text('x') }),
          status.INVALID_ARGUMENT,
          'NO_SUCH_PARTITION',
        ],
        [consume(client, { stream: 'bad', partition: 2 }), status.INVALID_ARGUMENT, 'NO_SUCH_PARTITION'],
        [consume(client, { stream: 'bad', offset: 7n }), status.OUT_OF_RANGE, 'OFFSET_OUT_OF_RANGE'],
        [consume(client, { stream: 'bad', offset: 2n ** 63n }), status.INVALID_ARGUMENT, 'INVALID_ARGUMENT'],
        [
          consume(client, { stream: 'bad', from: From.TIMESTAMP, timestampMs: 2n ** 63n }),
          status.INVALID_ARGUMENT,
          'INVALID_ARGUMENT',
        ],
        [consume(client, { stream: 'bad', from: 9 as From }), status.INVALID_ARGUMENT, 'INVALID_ARGUMENT'],
        [
          client.produce({ stream: 'bad', partition: 0, record: { value: large } }),
          status.INVALID_ARGUMENT,
          'TOO_LARGE',
        ],
        [
          client.produce({ stream: 'bad', partition: 0, records: numbers(10_001).map(text) }),
          status.INVALID_ARGUMENT,
          'INVALID_ARGUMENT',
        ],
        [
          client.produce({
            stream: 'bad',
            partition: 0,
            records: Array.from({ length: 9 }, () => ({ value: large.subarray(0, 2 ** 20) })),
          }),
          status.INVALID_ARGUMENT,
          'TOO_LARGE',
        ],
        [client.produce({ stream: 'bad', partition: 0 }), status.INVALID_ARGUMENT, 'INVALID_ARGUMENT'],
      ]
      const errors = await Promise.all(wrong.map(([promise]) => rejection(promise)))
      for (const [i, [, code, reason]] of wrong.entries()) {
        const error = errors[i]!
        assert.deepEqual([i, error.code, reasonOf(error)], [i, code, reason], error.details)
      }
    }
    for (const client of clients) assert.deepEqual(await client.all('bad'), ['kept'])
  })

  it('reject requests from a group member that has left or has an old generation', async () => {
    const client = await connect(cluster.addresses)
    try {
      const join = (member: string) =>
        client.run('GROUP.JOIN', 'readers', member, '15000', 'sticky', '7', '2')
      const commit = (member: string, generation: number, offset: number) =>
        client.run('GROUP.COMMIT', 'readers', member, generation, '7', '0', offset)
      await assert.rejects(commit('a', 1, 1), { code: 'NO_SUCH_GROUP' })
      await join('a')
      await commit('a', 1, 5)
      await client.run('GROUP.LEAVE', 'readers', 'a')
      await assert.rejects(commit('a', 1, 9), { code: 'NO_SUCH_MEMBER' })
      await join('a')
      await assert.rejects(commit('a', 1, 9), { code: 'STALE_GENERATION', outcome: 'refused' })
      assert.deepEqual(await client.run('GROUP.OFFSETS', 'readers'), [['7 0', '5']])
    } finally {
      await client.destroy()
    }
  })

  it('move to a new node during production and consumption, with each record delivered once and in order', async () => {
    const client = await connect({ addresses: cluster.addresses, timeout: 20_000 })
    try {
      const names = ['m0', 'm1', 'm2', 'm3', 'm4', 'm5']
      for (const name of names) await client.streams.create(name)
      const replicasOf = async (name: string) =>
        (await client.streams.describe(name)).parts.flatMap(each => each.replicas)
      const seen = new Map(names.map(name => [name, [] as string[]]))
      const followers = names.map(name => client.consume(name, { follow: true }))
      const following = followers.map(async (follower, i) => {
        const found = seen.get(names[i]!)!
        for await (const { offset, value } of follower) {
          assert.equal(offset, found.length)
          found.push(value)
        }
      })
      let isMoved = false
      const producing = names.map(async name => {
        let count = 0
        for (; count < 100 || !isMoved; count += 5) await client.produce(name, numbers(5, count))
        return count
      })
      const { id, address } = await cluster.add()
      await cluster.balanced().finally(() => {
        isMoved = true
      })
      const counts = await Promise.all(producing)
      const late = new StreamClient(address)
      const deadline = performance.now() + 10_000
      while (names.some((name, i) => seen.get(name)!.length < counts[i]!) && performance.now() < deadline)
        await new Promise(resolve => setTimeout(resolve, 10))
      for (const follower of followers) await follower.close()
      await Promise.all(following)
      const moved: string[] = []
      for (const [i, name] of names.entries()) {
        assert.deepEqual(seen.get(name), numbers(counts[i]!))
        assert.deepEqual(await late.all(name), numbers(counts[i]!))
        if ((await replicasOf(name)).includes(id)) moved.push(name)
      }
      late.close()
      assert.ok(moved.length > 0, 'none has moved')
    } finally {
      await client.destroy()
    }
  })
})
