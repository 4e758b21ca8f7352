/** The coordinator of Kafka's transactions, at the moments that random faults rarely hit. */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { RoundhouseError } from '../../src/base/errors.ts'
import { fromUtf8, toUtf8 } from '../../src/base/lib/bytes.ts'
import { sleep } from '../../src/base/lib/clock.ts'
import { deferred } from '../../src/base/lib/deferred.ts'
import type { Producer } from '../../src/cluster/node/producers/ports.ts'
import { packBatch } from '../../src/cluster/node/streams/batch.ts'
import { endTransaction } from '../../src/core/commands/producers/producers.ts'
import { transactionalLimits } from '../../src/core/keyspace/producers/rows.ts'
import { setLimits } from '../support/limits/shrink.ts'
import { finish, wait } from './by-hand.ts'
import { SimCluster } from './sim-cluster.ts'
import { SimVolume } from './volume.ts'

const reserveBytes = 2 ** 20
const timeoutMs = 20_000
const limited = (name: string, value: number) =>
  setLimits(new Map([[`core/keyspace/producers/rows:transactionalLimits.${name}`, value]]))

/** Starts three nodes. The first has opened a transaction with an offset, and with a record in every shard. */
async function opened(shardCount: number) {
  const cluster = new SimCluster(1, { shardCount })
  assert.ok(await cluster.boot(3, machine => SimVolume.mount(machine, 2 ** 25, reserveBytes)))
  await wait(cluster, 3_000)
  const [node, other] = [cluster.machines[0]!.node!, cluster.machines[1]!.node!]
  const run = <Result>(work: Promise<Result>) => finish(cluster, work)
  const settings = { retentionMs: null, retentionBytes: null, ifMissing: false }
  await run(node.streams.create({ name: 't', partitions: shardCount, ...settings }))
  const partitions = await run(
    Promise.all(Array.from({ length: shardCount }, (_, i) => node.streams.find('t', i))),
  )
  const fill = async (producer: Producer, sequence = 0) => {
    await node.producers.add(producer, { partitions, groups: ['g'] })
    const offsets = [{ stream: partitions[0]!.id, partition: 0, offset: 1, metadata: '' }]
    await node.producers.stageOffsets(producer, 'g', { member: '', instance: null, generation: -1, offsets })
    const admission = await node.producers.admit(producer)
    for (const { stream, id, partition } of partitions)
      await node.streams.produceEncoded({
        stream,
        streamId: id,
        partition,
        records: packBatch([{ key: null, value: fromUtf8('v'), headers: [], type: 0 }]),
        hasKeys: false,
        sequence: { producer: producer.producerId, epoch: producer.epoch, sequence },
        transaction: admission(id, partition),
        timeoutMs,
      })
  }
  const producer = await run(node.producers.init({ id: 'p', timeoutMs }))
  await run(fill(producer))
  /** Returns what became of the last record, if that is the same in all partitions. */
  const outcome = async () => {
    const ranges = await run(Promise.all(partitions.map(each => other.streams.rangeOf(each))))
    const outcomes = ranges.map(({ visibleEnd, stable, end }) =>
      stable < end ? 'open' : visibleEnd < end ? 'aborted' : 'committed',
    )
    return [...new Set(outcomes)].join()
  }
  return { cluster, node, other, producer, run, fill, outcome }
}

