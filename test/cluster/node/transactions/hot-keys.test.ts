import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { slotOf } from '../../../../src/base/api/slot.ts'
import { fromUtf8 } from '../../../../src/base/lib/bytes.ts'
import { HotKeys } from '../../../../src/cluster/node/transactions/hot-keys.ts'
import { parseSpanningCall } from '../../../../src/core/commands/table.ts'

const using = (...keys: string[]) => [parseSpanningCall('DEL', keys.map(fromUtf8))]
const slot = (key: string) => slotOf(fromUtf8(key))

describe('hot keys', () => {
  it('are only those that have met a lock, and the most used one is chosen', () => {
    const hot = new HotKeys()
    assert.equal(hot.use(using('a', 'b')), null)
    hot.note(['a', 'b'])
    assert.equal(hot.use(using('c')), null)
    assert.equal(hot.use(using('c', 'b')), slot('b'))
    assert.equal(hot.use(using('a', 'b')), slot('b'))
  })

  it('are forgotten after a whole period without a use', () => {
    const hot = new HotKeys()
    hot.note(['used', 'unused'])
    hot.age()
    hot.use(using('used'))
    hot.age()
    assert.deepEqual([hot.use(using('used')), hot.use(using('unused'))], [slot('used'), null])
  })
})
