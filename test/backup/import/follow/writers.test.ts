import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Writers } from '../../../../src/backup/import/follow/writers.ts'

/** The drain starts with the last change, and waits for up to 30 s. Times are in seconds. */
function expected(...changes: [item: string, at: number][]) {
  const writers = new Writers()
  for (const [item, at] of changes) writers.onChange(item, at * 1_000)
  const { untilMs, later } = writers.expectedBy((changes.at(-1)![1] + 30) * 1_000)
  return [untilMs / 1_000, later]
}
const of = (item: string, ...times: number[]) => times.map((at): [string, number] => [item, at])

describe('a drain', () => {
  it('waits for a writer that it has seen twice', () =>
    assert.deepEqual(expected(...of('a', 0, 4)), [10, null]))

  it('waits after a pause of any length, if the next write is due soon', () =>
    assert.deepEqual(expected(...of('a', 0, 100), ['b', 190]), [205, null]))

  it('waits for a writer that uses a new key each time', () =>
    assert.deepEqual(expected(['a', 0], ['b', 24]), [53, null]))

  it('names a writer with a timer that it cannot wait for', () =>
    assert.deepEqual(expected(...of('a', 0, 0.5, 300, 300.5, 600))[1], { item: 'a', pauseMs: 299_500 }))

  it('waits for a writer that only the last records show, but never names it', () => {
    const writers = new Writers()
    writers.onEarlier('a', [0, 4_000, 4_100])
    writers.onEarlier('b', [-600_000, -300_000, 0])
    assert.deepEqual(writers.expectedBy(35_000), { untilMs: 10_100, later: null })
  })

  it('names no writer that is irregular, overdue, or has since been busy', () => {
    assert.equal(expected(...of('a', 0, 300, 500))[1], null)
    assert.equal(expected(...of('a', 0, 300, 600), ['b', 910])[1], null)
    assert.deepEqual(expected(...of('a', 0, 60, ...Array.from({ length: 200 }, (_, i) => 120 + i / 2))), [
      0,
      null,
    ])
  })
})
