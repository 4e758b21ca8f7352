import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { BusyMap } from '../../src/lib/busy-map.ts'
import { Prng } from '../../src/lib/prng.ts'

describe('a busy map', () => {
  it('holds what a Map holds, in the same order, however often it is rebuilt', () => {
    const random = new Prng(1)
    for (const keys of [1, 10, 300]) {
      const [busy, plain] = [new BusyMap<number, number>(), new Map<number, number>()]
      for (let step = 0; step < 5_000; step++) {
        const key = random.below(keys)
        const draw = random.next()
        for (const map of [busy, plain]) {
          if (draw < 0.6) map.set(key, step)
          else if (draw < 0.9995) map.delete(key)
          else map.clear()
        }
        assert.equal(busy.get(key), plain.get(key))
        assert.equal(busy.has(key), plain.has(key))
        assert.equal(busy.size, plain.size)
      }
      assert.deepEqual(busy.entries(), [...plain])
      assert.deepEqual(busy.keys(), [...plain.keys()])
      assert.deepEqual(busy.values(), [...plain.values()])
    }
  })

  it('iterates over its contents as of the start of the iteration', () => {
    const map = new BusyMap<string, number>()
    map.set('a', 1)
    map.set('b', 2)
    for (const [key, value] of map.entries()) {
      map.delete('b')
      map.set(key + key, value)
    }
    assert.deepEqual(Object.fromEntries(map.entries()), { a: 1, aa: 1, bb: 2 })
  })
})
