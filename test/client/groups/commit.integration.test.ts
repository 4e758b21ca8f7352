import '../../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import type { Client, StreamRecord } from '../../../src/client/entry.ts'
import type { Cluster } from '../../../src/testing.ts'
import { until } from '../../wire/grpc/harness.ts'
import { connect, startCluster } from '../setup.ts'

describe('manual commits of a consumer group', () => {
  let cluster: Cluster
  let client: Client
  before(async () => {
    cluster = await startCluster({ nodes: 1, shardCount: 2 })
    client = await connect({ addresses: cluster.addresses, timeout: 20_000 })
    await client.streams.create('one')
    await client.produce('one', ['a', 'b', 'c', 'd'])
  })
  after(async () => {
    await client.destroy()
    await cluster.stop()
  })
  const remaining = async (group: string) => {
    const values: string[] = []
    for await (const { value } of client.consume('one', { group, autoCommit: false })) values.push(value)
    return values.join('')
  }

  it('are the only way that offsets advance, and never move them back', async () => {
    assert.equal(await remaining('manual'), 'abcd')
    const consumer = client.consume('one', { group: 'manual', autoCommit: false })
    for await (const record of consumer) {
      if (record.value !== 'b') continue
      await consumer.commit(record)
      await consumer.commit({ 0: 1 })
    }
    assert.equal(await remaining('manual'), 'cd')
    await assert.rejects(consumer.commit(), { code: 'CLOSED', message: /onRevoke/ })
  })

  it('can finish a last batch in onRevoke', async () => {
    const batch: StreamRecord<string>[] = []
    const onRevoke = () => consumer.commit(batch.splice(0))
    const consumer = client.consume('one', { group: 'batches', autoCommit: false, onRevoke })
    for await (const record of consumer) if (batch.push(record) === 3) await consumer.commit(batch.splice(0))
    assert.equal(await remaining('batches'), '')
  })

  it('reject offsets that were not delivered, malformed arguments and a consumer without a group', async () => {
    const consumer = client.consume('one', { group: 'invalid' })
    for await (const _ of consumer) {
      await assert.rejects(consumer.commit({ 0: 2 }), /has not delivered offset 1 of partition 0/)
      for (const bad of [7, null, { offset: 0 }, { first: 1 }, [null], new Map([[0, 1]])])
        await assert.rejects(consumer.commit(bad as never), TypeError)
      break
    }
    assert.equal(await remaining('invalid'), 'abcd')
    await assert.rejects(client.consume('one').commit(), /no group/)
    assert.throws(() => client.consume('one', { autoCommit: false }), /require a group/)
  })

  it('hand a partition over at the offset of onRevoke, and reject later commits of it', async () => {
    await client.streams.create('two', { partitions: 2 })
    for (const partition of [0, 1]) await client.produce('two', 'old', { partition })
    const options = { group: 'moving', autoCommit: false, follow: true }
    const records: StreamRecord<string>[] = []
    const revoked: number[] = []
    const first = client.consume('two', {
      ...options,
      async onRevoke(partitions) {
        await first.commit()
        revoked.push(...partitions)
      },
    })
    const reading = (async () => {
      for await (const record of first) records.push(record)
    })()
    await until('both records are read', () => records.length === 2, 20_000)
    const second = client.consume('two', options)
    await second.ready()
    await until(
      'a partition is revoked',
      () => !(revoked[0]! in first.positions) && revoked.length > 0,
      20_000,
    )
    const partition = revoked[0]!
    await client.produce('two', 'new', { partition })
    for await (const { value } of second) {
      assert.equal(value, 'new')
      await assert.rejects(first.commit({ [partition]: 1 }), { code: 'STALE_GENERATION' })
      break
    }
    await first.close()
    await reading
  })
})
