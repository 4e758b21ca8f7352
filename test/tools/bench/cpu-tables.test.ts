import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { cpuTables, type Run } from './suites/cpu.ts'
import { perOperation } from './suites/thread-times.ts'

function run(build: Run['build'], totalUs: number): Run {
  const measured = {
    totalUs,
    threadsUs: { main: totalUs - 10, V8: 10, idle: 0 },
    pageFaults: 0,
    perSecond: 1,
  }
  return { part: 'set', build, measured, warmUp: { ...measured, totalUs: 1_000 } }
}

describe('the tables of the cpu suite', () => {
  it('pair the runs of a round in either order, and keep the warm-up apart', () => {
    const [total, threads] = cpuTables([
      ...[run('current', 110), run('baseline', 100)],
      ...[run('baseline', 200), run('current', 240)],
      ...[run('current', 90), run('baseline', 100)],
    ])
    assert.deepEqual(total!.rows, [['set', 110, 100, '1.10 (0.90–1.20)']])
    assert.deepEqual(threads!.rows.slice(0, 3), [
      ['set', 'main, µs', 100, 90, '1.11 (0.89–1.21)'],
      ['set', 'V8, µs', 10, 10, '1.00 (1.00–1.00)'],
      ['set', 'all threads during the warm-up, µs', 1_000, 1_000, '1.00 (1.00–1.00)'],
    ])
  })

  it('have no ratio without a baseline', () => {
    assert.deepEqual(cpuTables([run('current', 110)])[0]!.rows, [['set', 110, null, null]])
  })

  it('count a thread that starts in a window, and one that exits only in the total', () => {
    const before = { totalUs: 100, threadsUs: { main: 60, old: 40 }, pageFaults: 5 }
    const after = { totalUs: 200, threadsUs: { main: 120, old: 0, new: 20 }, pageFaults: 25 }
    assert.deepEqual(perOperation(before, after, 10), {
      totalUs: 10,
      threadsUs: { main: 6, old: 0, new: 2 },
      pageFaults: 2,
    })
  })
})
