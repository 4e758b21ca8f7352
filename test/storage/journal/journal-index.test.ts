import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Prng } from '../../../src/base/lib/prng.ts'
import { JournalIndex, SegmentReferences } from '../../../src/storage/journal/journal-index.ts'

describe('a journal index', () => {
  it('knows the size of any suffix while it grows, shrinks and changes', () => {
    const random = new Prng(1)
    const index = new JournalIndex(1, new SegmentReferences())
    const lengths = [0]
    const within = () => index.first + random.below(index.length)
    for (let step = 0; step < 60; step++) {
      for (let count = 1 + random.below(step === 20 ? 100_000 : 3_000); count > 0; count--) {
        lengths.push(random.below(1_000))
        index.push(1, 0, 1, 0, lengths.at(-1)!, 0)
      }
      index.bytesAfter(0)
      const at = within()
      if (step % 10 === 0) index.compact(step === 30 ? index.last - 5 : at - 1)
      else if (step % 7 === 0) {
        lengths.length = at + 1
        index.truncate(at + 1)
      } else {
        lengths[at] = 5_000
        index.replace(at, 2, 0, 1, 0, 5_000, 0)
      }
      const after = within() - 1
      assert.equal(
        index.bytesAfter(after),
        lengths.slice(after + 1).reduce((sum, length) => sum + length, 0),
      )
    }
  })
})
