import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { paidSweepRows, SweepDebt } from '../../../../src/cluster/shard/upkeep/sweep-debt.ts'
import { SingleHost } from '../single-host.ts'

const names = (prefix: string, count: number) => Array.from({ length: count }, (_, i) => `${prefix}.${i}`)

/** The writes of one round. Each workload leaves nothing but rows to sweep. */
const workloads: Record<string, (id: string) => string[][]> = {
  'expiring keys': id => names(id, 20).map(key => ['SET', key, 'v', 'PX', '100']),
  'expiring fields of one hash': id => [
    ['HSET', 'h', ...names(id, 20).flatMap(field => [field, 'v'])],
    ['HPEXPIRE', 'h', '100', 'FIELDS', '20', ...names(id, 20)],
  ],
  'expiring sets': id => [
    ['SADD', id, ...names('m', 40)],
    ['PEXPIRE', id, '100'],
  ],
  'deleted sorted sets': id => [
    ['ZADD', id, ...names('m', 20).flatMap(member => ['1', member])],
    ['DEL', id],
  ],
  'a trimmed list': id => [
    ['RPUSH', 'l', ...names(id, 40)],
    ['LTRIM', 'l', '-1', '-1'],
  ],
}

describe('writes that pay for sweeping', () => {
  for (const [name, writesOf] of Object.entries(workloads))
    it(`keep a shard from growing without any periodic sweep: ${name}`, async () => {
      const host = Object.assign(new SingleHost(), { writeLevel: 1 })
      host.start()
      await host.found(1, 1)
      const { state } = host.host.replica(1)!
      const rowCounts: number[] = []
      for (let round = 1; round <= 90; round++) {
        const results = writesOf(`k${round}`).map(([command, ...args]) => host.propose(1, command!, ...args))
        await host.run(100)
        assert.ok(results.every(result => result[0]?.ok))
        if (round % 10 === 0) rowCounts.push([...state.range('', '\xff')].length)
      }
      // Payment starts after a little more than a second, which is the first sample.
      assert.ok(Math.max(...rowCounts) < 2.5 * rowCounts[0]!, `rows: ${rowCounts}`)
    })

  it('report the age of the backlog until it is swept', async () => {
    const host = new SingleHost()
    host.start()
    await host.found(1, 1)
    host.propose(1, 'SET', 'k', 'v', 'PX', '1000')
    await host.run(500)
    assert.equal(host.host.sweepBacklogMs(), 0)
    await host.run(5_500)
    assert.equal(Math.round(host.host.sweepBacklogMs() / 1_000), 5)
    host.host.sweep()
    await host.run(100)
    assert.equal(host.host.sweepBacklogMs(), 0)
  })

  it('owe nothing while the backlog is young, and keep owing while the log is full', () => {
    const machine = { rowsWritten: 10 * paidSweepRows, nextExpiry: () => 5_000 }
    const debt = new SweepDebt(machine)
    const sweepsAt = (nowMs: number, capacity: number) => {
      let sweeps = 0
      debt.pay(nowMs, () => sweeps < capacity && ++sweeps > 0)
      return sweeps
    }
    assert.equal(sweepsAt(5_500, 99), 0)
    machine.rowsWritten += 3 * paidSweepRows
    assert.deepEqual([sweepsAt(6_000, 1), sweepsAt(6_000, 99), sweepsAt(6_000, 99)], [1, 2, 0])
  })
})
