import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { disposable, dispose } from '../../../src/base/lib/disposable.ts'

const large = () => Buffer.alloc(128 * 1024, 1)

describe('dispose', () => {
  it('frees a disposable buffer, which empties all its views', () => {
    for (let i = 0; i < 3; i++) {
      const bytes = disposable(large())
      const view = bytes.subarray(5)
      dispose(bytes)
      assert.deepEqual([bytes.length, view.length], [0, 0])
      dispose(bytes)
    }
  })

  it('leaves other buffers alone, and those that are shared with other bytes', () => {
    const [plain, shared] = [large(), large()]
    dispose(plain)
    dispose(disposable(shared.subarray(1)))
    assert.deepEqual([plain, shared], [large(), large()])
  })
})
