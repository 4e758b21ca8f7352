import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { growthOf, quantile } from './growth.ts'

const tolerance = { absolute: 10, relative: 0.05 }
const series = (valueAt: (minute: number) => number) =>
  Array.from({ length: 120 }, (_, minute) => ({ atMs: minute, value: valueAt(minute) }))
const verdictOf = (valueAt: (minute: number) => number) => growthOf(series(valueAt), 120, tolerance).verdict

describe('the growth check of the endurance run', () => {
  it('reports a steady leak with its size', () => {
    const points = series(minute => 100 + minute)
    assert.deepEqual(growthOf(points, 120, tolerance), {
      verdict: 'grows',
      medians: [114, 144, 174, 204],
      rise: 30,
      riseMax: 10,
    })
  })

  it('accepts a cache that fills in the first half, and a measure that falls', () => {
    for (const valueAt of [(minute: number) => 10 * Math.min(minute, 60), (minute: number) => 500 - minute])
      assert.equal(verdictOf(valueAt), 'steady')
  })

  it('accepts a sawtooth in any phase, and finds a leak beneath it', () => {
    for (let phase = 0; phase < 7; phase++) {
      const sawtooth = (minute: number) => 9 * ((minute + phase) % 7)
      assert.equal(verdictOf(sawtooth), 'steady')
      assert.equal(
        verdictOf(minute => sawtooth(minute) + minute),
        'grows',
      )
    }
  })

  it('accepts spikes, even in more than half of the last quarter', () => {
    assert.equal(
      verdictOf(minute => (minute >= 90 && minute % 3 > 0 ? 5_000 : 100)),
      'steady',
    )
  })

  it('finds a leak that grows in steps, as a hash table does', () => {
    assert.equal(
      verdictOf(minute => (minute < 92 ? 100 : 200)),
      'grows',
    )
  })

  it('tolerates the greater of the absolute and the relative rise', () => {
    const step = (from: number, to: number) => verdictOf(minute => (minute < 90 ? from : to))
    assert.deepEqual(
      [step(0, 10), step(0, 11), step(1_000, 1_050), step(1_000, 1_051)],
      ['steady', 'grows', 'steady', 'grows'],
    )
  })

  it('counts a late sample toward the last quarter, and gives no verdict without enough samples', () => {
    const points = series(() => 1)
    assert.equal(growthOf(points.slice(0, 93), 120, tolerance).verdict, 'too few samples')
    assert.equal(
      growthOf([...points.slice(0, 93), { atMs: 130, value: 1 }], 120, tolerance).verdict,
      'steady',
    )
  })

  it('takes quantiles by rank', () => {
    const values = [40, 9, 30, 100]
    assert.deepEqual(
      [0.25, 0.5, 0.99].map(fraction => quantile(values, fraction)),
      [9, 30, 100],
    )
  })
})
