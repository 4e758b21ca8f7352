import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { firstWhere } from '../../../src/base/lib/bisect.ts'

describe('firstWhere', () => {
  it('returns the first index that satisfies the predicate, or the end', () => {
    for (let size = 0; size < 9; size++)
      for (let first = 0; first <= size; first++)
        assert.equal(
          firstWhere(100, 100 + size, at => at >= 100 + first),
          100 + first,
        )
  })

  it('calls the predicate a logarithmic number of times', () => {
    let requested = 0
    firstWhere(0, 2 ** 40, at => ++requested > 0 && at >= 12_345)
    assert.ok(requested <= 41, `${requested}`)
  })
})
