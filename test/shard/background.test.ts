import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { sweep } from '../../src/commands/server/sweep.ts'
import { commands } from '../../src/commands/table.ts'
import { backgroundMsPerTurn } from '../../src/shard/background.ts'
import { LoneHost } from './lone-host.ts'

const shards = 8
const keysPerShard = 600

/** A host whose keys have all expired, and whose clock advances by `msPerRow` for each row that it sweeps. */
async function expiredHost(msPerRow: number) {
  const lone = new LoneHost()
  const work = { rows: 0, ms: 0, msByTurn: new Map<number, number>() }
  const run: typeof sweep.run = (keyspace, args) => {
    const reply = sweep.run(keyspace, args)
    const rows = reply.kind === 'count' ? Number(reply.count) : 0
    const { turns } = lone.host.counters
    work.rows += rows
    work.ms += rows * msPerRow
    work.msByTurn.set(turns, (work.msByTurn.get(turns) ?? 0) + rows * msPerRow)
    return reply
  }
  lone.table = new Map([...commands, [sweep.name, { ...sweep, run }]])
  const { clock } = lone.start()
  const now = clock.now.bind(clock)
  clock.now = () => now() + work.ms
  for (let shard = 1; shard <= shards; shard++) {
    await lone.found(shard, shard)
    const results = Array.from({ length: keysPerShard }, (_, i) =>
      lone.propose(shard, 'SET', `k${i}`, 'v', 'PX', '100'),
    )
    assert.ok(await lone.run(1_000, () => results.every(result => result[0]?.ok === true)))
  }
  await lone.run(200)
  return { lone, work, clock }
}

describe('background work', () => {
  for (const msPerRow of [0.01, 0.1])
    it(`keeps turns and writes within the budget until all keys are swept, at ${msPerRow} ms per row`, async () => {
      const { lone, work } = await expiredHost(msPerRow)
      lone.host.sweep()
      const waitsMs: number[] = []
      while (work.rows < shards * keysPerShard) {
        assert.ok(waitsMs.length < 1_000, `only ${work.rows} rows were swept`)
        const beforeMs = work.ms
        const result = lone.propose(1 + (waitsMs.length % shards), 'SET', 'probe', 'v')
        assert.ok(await lone.run(1_000, () => result.length > 0))
        waitsMs.push(work.ms - beforeMs)
        await lone.run(10)
      }
      assert.ok(Math.max(...work.msByTurn.values()) <= 2 * backgroundMsPerTurn)
      assert.ok(
        Math.max(...waitsMs) <= 8 * backgroundMsPerTurn,
        `a write waited for ${Math.max(...waitsMs)} ms`,
      )
    })

  it('leaves most of the time to other work', async () => {
    const { lone, work, clock } = await expiredHost(0.1)
    const startMs = clock.now()
    lone.host.sweep()
    assert.ok(await lone.run(10_000, () => work.rows >= shards * keysPerShard))
    assert.ok(work.ms <= (clock.now() - startMs) / 5 + 6 * backgroundMsPerTurn)
  })

  it('runs the steps of jobs in separate turns once the budget is spent, and after the host has stopped', async () => {
    const { lone, work } = await expiredHost(0)
    const turns: number[] = []
    const step = async () => {
      work.ms += backgroundMsPerTurn
      turns.push(lone.host.counters.turns)
    }
    for (let i = 0; i < 3; i++) void lone.host.background.run(step)
    await lone.run(100)
    assert.equal(new Set(turns).size, 3)
    const queued = lone.host.background.run(step)
    await lone.waitFor(lone.host.stop())
    await Promise.all([queued, lone.host.background.run(step)])
  })
})
