import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Prng } from '../../../src/base/lib/prng.ts'
import { transactionLimits } from '../../../src/core/keyspace/transactions/limits.ts'
import { Locks } from '../../../src/core/keyspace/transactions/locks.ts'
import { encodePrepared } from '../../../src/core/keyspace/transactions/rows.ts'

const { unpausedArgumentsMax } = transactionLimits
const keyCount = 3 * unpausedArgumentsMax

describe('the index of locks', () => {
  it('is the same whether or not it pauses, and handles a bounded number of keys between two pauses', () => {
    const random = new Prng(1)
    const [whole, paused] = [new Locks(), new Locks()]
    for (let revision = 1; revision <= 20; revision++) {
      const id = `transaction ${random.below(3)}`
      const count = random.next() < 0.5 ? random.below(4) : random.below(keyCount)
      const locks = new Map(Array.from({ length: count }, (_, i) => [`k${i}`, random.next() < 0.5]))
      const piece = { primaryShard: 1, revision, step: 0, locks, writes: new Uint8Array(0) }
      const value = random.next() < 0.3 ? null : encodePrepared(piece)
      whole.note(id, value)
      const commit = function* () {
        paused.note(id, value)
        yield
      }
      const increments = paused.noteIncrementally(commit())
      for (let size = paused.keys.size; !increments.next().done; size = paused.keys.size)
        assert.ok(Math.abs(paused.keys.size - size) <= 2 * unpausedArgumentsMax)
      assert.deepEqual(paused.holders.entries(), whole.holders.entries())
      const exclusions = ({ keys }: Locks) =>
        Array.from({ length: keyCount }, (_, i) =>
          [false, true].map(isWrite => keys.excludes(`k${i}`, isWrite, () => false)),
        ).join()
      assert.equal(exclusions(paused), exclusions(whole))
    }
  })
})
