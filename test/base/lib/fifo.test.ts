import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Fifo } from '../../../src/base/lib/fifo.ts'
import { Prng } from '../../../src/base/lib/prng.ts'

describe('a queue', () => {
  it('has no first item when it is empty', () => {
    const fifo = new Fifo<number>()
    assert.deepEqual([fifo.length, fifo.first, fifo.shift(), [...fifo]], [0, undefined, undefined, []])
    fifo.push(1)
    assert.equal(fifo.shift(), 1)
    assert.deepEqual([fifo.length, fifo.first, fifo.shift(), [...fifo]], [0, undefined, undefined, []])
  })

  it('returns items in insertion order under any interleaving', () => {
    const random = new Prng(7)
    const fifo = new Fifo<number>()
    let items: number[] = []
    for (let i = 1; i <= 20_000; i++) {
      // It grows for a while, then it shrinks.
      const kind = random.below(100)
      if (kind < (Math.floor(i / 500) % 2 === 0 ? 60 : 30)) {
        fifo.push(i)
        items.push(i)
      } else if (kind < 95) assert.equal(fifo.shift(), items.shift())
      else if (kind < 99 && items.length > 0) {
        fifo.replace(-i)
        items[0] = -i
      } else if (random.below(20) === 0) {
        fifo.clear()
        items = []
      }
      assert.deepEqual([fifo.length, fifo.first], [items.length, items[0]])
      if (i % 100 === 0) assert.deepEqual([...fifo], items)
    }
  })

  it('of a hundred thousand items drains quickly, one item at a time', () => {
    const fifo = new Fifo<number>()
    for (let i = 0; i < 100_000; i++) fifo.push(i)
    const from = process.cpuUsage()
    for (let i = 0; i < 100_000; i++) assert.equal(fifo.shift(), i)
    // Shifting the remaining items at each step would take five billion moves.
    assert.ok(process.cpuUsage(from).user < 1_000_000)
  })
})
