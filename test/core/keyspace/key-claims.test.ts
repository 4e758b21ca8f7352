import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Prng } from '../../../src/base/lib/prng.ts'
import { KeyClaims } from '../../../src/core/keyspace/transactions/locks.ts'

describe('claims on a key', () => {
  it('exclude the same accesses whether the key has one owner or several', () => {
    const random = new Prng(1)
    const claims = new KeyClaims<number>()
    const model = new Map<number, boolean>()
    for (let step = 0; step < 2_000; step++) {
      const [owner, ignored, isExclusive] = [random.below(3), random.below(4), random.next() < 0.5]
      const locks = new Map([['k', isExclusive]])
      if (random.next() < 0.4) {
        claims.add(owner, locks)
        model.set(owner, isExclusive)
      } else {
        claims.remove(owner, locks)
        model.delete(owner)
      }
      assert.equal(claims.size, Math.min(1, model.size))
      for (const isWrite of [false, true])
        assert.equal(
          claims.excludes('k', isWrite, each => each === ignored),
          [...model].some(([each, isHeld]) => each !== ignored && (isWrite || isHeld)),
        )
    }
  })
})
