import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { BarrierCopies, barrierLimits } from '../../../src/cluster/node/backup/barrier-copies.ts'
import type { Snapshot } from '../../../src/cluster/shard/ports.ts'
import type { Replica } from '../../../src/cluster/shard/replica/replica.ts'
import { ProcessClock, World } from '../../sim/world.ts'

const index = 7

/** Two shards that were marked at `index` and have checkpointed it. */
function marked(isAwaited = false) {
  const world = new World(1)
  const events: string[] = []
  const copies = new BarrierCopies(
    new ProcessClock(world),
    async ({ group }) => {
      events.push(`copy ${group}`)
      return { release: () => void events.push(`release ${group}`) } as Snapshot
    },
    () => isAwaited,
  )
  const [quiet, busy] = [0, 1].map(
    group =>
      ({
        group,
        shardEpoch: 0,
        appliedBytes: 0,
        copiedAt: null,
        state: { memtableBytes: 0, checkpointed: { index } },
      }) as Replica,
  ) as [Replica, Replica]
  copies.mark([quiet, busy].map(replica => ({ replica, index })))
  busy.appliedBytes = barrierLimits.earlyBytes
  return { copies, events, quiet, busy, world, pass: (ms: number) => world.run(world.nowMs + ms) }
}

describe('the shards of a barrier', () => {
  it('are copied early if they are busy, and otherwise on request', async () => {
    const { copies, events, quiet, busy, world, pass } = marked()
    await pass(1_000)
    assert.deepEqual([events, quiet.copiedAt], [['copy 1'], index])
    assert.equal(copies.take(busy.group, 1, index), null, 'a child has the number of another shard')
    await Promise.all([copies.take(busy.group, 0, index), copies.take(quiet.group, 0, index)])
    await pass(1_000)
    assert.deepEqual([events, world.waiting], [['copy 1', 'copy 0'], 0])
  })

  it('are copied early if a snapshot needs a later checkpoint', async () => {
    const { events, pass } = marked(true)
    await pass(1_000)
    assert.deepEqual(events.sort(), ['copy 0', 'copy 1'])
  })

  it('are kept while the backup reads, and released once it is abandoned', async () => {
    const { copies, events, pass } = marked()
    await pass(barrierLimits.idleMsMax - 1_000)
    copies.noteUse()
    await pass(barrierLimits.idleMsMax - 1_000)
    assert.deepEqual(events, ['copy 1', 'copy 0'])
    await pass(2_000)
    assert.deepEqual(events.slice(2), ['release 0', 'release 1'])
  })

  it('keep the next barrier out only while a backup is reading them', async () => {
    const { copies, quiet, busy, pass } = marked()
    const states = [copies.isInUse]
    for (const step of [
      () => pass(barrierLimits.startMs),
      () => copies.take(quiet.group, 0, index),
      () => pass(barrierLimits.exclusiveMs),
      () => copies.noteUse(),
      () => copies.take(busy.group, 0, index),
    ]) {
      await step()
      states.push(copies.isInUse)
    }
    assert.deepEqual(states, [true, false, true, false, true, false])
  })

  it('are released by the next barrier', async () => {
    const { copies, events, busy, pass } = marked()
    await pass(1_000)
    copies.mark([{ replica: busy, index: index + 1 }])
    await pass(1_000)
    assert.deepEqual([events, busy.copiedAt], [['copy 1', 'release 1'], index + 1])
  })

  it('are released by the next barrier, even if the node no longer leads them', async () => {
    const { copies, events, quiet, busy, world, pass } = marked()
    await pass(1_000)
    copies.mark([])
    await pass(1_000)
    assert.deepEqual(events, ['copy 1', 'release 1'])
    assert.deepEqual([quiet.copiedAt, busy.copiedAt, world.waiting], [null, null, 0])
  })
})