describe('a Kafka transaction', () => {
  for (const shardCount of [1, 2])
    it(`ends at its timeout although the disks are almost full, in ${shardCount} shards`, async () => {
      const { cluster, outcome } = await opened(shardCount)
      for (const { volume } of cluster.machines) volume!.leave(0.4 * reserveBytes)
      await wait(cluster, timeoutMs - 2_000)
      assert.equal(await outcome(), 'open')
      await wait(cluster, 4_000)
      assert.equal(await outcome(), 'aborted')
    })

  for (const stage of ['PREPARE', 'committed'])
    it(`is visible everywhere once another node confirms it, after its coordinator died at "${stage}"`, async t => {
      const { cluster, node, other, producer, run, outcome } = await opened(4)
      const reached = deferred<void>()
      const stop = () => new Promise<never>(() => reached.resolve())
      const { coordinator, steps } = node.router.transactions
      const call = steps.call.bind(steps)
      let prepares = 0
      t.mock.method(steps.leases, 'renew', () => [])
      coordinator.onStage = each => (each === stage ? stop() : undefined)
      t.mock.method(steps, 'call', (...args: Parameters<typeof call>) =>
        args[1].name === `TXN.${stage}` && ++prepares === 2 ? stop() : call(...args),
      )
      void node.producers.end(producer, 'commit')
      await run(reached.promise)
      await run(other.producers.end(producer, 'commit'))
      assert.equal(await outcome(), 'committed')
      assert.deepEqual(cluster.violations, [])
    })

  it('commits although its rounds together take longer than a call may', async t => {
    const { cluster, node, producer, run, outcome } = await opened(2)
    const { steps } = node.router.transactions
    const call = steps.call.bind(steps)
    t.mock.method(steps, 'call', async (...args: Parameters<typeof call>) => {
      await sleep(cluster.machines[0]!.clock, 0.6 * steps.options.timeoutMsMax)
      return call(...args)
    })
    await run(node.producers.end(producer, 'commit'))
    assert.equal(await outcome(), 'committed')
  })

  it('is not ended by a slow request for the previous one', async t => {
    const { node, other, producer, run, fill, outcome } = await opened(2)
    const [reached, released] = [deferred<void>(), deferred<void>()]
    const { steps } = other.router.transactions
    const call = steps.call.bind(steps)
    t.mock.method(steps, 'call', async (...args: Parameters<typeof call>) => {
      reached.resolve()
      await released.promise
      return call(...args)
    })
    const slow = other.producers.end(producer, 'commit')
    await run(reached.promise)
    await run(node.producers.end(producer, 'commit'))
    await run(fill(producer, 1))
    released.resolve()
    await assert.rejects(run(slow), { code: 'TRANSACTION_STATE' })
    assert.equal(await outcome(), 'open')
  })

  it('is not ended by the second attempt of a request whose client has left', async t => {
    const { node, producer, run, outcome } = await opened(2)
    const lose = () =>
      Promise.reject(new RoundhouseError('OUTCOME_UNKNOWN', { why: 'the read has timed out' }))
    t.mock.method(node.producers.calls, 'execute', lose, { times: 1 })
    const ending = node.producers.end(producer, 'commit', () =>
      Promise.reject(new Error('the client has left')),
    )
    await assert.rejects(run(ending), { code: 'OUTCOME_UNKNOWN' })
    assert.equal(await outcome(), 'open')
  })

  it('is aborted when its ID runs out of epochs and gets another producer ID', async t => {
    t.after(limited('epochMax', 1))
    const { other, producer, run, fill, outcome } = await opened(2)
    const next = await run(other.producers.init({ id: 'p', timeoutMs, previous: producer }))
    assert.deepEqual(
      [next.epoch, next.producerId > producer.producerId, await outcome()],
      [0, true, 'aborted'],
    )
    await run(fill(next).then(() => other.producers.end(next, 'commit')))
    assert.equal(await outcome(), 'committed')
  })

  it('can have the most partitions in one shard or in several', async () => {
    for (const shardCount of [1, 2]) {
      const { node, producer, run, outcome } = await opened(shardCount)
      const location = await run(node.streams.find('t', 0))
      const partitions = Array.from({ length: transactionalLimits.partitionsMax }, (_, partition) => ({
        ...location,
        partition,
      }))
      await run(node.producers.add(producer, { partitions: partitions.slice(shardCount) }))
      await run(node.producers.end(producer, 'commit'))
      assert.equal(await outcome(), 'committed')
    }
  })

  for (const isCommit of [true, false])
    it(`ends in the shards that have lost its ${isCommit ? 'commit' : 'abort'}, but not while it is open`, async () => {
      const { cluster, node, run, fill, outcome } = await opened(2)
      const { calls } = node.producers
      await run(node.producers.init({ id: 'p', timeoutMs: 3_600_000 }).then(fill))
      await wait(cluster, 65_000)
      assert.equal(await outcome(), 'open')
      const row = await run(node.producers.describe('p'))
      await run(calls.run(endTransaction, fromUtf8('p'), { ...row!, isCommit }))
      await wait(cluster, 35_000)
      assert.equal(await outcome(), isCommit ? 'committed' : 'aborted')
      const args = [fromUtf8('g'), fromUtf8('{"streams":null,"showsPending":true}')]
      const { reply } = await run(calls.execute({ command: 'GROUP.KAFKA.OFFSETS', args }))
      assert.ok(reply.kind === 'value')
      assert.equal(JSON.parse(toUtf8(reply.value))[0]?.offset, isCommit ? 1 : undefined)
    })

  it('leaves no ID behind', async t => {
    t.after(limited('idleMs', 5_000))
    const { cluster, other, run } = await opened(1)
    await wait(cluster, timeoutMs + 8_000)
    assert.deepEqual(await run(other.producers.list()), [])
  })
})
