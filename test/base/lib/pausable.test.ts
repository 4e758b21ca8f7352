import assert from 'node:assert/strict'
import { it } from 'node:test'
import { incrementItems, mapWithPauses } from '../../../src/base/lib/pausable.ts'

it('mapWithPauses converts at most one increment between two pauses', () => {
  for (const [length, pauses] of [
    [0, 0],
    [incrementItems, 0],
    [incrementItems + 1, 1],
    [3 * incrementItems, 2],
  ] as const) {
    const items = Array.from({ length }, (_, i) => `item ${i}`)
    let converted = 0
    const work = mapWithPauses(items, (item, i) => [item, i, converted++])
    let next = work.next()
    let count = 0
    for (; next.done !== true; next = work.next()) assert.equal(converted, ++count * incrementItems)
    assert.equal(count, pauses)
    assert.deepEqual(
      next.value,
      items.map((item, i) => [item, i, i]),
    )
  }
})
