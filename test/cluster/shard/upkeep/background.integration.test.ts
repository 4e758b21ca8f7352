import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { backgroundCreditMsMax } from '../../../../src/cluster/shard/upkeep/background.ts'
import { sweepEnvelope } from '../../../../src/core/commands/machine/machine.ts'
import { sweep } from '../../../../src/core/commands/server/sweep.ts'
import { commands } from '../../../../src/core/commands/table.ts'
import { SingleHost } from '../single-host.ts'

const shards = 8
const keysPerShard = 600

/** A host whose keys have all expired, and whose clock advances by `msPerRow` for each row that it sweeps. */
async function expiredHost(msPerRow: number) {
  const host = new SingleHost()
  const work = { rows: 0, ms: 0, msByTurn: new Map<number, number>() }
  const run: typeof sweep.run = (keyspace, args) => {
    const reply = sweep.run(keyspace, args)
    const rows = reply.kind === 'count' ? Number(reply.count) : 0
    const { turns } = host.host.counters
    work.rows += rows
    work.ms += rows * msPerRow
    work.msByTurn.set(turns, (work.msByTurn.get(turns) ?? 0) + rows * msPerRow)
    return reply
  }
  host.table = new Map([...commands, [sweep.name, { ...sweep, run }]])
  const { clock } = host.start()
  const now = clock.now.bind(clock)
  clock.now = () => now() + work.ms
  for (let shard = 1; shard <= shards; shard++) {
    await host.found(shard, shard)
    const results = Array.from({ length: keysPerShard }, (_, i) =>
      host.propose(shard, 'SET', `k${i}`, 'v', 'PX', '100'),
    )
    assert.ok(await host.run(1_000, () => results.every(result => result[0]?.ok === true)))
  }
  await host.run(200)
  return { host, work, clock }
}

describe('background work', () => {
  for (const msPerRow of [0.01, 0.1])
    it(`keeps turns and writes within the budget until all keys are swept, at ${msPerRow} ms per row`, async () => {
      const { host, work } = await expiredHost(msPerRow)
      host.host.sweep()
      const waitsMs: number[] = []
      while (work.rows < shards * keysPerShard) {
        assert.ok(waitsMs.length < 1_000, `only ${work.rows} rows were swept`)
        const beforeMs = work.ms
        const result = host.propose(1 + (waitsMs.length % shards), 'SET', 'probe', 'v')
        assert.ok(await host.run(1_000, () => result.length > 0))
        waitsMs.push(work.ms - beforeMs)
        await host.run(10)
      }
      assert.ok(Math.max(...work.msByTurn.values()) <= 2 * backgroundCreditMsMax)
      assert.ok(
        Math.max(...waitsMs) <= 8 * backgroundCreditMsMax,
        `a write waited for ${Math.max(...waitsMs)} ms`,
      )
    })

  it('does not fail a write that waits behind more sweeps than its timeout allows for', async () => {
    const { host, work } = await expiredHost(100)
    const replica = host.host.replica(1)!
    for (let i = 0; i < 70; i++) replica.writes.proposeOwn(sweepEnvelope(replica.stampMs()!, 1))
    const result = host.propose(1, 'SET', 'probe', 'v')
    assert.ok(await host.run(60_000, () => result.length > 0))
    assert.ok(work.ms > 5_000)
    assert.equal(result[0]!.ok, true)
  })

  it('leaves most of the time to other work', async () => {
    const { host, work, clock } = await expiredHost(0.1)
    const startMs = clock.now()
    host.host.sweep()
    assert.ok(await host.run(10_000, () => work.rows >= shards * keysPerShard))
    assert.ok(work.ms <= (clock.now() - startMs) / 5 + 6 * backgroundCreditMsMax)
  })

  it('runs the steps of jobs in separate turns once the budget is spent, and after the host has stopped', async () => {
    const { host, work } = await expiredHost(0)
    const turns: number[] = []
    const step = async () => {
      work.ms += backgroundCreditMsMax
      turns.push(host.host.counters.turns)
    }
    for (let i = 0; i < 3; i++) void host.host.background.run(step)
    await host.run(100)
    assert.equal(new Set(turns).size, 3)
    const queued = host.host.background.run(step)
    await host.waitFor(host.host.stop())
    await Promise.all([queued, host.host.background.run(step)])
  })
})
