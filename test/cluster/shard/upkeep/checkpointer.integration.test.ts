import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import type { HostLimits } from '../../../../src/cluster/shard/loop/host-options.ts'
import { SingleHost } from '../single-host.ts'

const replicas = [1, 2, 3, 4]

async function started(limits: Partial<HostLimits>, journalSegments = 8): Promise<SingleHost> {
  const host = new SingleHost()
  host.limits = limits
  host.journalSegments = journalSegments
  host.start()
  for (const id of replicas) await host.found(id, id)
  return host
}

describe('the checkpoints of a node', () => {
  it('take turns when they are due faster than the disk completes them', async () => {
    const host = await started({ memtableBytesMax: 1 })
    for (let round = 0; round < 200; round++) {
      for (const id of replicas) host.propose(id, 'SET', 'k', String(round))
      await host.run(0.25)
    }
    const behind = [...host.host.all()].map(each => each.appliedIndex - (each.state.checkpointed?.index ?? 0))
    assert.ok(Math.max(...behind) < 100, behind.join())
  })

  it('start only on request while they are postponed', async () => {
    const host = await started({ memtableBytesMax: 1 })
    await host.run(100)
    const { checkpointer } = host.host
    const before = checkpointer.count
    checkpointer.postpone(1_000)
    for (const id of replicas) await host.put(id, 'k', 'v'.repeat(100))
    const wanted = host.host.replica(1)!
    await host.waitFor(checkpointer.cover(wanted, wanted.appliedIndex))
    await host.run(100)
    assert.equal(checkpointer.count - before, 1)
    await host.run(1_500)
    assert.equal(checkpointer.count - before, replicas.length)
  })

  it('of all replicas leave out one that is removed while they wait, and continue afterward', async () => {
    const host = await started({})
    for (const id of replicas) await host.put(id, 'k', 'v')
    const { checkpointer } = host.host
    const running = checkpointer.checkpoint(host.host.replica(2)!)
    const all = checkpointer.checkpointAll(host.incarnation.clock.now() + 5_000)
    await host.waitFor(Promise.all([running, all, host.host.destroy(1)]))
    await host.run(10)
    assert.deepEqual([host.incarnation.fatal, checkpointer.isRunning], [[], false])
    for (const each of host.host.all()) assert.equal(each.state.checkpointed?.index, each.appliedIndex)
  })

  it('hold up writes that would take the memtables beyond their total limit, and lose none', async () => {
    const peakOf = async (limit: number) => {
      const host = new SingleHost()
      host.memtablesBytesMax = limit
      host.start()
      for (const id of replicas) await host.found(id, id)
      let peak = 0
      const write = async (id: number, turn: number) => {
        const replica = host.host.all()
        peak = Math.max(
          peak,
          [...replica].reduce((sum, { state }) => sum + state.memtableBytes, 0),
        )
        await host.put(id, `k${turn}`, 'v'.repeat(1_000))
      }
      for (let turn = 0; turn < 50; turn++) for (const id of replicas) await write(id, turn)
      for (const id of replicas)
        for (let turn = 0; turn < 50; turn++) assert.equal(host.get(id, `k${turn}`)?.length, 1_000)
      return peak
    }
    assert.ok((await peakOf(Number.POSITIVE_INFINITY)) > 200_000)
    assert.ok((await peakOf(2_000)) < 4_000)
  })

  const put = async (host: SingleHost, ids: readonly number[], count: number, value = 'v') => {
    for (let i = 0; i < count; i++) for (const id of ids) await host.put(id, 'k', value)
    await host.run(300)
  }

  it('let short writes to long rows fill a larger memtable', async () => {
    const checkpointsWith = async (amplificationMax: number) => {
      // Each of these writes takes a page of the journal, which must not be the cause of a checkpoint.
      const host = await started({ memtableBytesMax: 10_000, activeSharesMax: 1, amplificationMax }, 64)
      for (let i = 0; i < 100; i++) {
        host.propose(1, 'SETRANGE', `k${i}`, '900', 'v')
        await host.run(20)
      }
      return host.host.checkpointer.count
    }
    assert.deepEqual([await checkpointsWith(1), await checkpointsWith(4)], [10, 2])
  })

  it('run once for every changed replica on request', async () => {
    const host = await started({})
    await put(host, replicas, 1)
    assert.equal(host.host.checkpointer.count, 0)
    host.host.checkpointer.checkpointSoon()
    await host.run(1_000)
    await put(host, replicas, 1)
    assert.equal(host.host.checkpointer.count, replicas.length)
  })

  it('wait for several shares of one busy replica', async () => {
    const host = await started({ entriesBetweenCheckpointsMax: 10, activeSharesMax: 4 })
    await put(host, [1], 35)
    assert.equal(host.host.checkpointer.count, 0)
    await put(host, [1], 5)
    assert.equal(host.host.checkpointer.count, 1)
  })

  it('wait for one share only while all replicas together have too many', async () => {
    const host = await started({ entriesBetweenCheckpointsMax: 10, activeSharesMax: 4, nodeSharesMax: 4 })
    await put(host, replicas, 10)
    assert.equal(host.host.checkpointer.count, 1)
  })

  it('wait for one share only if entries are large', async () => {
    const host = await started({
      entriesBetweenCheckpointsMax: 10,
      memtableBytesMax: 1_000,
      activeSharesMax: 4,
    })
    await put(host, [1], 10, 'v'.repeat(500))
    assert.equal(host.host.checkpointer.count, 1)
  })

  it('keep the one that is to be copied, even if the replica was busy before it', async () => {
    const host = await started({ memtableBytesMax: 1_000, checkpointAgeMsMax: 5_000 })
    await put(host, [1], 1, 'v'.repeat(5_000))
    const replica = host.host.replica(1)!
    const index = replica.proposeVerify()
    replica.copiedAt = index
    host.host.touch(replica)
    await put(host, [1], 1)
    await host.run(10_000)
    assert.equal(replica.state.checkpointed?.index, index)
  })

  it('keep the journal within its budget while writes never pause', async () => {
    const host = await started({})
    for (let round = 0; round < 1_000; round++) {
      host.propose(1, 'SET', 'k', 'v'.repeat(2_000))
      await host.run(0.25)
    }
    const { usedBytes, budgetBytes } = host.incarnation.journal.stats()
    assert.ok(usedBytes <= 2 * budgetBytes, `${usedBytes} of ${budgetBytes} bytes`)
  })

  it('give no further turn to a replica that was destroyed meanwhile', async ({ mock }) => {
    const host = await started({ checkpointAgeMsMax: 500 })
    await host.put(1, 'k', 'v')
    const replica = host.host.replica(1)!
    const { checkpointedAtMs } = replica
    assert.ok(await host.run(1_000, () => replica.checkpointedAtMs > checkpointedAtMs))
    const requested = mock.method(replica.raft, 'hasReady')
    await host.waitFor(host.host.destroy(1))
    await host.run(100)
    assert.equal(requested.mock.callCount(), 0)
  })

  it('are spread over half of their maximum age', async () => {
    const host = await started({ checkpointAgeMsMax: 8_000 })
    for (const id of replicas) await host.put(id, 'k', 'v')
    await host.run(12_000)
    const seconds = [...host.host.all()].map(each => Math.round(each.checkpointedAtMs / 1_000))
    assert.deepEqual(seconds, [8, 9, 10, 11])
  })
})
