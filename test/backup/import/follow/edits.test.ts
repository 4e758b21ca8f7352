import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { type Edit, listEdits } from '../../../../src/backup/import/follow/edits.ts'
import { toLatin1 } from '../../../../src/base/lib/bytes.ts'

function applied(before: readonly string[], edits: readonly Edit[]): string[] {
  let list = [...before]
  for (const [command, fixed, items] of edits) {
    const [first, second] = [...fixed, ...items].map(word => toLatin1(word))
    if (command === 'LTRIM') list = list.slice(Number(first), Number(second) + 1)
    else if (command === 'LSET') list[Number(first)] = second!
    else if (command === 'LPUSH') list.unshift(first!)
    else list.push(first!)
  }
  return list
}

describe('the edits of a list', () => {
  it('turn any list into any other', () => {
    const piece = fc.array(fc.constantFrom('a', 'b', 'c', 'd'), { maxLength: 40, size: 'max' })
    fc.assert(
      fc.property(fc.tuple(piece, piece, piece, piece, piece), ([a, b, c, d, e]) => {
        const [before, after] = [
          [...a, ...b, 'x', ...c, ...d],
          [...e, ...b, 'y', ...c, ...a],
        ]
        const edits = listEdits(before, after)
        if (edits !== null) assert.deepEqual(applied(before, edits), after)
      }),
      { numRuns: 500 },
    )
  })

  it('of a queue are as few as its changes', () => {
    const before = Array.from({ length: 10_000 }, (_, i) => `${i}`)
    const after = ['b', 'a', ...before.slice(0, -300)].with(5_000, 'set')
    const edits = listEdits(before, after)!
    assert.deepEqual(
      [edits.map(([command]) => command), applied(before, edits)],
      [['LTRIM', 'LSET', 'LPUSH', 'LPUSH'], after],
    )
  })
})
