/** A backup can read its shards long after the barrier. Each scenario is a reason to replace or delete their checkpoints meanwhile. */
import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8 } from '../../src/base/lib/bytes.ts'
import { execute, plainCall } from '../../src/cluster/node/ports.ts'
import { SimCluster } from './sim-cluster.ts'

async function afterBarrier(shardCount: number) {
  const cluster = new SimCluster(9, { isWatched: true, shardCount })
  const { world, machines } = cluster
  assert.ok(await cluster.boot(3))
  await world.run(world.nowMs + 5_000)
  const node = machines[0]!.node!
  const outcome = async <Result>(call: Promise<Result>) => {
    let isSettled = false
    void Promise.allSettled([call]).then(() => (isSettled = true))
    assert.ok(await world.run(world.nowMs + 10_000, () => isSettled), 'the call does not end')
    return await call
  }
  const run = (command: string, ...args: string[]) =>
    outcome(execute(node, plainCall(command, args.map(fromUtf8), 5_000)))
  const { shards } = await outcome(node.copies.takeBarrier())
  const copy = (shard: number) => outcome(node.copies.create(shard, shards[shard]!))
  const assertKept = async () => {
    for (const [shard, { index }] of shards.entries()) assert.equal((await copy(shard)).index, index)
    assert.deepEqual([...cluster.violations, ...cluster.invariants!.violations], [])
  }
  return { cluster, world, node, shards, outcome, run, assertKept }
}

describe('the shards of a barrier are kept', () => {
  it('while short writes fill the memtable', async () => {
    const { world, run, assertKept } = await afterBarrier(1)
    for (let i = 0; i < 1_500; i++) await run('SETRANGE', `k${i}`, '3900', 'v')
    await world.run(world.nowMs + 1_000)
    await assertKept()
  })

  it('while the writes of another shard fill the journal', async () => {
    const { cluster, run, assertKept } = await afterBarrier(2)
    for (let i = 0; i < 8; i++) await run('SET', `k${i}`, 'v')
    const { budgetBytes } = cluster.machines[0]!.journalStats()!
    for (let i = 0; i < 100; i++) await run('SET', 'k0', 'v'.repeat(budgetBytes / 50))
    await assertKept()
  })

  it('without delaying a backup that has no barrier', async () => {
    const { node, outcome, run, assertKept } = await afterBarrier(1)
    const { revision } = await run('SET', 'k', 'v')
    assert.ok((await outcome(node.copies.create(0, null))).index >= revision)
    await assertKept()
  })

  it('while they move to new nodes', async () => {
    const { cluster, world, shards, assertKept } = await afterBarrier(8)
    const { machines } = cluster
    for (let i = 0; i < 3; i++) void cluster.add().start({ seeds: [machines[0]!.address] })
    const hasMoved = ({ node }: { node: string }, shard: number) =>
      machines.find(({ nodeId }) => nodeId === node)!.node!.host.group(shard) === undefined
    assert.ok(await world.run(world.nowMs + 60_000, () => shards.some(hasMoved) && cluster.isSettled(6)))
    await assertKept()
  })
})

it('a barrier whose entry another leader has replaced is reported as lost, without a wait', async () => {
  const { cluster, node, shards, outcome, run } = await afterBarrier(1)
  const leader = cluster.machines.find(({ nodeId }) => nodeId === shards[0]!.node)!
  const { revision: index } = await run('SET', 'k', 'v')
  leader.node!.host.group(0)!.copiedAt = index
  await assert.rejects(outcome(node.copies.create(0, { node: leader.nodeId, index })), {
    code: 'NO_SUCH_TRANSFER',
  })
})

describe('the copy of a retained checkpoint is hurried', () => {
  /** A shard whose copy does not end. */
  async function duringCopy() {
    const { cluster, shards, run, assertKept } = await afterBarrier(1)
    await assertKept()
    const leader = cluster.machines.find(({ nodeId }) => nodeId === shards[0]!.node)!
    const { host } = leader.node!
    host.group(0)!.copiedAt = shards[0]!.index
    return { leader, host, run }
  }

  it('before the memtable forces another checkpoint', async () => {
    const { host, run } = await duringCopy()
    assert.ok(!host.checkpointer.isCopyUrgent)
    for (let i = 0; i < 1_500 && !host.checkpointer.isCopyUrgent; i++)
      await run('SETRANGE', `k${i}`, '3900', 'v')
    assert.ok(host.checkpointer.isCopyUrgent)
  })

  it('when the journal reaches its budget, although the memtable stays empty', async () => {
    const { leader, host, run } = await duringCopy()
    const { budgetBytes } = leader.journalStats()!
    let percent = 0
    for (; percent < 110 && !host.checkpointer.isCopyUrgent; percent++)
      await run('SET', 'absent', 'v'.repeat(budgetBytes / 100), 'XX')
    assert.ok(percent > 50 && percent < 110, `hurried at ${percent}% of the budget`)
  })
})
