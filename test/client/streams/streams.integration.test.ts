import '../../support/simulated-time.ts'
import assert from 'node:assert/strict'
import type { Readable } from 'node:stream'
import { after, before, describe, it } from 'node:test'
import { CallError, type Client, type ConsumeOptions, type StreamRecord } from '../../../src/client/entry.ts'
import type { Cluster } from '../../../src/testing.ts'
import { connect, startCluster } from '../setup.ts'

const numbers = (count: number, from = 0) => Array.from({ length: count }, (_, i) => `r${from + i}`)

describe('streams in the client', () => {
  let cluster: Cluster
  let client: Client
  before(async () => {
    cluster = await startCluster({ nodes: 3, shardCount: 8 })
    client = await connect({ addresses: cluster.addresses, timeout: 20_000 })
  })
  after(async () => {
    await client.destroy()
    await cluster.stop()
  })

  /** Reads the existing records, or the requested number of them. */
  async function read(
    stream: string,
    options: ConsumeOptions = {},
    max = Number.POSITIVE_INFINITY,
  ): Promise<StreamRecord<string>[]> {
    const found: StreamRecord<string>[] = []
    for await (const record of client.consume(stream, options)) if (found.push(record) >= max) break
    return found
  }
  const values = async (...args: Parameters<typeof read>) => (await read(...args)).map(({ value }) => value)

  it('are created, listed, described, changed, truncated and deleted', async () => {
    const { streams } = client
    const created = await streams.create('made', { partitions: 2, retentionMs: 60_000 })
    assert.deepEqual(
      [created.name, created.partitions, created.retentionMs, created.retentionBytes],
      ['made', 2, 60_000, null],
    )
    assert.equal((await streams.create('made', { partitions: 2, ifMissing: true })).id, created.id)
    await assert.rejects(streams.create('made'), { code: 'STREAM_EXISTS', outcome: 'refused' })
    assert.deepEqual(
      (await streams.list()).map(({ name }) => name),
      ['made'],
    )
    assert.equal((await streams.change('made', { retentionMs: null })).retentionMs, null)
    await client.produce('made', numbers(10), { partition: 1 })
    assert.equal(await streams.truncate('made', { partition: 1, before: 4 }), 4)
    const { parts } = await streams.describe('made')
    assert.deepEqual(
      parts.map(({ start, end, error }) => [start, end, error]),
      [
        [0, 0, null],
        [4, 10, null],
      ],
    )
    await streams.delete('made')
    await assert.rejects(streams.describe('made'), { code: 'NO_SUCH_STREAM' })
    await assert.rejects(client.produce('made', 'x'), { code: 'NO_SUCH_STREAM', outcome: 'refused' })
    await assert.rejects(values('made'), { code: 'NO_SUCH_STREAM' })
  })

  it('return each record with all of its fields, as text or bytes', async () => {
    await client.streams.create('whole')
    const startedMs = Date.now()
    const location = await client.produce('whole', {
      value: Buffer.from([0xff]),
      key: 'k',
      headers: [
        ['a', 1],
        ['a', 'two'],
      ],
      type: 7,
    })
    assert.deepEqual(location, { partition: 0, offset: 0 })
    await client.produce('whole', '')
    for await (const { timestampMs, ...record } of client.buffers.consume('whole')) {
      assert.ok(Math.abs(timestampMs - startedMs) < 60_000)
      if (record.offset === 1) {
        assert.deepEqual([record.value, record.key, record.headers], [Buffer.alloc(0), null, []])
        continue
      }
      assert.deepEqual(record, {
        stream: 'whole',
        partition: 0,
        offset: 0,
        value: Buffer.from([0xff]),
        key: Buffer.from('k'),
        type: 7,
        headers: [
          ['a', Buffer.from('1')],
          ['a', Buffer.from('two')],
        ],
      })
    }
  })

  it('append unawaited calls in order, in few batches', async () => {
    await client.streams.create('ordered')
    const results = await Promise.all(numbers(5_000).map(value => client.produce('ordered', value)))
    assert.deepEqual(
      results.map(({ offset }) => offset),
      Array.from({ length: 5_000 }, (_, i) => i),
    )
    const records = await read('ordered')
    assert.deepEqual(
      records.map(({ value }) => value),
      numbers(5_000),
    )
    // Records in the same entry share a timestamp.
    assert.ok(new Set(records.map(({ timestampMs }) => timestampMs)).size <= 10)
  })

  it('put records with the same key in the same partition as other producers do, and spread the rest', async () => {
    await client.streams.create('keyed', { partitions: 4, partitioner: 'xxhash64' })
    const keyed = await client.produce(
      'keyed',
      numbers(40).map((value, i) => ({ value, key: `u${i % 10}` })),
    )
    assert.equal(new Set(keyed.map(({ partition }) => partition)).size, 4)
    for (const [i, { partition, offset }] of keyed.entries()) {
      const [record] = await read('keyed', { partition, from: offset }, 1)
      assert.deepEqual([record!.value, record!.key], [`r${i}`, `u${i % 10}`])
      assert.equal(partition, keyed[i % 10]!.partition)
    }
    const single = await Promise.all(keyed.map((_, i) => client.produce('keyed', 'x', { key: `u${i % 10}` })))
    for (const [i, { partition }] of single.entries()) assert.equal(partition, keyed[i]!.partition)
    const spread = new Set<number>()
    for (let i = 0; i < 8; i++) spread.add((await client.produce('keyed', 'y')).partition)
    assert.equal(spread.size, 4)
    assert.equal((await read('keyed')).length, 88)
  })

  it('reject an invalid record without affecting the others in its batch', async () => {
    await client.streams.create('harm')
    const mixed = await Promise.allSettled([
      client.produce('harm', 'a'),
      client.produce('harm', Buffer.alloc(2 ** 23)),
      client.produce('harm', { value: 'b', key: 'k'.repeat(2 ** 23) }),
      client.produce('harm', 'c'),
    ])
    assert.deepEqual(
      mixed.map(each => (each.status === 'fulfilled' ? each.value.offset : each.reason.code)),
      [0, 'TOO_LARGE', 'TOO_LARGE', 1],
    )
    await assert.rejects(client.produce('harm', 'x', { partition: 9 }), {
      code: 'NO_SUCH_PARTITION',
      outcome: 'refused',
    })
    await assert.rejects(client.produce('harm', null as unknown as string), TypeError)
    await assert.rejects(client.produce('harm', numbers(10_001)), { outcome: 'refused' })
    assert.deepEqual(await client.produce('harm', []), [])
    assert.deepEqual(await values('harm'), ['a', 'c'])
    await assert.rejects(values('harm', { from: 99 }), (error: CallError) => {
      assert.ok(error instanceof CallError)
      assert.match(error.message, /harm\/0 holds 0 to 1, and its next offset is 2/)
      return error.code === 'OFFSET_OUT_OF_RANGE'
    })
    assert.throws(() => client.consume('harm', { from: 'yesterday' as 'latest' }), TypeError)
  })

  it('are read from a given position, or from where another consumer stopped', async () => {
    await client.streams.create('from', { partitions: 2 })
    for (const partition of [0, 1]) await client.produce('from', numbers(10), { partition })
    const first = client.consume('from', { from: { 0: 8 } })
    const seen: string[] = []
    for await (const { partition, offset } of first) if (seen.push(`${partition}:${offset}`) === 7) break
    assert.equal(seen.filter(each => each.startsWith('0')).length, 2)
    const written = JSON.parse(JSON.stringify(first.positions))
    const rest = await read('from', { from: written })
    assert.equal(new Set([...seen, ...rest.map(each => `${each.partition}:${each.offset}`)]).size, 12)
    const [tenth] = await read('from', { partition: 1, from: 9 })
    const since = await read('from', { partition: 1, from: new Date(tenth!.timestampMs) })
    assert.ok(since.some(({ offset }) => offset === 9))
    const latest = client.consume('from', { from: 'latest', follow: true })
    await latest.ready()
    await client.produce('from', 'new', { partition: 1 })
    for await (const record of latest) {
      assert.deepEqual([record.partition, record.offset, record.value], [1, 10, 'new'])
      break
    }
  })

  it('end when the consumer is closed, when its client is, or with an AbortError', async () => {
    await client.streams.create('ends')
    const other = await connect(cluster.addresses)
    const drain = async (consumer: AsyncIterable<unknown>, end: () => unknown) => {
      for await (const _ of consumer) end()
    }
    await client.produce('ends', 'x')
    const closing = client.consume('ends', { follow: true })
    await drain(closing, () => closing.close())
    await drain(other.consume('ends', { follow: true }), () => setImmediate(() => other.close()))
    await assert.rejects(other.consume('ends').ready(), { code: 'CLOSED' })
    const controller = new AbortController()
    await assert.rejects(
      drain(client.consume('ends', { follow: true, signal: controller.signal }), () => controller.abort()),
      { name: 'AbortError', code: 'ABORTED' },
    )
    const stopped = new AbortController()
    const call = client.with({ signal: stopped.signal }).produce('ends', 'y')
    stopped.abort()
    await assert.rejects(call, { name: 'AbortError' })
  })

  it('share one signal among any number of calls without a listener leak warning', async () => {
    const warnings: Error[] = []
    const onWarning = (warning: Error) => warnings.push(warning)
    process.on('warning', onWarning)
    const { streams } = client.with({ signal: new AbortController().signal })
    await Promise.all(Array.from({ length: 20 }, () => streams.list()))
    await new Promise(resolve => setImmediate(resolve))
    process.off('warning', onWarning)
    assert.deepEqual(warnings, [])
  })

  it('apply backpressure to the node instead of buffering for a slow consumer', async () => {
    await client.streams.create('slow')
    const value = Buffer.alloc(64 * 1024, 1)
    for (let i = 0; i < 3; i++)
      await Promise.all(Array.from({ length: 64 }, () => client.produce('slow', value)))
    const consumer = client.buffers.consume('slow')
    // This process buffers messages of at most 128 KiB plus one record.
    let count = 0
    for await (const record of consumer) {
      assert.equal(record.offset, count++)
      if (count !== 20) continue
      type Sources = Map<string, { cursors: Map<number, { reader: { call: Readable | null } }> }>
      const { cursors } = (consumer as unknown as { sources: Sources }).sources.get('slow')!
      await new Promise(resolve => setTimeout(resolve, 200))
      const waiting = cursors.get(0)!.reader.call!.readableLength
      assert.ok(waiting > 0 && waiting <= 17, `${waiting} messages`)
    }
    assert.equal(count, 192)
  })

  it('are updated atomically with keys', async () => {
    await client.streams.create('orders{u1}')
    const both = [
      ['SET', '{u1}order:7', 'new', 'NX'],
      { stream: 'orders{u1}', records: ['7 is new', { value: 'again', key: 'k' }] },
    ] as const
    const { replies, revision } = await client.atomic(both)
    assert.deepEqual(replies, [true, 0])
    assert.ok(revision > 0)
    await assert.rejects(client.atomic(both), { code: 'CONDITION_NOT_MET', outcome: 'refused' })
    assert.deepEqual(await values('orders{u1}'), ['7 is new', 'again'])
    await client.atomic([['SET', 'a', 1], { stream: 'orders{u1}', records: ['from another slot'] }])
    assert.deepEqual(await values('orders{u1}'), ['7 is new', 'again', 'from another slot'])
    await assert.rejects(client.atomic([]), TypeError)
  })

  it('deliver each record once and in order while nodes stop and start', async () => {
    await client.streams.create('through', { partitions: 2 })
    const seen = [[], []] as string[][]
    const follower = client.consume('through', { follow: true })
    const following = (async () => {
      for await (const { partition, offset, value } of follower) {
        assert.equal(offset, seen[partition]!.length)
        seen[partition]!.push(value)
        if (seen[0]!.length === 300 && seen[1]!.length === 300) break
      }
    })()
    const producing = [0, 1].map(async partition => {
      for (let i = 0; i < 300; i += 3)
        await Promise.all(numbers(3, i).map(value => client.produce('through', value, { partition })))
    })
    for (const node of cluster.nodes) {
      await node.stop()
      await node.start()
      await cluster.settled()
    }
    await Promise.all(producing)
    await following
    assert.deepEqual(seen, [numbers(300), numbers(300)])
  })
})
