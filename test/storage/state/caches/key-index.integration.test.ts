import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { emptyBytes } from '../../../../src/base/lib/bytes.ts'
import { Prng } from '../../../../src/base/lib/prng.ts'
import { encodeHeader } from '../../../../src/core/keyspace/rows/rows.ts'
import {
  hashOf,
  headersEnd,
  KeyIndex,
  keyIndexLimits,
  type Shape,
  shapes,
} from '../../../../src/storage/state/caches/key-index.ts'
import { MemoryDisk, MemoryStateStore } from '../memory-state.ts'

const string = { type: 'string', revision: 7, value: emptyBytes } as const
const plain = encodeHeader({ ...string, expiresAtMs: null })
const expiring = encodeHeader({ ...string, expiresAtMs: 5 })
const set = encodeHeader({
  type: 'set',
  revision: 7,
  expiresAtMs: null,
  generation: 'g'.repeat(12),
  members: 1,
})
const writes = [
  [plain, shapes.plain],
  [plain, shapes.plain],
  [expiring, shapes.other],
  [set, shapes.other],
  [null, shapes.missing],
] as const

describe('the key index', () => {
  for (const bytes of [0, 600, 20_000, 1_000_000])
    it(`is never wrong and stays within a budget of ${bytes} bytes`, () => {
      const random = new Prng(bytes)
      const budget = { bytesLeft: bytes }
      const index = new KeyIndex(budget, true)
      const model = new Map<string, Shape>()
      const anyKey = () => `k${'\xff'.repeat(random.below(2) * 300)}${random.below(1_000)}`
      let unknown = 0
      for (let step = 0; step < 10_000; step++) {
        const key = anyKey()
        const found = index.shapeOf(key)
        if (found === shapes.unknown) unknown++
        else assert.equal(found, model.get(key) ?? shapes.missing)
        const written = random.below(2) === 0 ? key : anyKey()
        const [value, shape] = writes[random.below(writes.length)]!
        index.note(written, value)
        model.set(written, shape)
        assert.ok(budget.bytesLeft >= 0 && budget.bytesLeft + index.bytes === bytes)
      }
      assert.equal(unknown === 0, bytes === 1_000_000)
      index.clear()
      assert.equal(budget.bytesLeft, bytes)
    })

  it('knows that a key is missing only as far as the rows were scanned', () => {
    const index = new KeyIndex({ bytesLeft: 10_000 }, false)
    const known = () => ['ka', 'kb', 'kc'].map(key => index.shapeOf(key))
    assert.deepEqual(known(), [shapes.unknown, shapes.unknown, shapes.unknown])
    index.note('kb', plain)
    index.scanned('kb\0')
    assert.deepEqual(known(), [shapes.missing, shapes.plain, shapes.unknown])
    index.scanned(headersEnd)
    assert.deepEqual([...known(), index.scanFrom], [shapes.missing, shapes.plain, shapes.missing, null])
  })

  it('stays empty while a child of a doubling is filled, and is completed once the child runs', async t => {
    const store = new MemoryStateStore({
      stateDisk: new MemoryDisk(),
      schedule: setImmediate,
      random: new Prng(1),
    })
    const child = store.open(1)
    const checkpoint = (index: number) => child.checkpoint({ index, term: 1, configuration: emptyBytes })
    child.put('ka', plain)
    await checkpoint(0)
    const note = t.mock.method(KeyIndex.prototype, 'note')
    child.delete('ka')
    child.put('kb', expiring)
    const found = () => ['ka', 'kb'].map(key => child.getReplaced!(key) !== undefined)
    assert.deepEqual(found(), [false, true])
    await checkpoint(5)
    assert.equal(note.mock.callCount(), 0)
    for (let i = 0; i < 100; i++) assert.deepEqual(found(), [false, true])
    assert.equal(note.mock.callCount(), 1)
  })

  it('does not grow while keys are created and deleted', () => {
    const index = new KeyIndex({ bytesLeft: 2_000 }, true)
    for (let i = 0; i < 5_000; i++) {
      index.note(`k${i}`, plain)
      index.note(`k${i - 10}`, null)
    }
    assert.deepEqual([index.shapeOf('k1'), index.shapeOf('k4999')], [shapes.missing, shapes.plain])
  })

  it('follows the keys in use once it is full', () => {
    const index = new KeyIndex({ bytesLeft: 2_000 }, true)
    for (let i = 0; i < 100; i++) index.note(`kold${i}`, plain)
    assert.equal(index.shapeOf('knew'), shapes.unknown)
    for (let i = 0; i < 1_000; i++) index.note('knew', plain)
    assert.equal(index.shapeOf('knew'), shapes.plain)
  })

  it('leaves out keys that collide too often, and does not take them for missing', () => {
    const keys: string[] = []
    for (let i = 0; keys.length < keyIndexLimits.probesMax + 8; i++)
      if ((hashOf(`k${i}`) & 1022) === 0) keys.push(`k${i}`)
    const index = new KeyIndex({ bytesLeft: 100_000 }, true)
    for (const key of keys) index.note(key, plain)
    assert.deepEqual(new Set(keys.map(key => index.shapeOf(key))), new Set([shapes.plain, shapes.unknown]))
  })
})
