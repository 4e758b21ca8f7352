import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { ChurnMap } from '../../../src/base/lib/churn-map.ts'
import { Prng } from '../../../src/base/lib/prng.ts'

describe('a churn map', () => {
  it('holds what a Map holds, in the same order, however often it is rebuilt', () => {
    const random = new Prng(1)
    for (const keys of [1, 10, 300]) {
      const [churning, plain] = [new ChurnMap<number, number>(), new Map<number, number>()]
      for (let step = 0; step < 5_000; step++) {
        const key = random.below(keys)
        const draw = random.next()
        for (const map of [churning, plain]) {
          if (draw < 0.6) map.set(key, step)
          else if (draw < 0.9995) map.delete(key)
          else map.clear()
        }
        assert.equal(churning.get(key), plain.get(key))
        assert.equal(churning.has(key), plain.has(key))
        assert.equal(churning.size, plain.size)
      }
      assert.deepEqual(churning.entries(), [...plain])
      assert.deepEqual(churning.keys(), [...plain.keys()])
      assert.deepEqual(churning.values(), [...plain.values()])
    }
  })

  it('iterates over its contents as of the start of the iteration', () => {
    const map = new ChurnMap<string, number>()
    map.set('a', 1)
    map.set('b', 2)
    for (const [key, value] of map.entries()) {
      map.delete('b')
      map.set(key + key, value)
    }
    assert.deepEqual(Object.fromEntries(map.entries()), { a: 1, aa: 1, bb: 2 })
  })
})
