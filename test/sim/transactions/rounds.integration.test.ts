/** The entries that a transaction across shards costs, and when they are written. */
import assert from 'node:assert/strict'
import { afterEach, describe, it } from 'node:test'
import { supportedLevel } from '../../../src/base/feature-levels.ts'
import { finishLimits } from '../../../src/cluster/node/transactions/finisher.ts'
import { thisRelease } from '../../../src/core/commands/machine/release.ts'
import { previousRelease } from '../releases.ts'
import { keys, start } from './two-shards.ts'

const usual = { ...finishLimits }
afterEach(() => Object.assign(finishLimits, usual))

/** Starts three nodes whose leaders hold FINISH for a second. */
async function startHolding(hasSessions = false) {
  const scene = await start(3, hasSessions)
  const { world, machines } = scene.cluster
  Object.assign(finishLimits, { delayMs: 900, unrecordedMs: 900 })
  const replicas = () =>
    keys.map(
      (_, shard) => machines.map(({ node }) => node!.host.group(shard)!).find(({ isLeader }) => isLeader)!,
    )
  const before = replicas().map(({ appliedIndex }) => appliedIndex)
  return {
    ...scene,
    pass: (ms: number) => world.run(world.nowMs + ms),
    entries: () => replicas().map(({ appliedIndex }, shard) => appliedIndex - before[shard]!),
    pieces: () => replicas().map(({ locks }) => locks.size),
  }
}

describe('a transaction across shards', () => {
  it('is acknowledged after one entry in each shard, and is finished by their next entries', async () => {
    const { first, finished, call, mset, pass, entries, pieces } = await startHolding()
    await finished(mset('new'))
    await pass(100)
    assert.deepEqual({ entries: entries(), pieces: pieces() }, { entries: [1, 1], pieces: [1, 1] })
    for (const key of keys.toReversed()) {
      await finished(call(first, 'SET', `${key}:other`, 'x'))
      await pass(100)
    }
    assert.deepEqual({ entries: entries(), pieces: pieces() }, { entries: [2, 2], pieces: [0, 0] })
  })

  it('applies its primary piece with the commit if it has a session', async () => {
    const { finished, mset, pass, entries, pieces } = await startHolding(true)
    await finished(mset('new'))
    await pass(100)
    assert.deepEqual({ entries: entries(), pieces: pieces() }, { entries: [1, 1], pieces: [1, 0] })
  })

  it('is finished at once for a read through any node', async () => {
    const { cluster, finished, mset, read } = await startHolding()
    for (const { node, nodeId } of cluster.machines) {
      await finished(mset(nodeId))
      const startedMs = cluster.world.nowMs
      assert.deepEqual(await read(node!), [nodeId, nodeId])
      assert.ok(cluster.world.nowMs - startedMs < 100)
    }
  })

  it('is finished in idle shards', async () => {
    const { finished, mset, pass, pieces } = await startHolding()
    Object.assign(finishLimits, usual)
    await finished(mset('new'))
    await pass(100)
    assert.deepEqual(pieces(), [0, 0])
  })

  for (const [step, value] of [
    ['prepared', 'old'],
    ['committed', 'new'],
  ] as const)
    it(`that was ${step} at the previous level is finished after an upgrade`, async () => {
      const { cluster, read, strand } = await start(3, step === 'prepared', previousRelease)
      const { world, machines } = cluster
      await strand(step)
      for (const machine of machines) machine.crash()
      for (const machine of machines) void Object.assign(machine, { release: thisRelease }).start({})
      const isUpgraded = () =>
        machines.every(({ node }) => node?.router.transactions.steps.level === supportedLevel)
      assert.ok(await world.runPatiently(world.nowMs + 60_000, isUpgraded))
      assert.deepEqual(await read(machines[1]!.node!), [value, value])
      assert.deepEqual([...cluster.violations, ...cluster.invariants!.violations], [])
    })
})
