import '../../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import { type Client, type ConsumeOptions, connect } from '../../../src/client/entry.ts'
import { type Cluster, startCluster } from '../../../src/testing.ts'

describe('the start of a consumer group', () => {
  let cluster: Cluster
  let client: Client
  before(async () => {
    cluster = await startCluster({ nodes: 1, shardCount: 2 })
    client = await connect({ addresses: cluster.addresses, timeout: 20_000 })
  })
  after(async () => {
    await client.destroy()
    await cluster.stop()
  })

  /** Creates a stream with an old record in each of two partitions, and returns a time after them. */
  async function create(stream: string): Promise<{ id: number; afterMs: number }> {
    const { id } = await client.streams.create(stream, { partitions: 2 })
    await produce(stream, 'old')
    const { parts } = await client.streams.describe(stream)
    const afterMs = Math.max(...parts.map(({ lastMs }) => lastMs!)) + 1
    while (Date.now() <= afterMs) await client.ping()
    return { id, afterMs }
  }
  async function produce(stream: string, value: string): Promise<void> {
    for (const partition of [0, 1]) await client.produce(stream, `${value}${partition}`, { partition })
  }
  async function read(stream: string, from: ConsumeOptions['from']): Promise<string> {
    const values: string[] = []
    for await (const { value } of client.consume(stream, { group: stream, from })) values.push(value)
    return values.sort().join(' ')
  }

  it('stays where `latest` or a time after the last record was when the first member became ready', async () => {
    for (const [stream, from] of [
      ['latest', 'latest'],
      ['future', new Date(Date.now() + 3_600_000)],
    ] as const) {
      await create(stream)
      assert.equal(await read(stream, from), '')
      await produce(stream, 'new')
      assert.equal(await read(stream, from), 'new0 new1')
    }
  })

  it('does not follow the `from` of later members', async () => {
    for (const [stream, expected] of [
      ['earliest', 'new0 new1 old0 old1'],
      ['offset', 'new0 new1'],
      ['time', 'new0 new1'],
    ] as const) {
      const { afterMs } = await create(stream)
      await produce(stream, 'new')
      const from = ({ earliest: 'earliest', offset: 1, time: new Date(afterMs) } as const)[stream]
      const first = client.consume(stream, { group: stream, from })
      await first.ready()
      await first.close()
      assert.equal(await read(stream, 'latest'), expected)
    }
  })

  it('is where a member joined that recorded no start', async () => {
    const { id } = await create('mixed')
    await client.run('GROUP.JOIN', 'mixed', 'old-member', 60_000, 'sticky', id, 2)
    await produce('mixed', 'new')
    // The old member owns both partitions, so this one is ready before it has any.
    const second = client.consume('mixed', { group: 'mixed', from: 'latest' })
    await second.ready()
    await produce('mixed', 'newer')
    await client.run('GROUP.LEAVE', 'mixed', 'old-member')
    const values: string[] = []
    for await (const { value } of second) values.push(value)
    assert.equal(values.sort().join(' '), 'new0 new1 newer0 newer1')
  })

  it('is decided again after its offsets were deleted', async () => {
    const { id } = await create('reset')
    assert.equal(await read('reset', 'earliest'), 'old0 old1')
    await produce('reset', 'new')
    await client.run('GROUP.RESET', 'reset', id, 0, 'NONE', id, 1, 'NONE')
    assert.equal(await read('reset', 'latest'), '')
  })
})
