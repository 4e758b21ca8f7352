import '../../support/simulated-time.ts'
import assert from 'node:assert/strict'
import { after, before, describe, it } from 'node:test'
import type { Client, Consumer } from '../../../src/client/entry.ts'
import type { Cluster } from '../../../src/testing.ts'
import { until } from '../../wire/grpc/harness.ts'
import { connect, startCluster } from '../setup.ts'

describe('closing a member during a batch', { concurrency: true }, () => {
  let cluster: Cluster
  let client: Client
  const open = () => connect({ addresses: cluster.addresses, timeout: 20_000 })
  before(async () => {
    cluster = await startCluster({ nodes: 1, shardCount: 2 })
    client = await open()
    await client.streams.create('mail')
    await client.produce('mail', ['a', 'b', 'c'])
  })
  after(async () => {
    await client.destroy()
    await cluster.stop()
  })

  /** Resolves when the loop has its first batch, which it holds until `finish`. */
  async function hold(consumer: Consumer<string>, afterward = async () => {}) {
    let finish = null as (() => void) | null
    const loop = (async () => {
      for await (const _ of consumer.batches()) {
        await new Promise<void>(resolve => (finish = resolve))
        await afterward()
      }
    })()
    await until('the batch is in hand', () => finish !== null, 20_000)
    return { loop, finish: finish! }
  }
  const remaining = async (group: string) => {
    let values = ''
    for await (const { value } of client.consume('mail', { group })) values += value
    return values
  }
  async function heartbeats(group: string, count: number) {
    const seen = new Set<number>()
    const hasBeaten = async () => {
      const { members } = JSON.parse(String(await client.run('GROUP.DESCRIBE', group)))
      assert.equal(members.length, 1)
      return seen.add(members[0].lastHeartbeatMs).size > count
    }
    await until('the member sends heartbeats', hasBeaten, 20_000)
  }

  for (const closed of ['consumer', 'client'] as const)
    for (const autoCommit of [true, false])
      it(`through its ${closed} keeps its partitions until the batch is committed ${autoCommit ? 'automatically' : 'by the loop'}`, async t => {
        const [group, own] = [`${closed}-${autoCommit}`, await open()]
        t.after(() => own.destroy())
        const consumer = own.consume('mail', { group, follow: true, autoCommit })
        const { loop, finish } = await hold(consumer, async () =>
          autoCommit ? undefined : consumer.commit(),
        )
        const closing = (closed === 'client' ? own : consumer).close()
        await heartbeats(group, 3)
        finish()
        await Promise.all([closing, loop])
        assert.equal(await remaining(group), '')
      })

  for (const closed of ['consumer', 'client'] as const)
    it(`through its ${closed} returns to a loop that awaits it, and leaves once that has finished its record`, async t => {
      const [group, own] = [`inside-${closed}`, await open()]
      t.after(() => own.destroy())
      const consumer = own.consume('mail', { group, follow: true })
      for await (const { value } of consumer) {
        if (value !== 'b') continue
        await (closed === 'client' ? own : consumer).close()
        await heartbeats(group, 1)
      }
      assert.equal(await remaining(group), 'c')
    })

  it('through its signal keeps its partitions too, and commits nothing', async () => {
    const abort = new AbortController()
    const { loop, finish } = await hold(client.consume('mail', { group: 'aborted', signal: abort.signal }))
    abort.abort()
    await heartbeats('aborted', 3)
    finish()
    await assert.rejects(loop)
    assert.equal(await remaining('aborted'), 'abc')
  })

  it('waits no longer than processingTimeout', async () => {
    const consumer = client.consume('mail', { group: 'stuck', processingTimeout: '1s' })
    const { loop, finish } = await hold(consumer)
    await consumer.close()
    assert.equal(await remaining('stuck'), 'abc')
    finish()
    await assert.rejects(loop, { code: 'PROCESSING_TIMEOUT' })
  })

  it('stops waiting when its client is destroyed', async () => {
    const own = await open()
    const consumer = own.consume('mail', { group: 'destroyed' })
    const { loop, finish } = await hold(consumer)
    await Promise.all([consumer.close(), own.destroy()])
    finish()
    await assert.rejects(loop, { code: 'CLOSED' })
  })
})
