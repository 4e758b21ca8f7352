import assert from 'node:assert/strict'
import { it } from 'node:test'
import { inKeyPasses } from '../../../../src/backup/import/streams/key-passes.ts'

it('a search sees all updates of each key in exactly one pass, and holds few keys', async () => {
  const [keyCount, bytesMax] = [1_000, 10_000]
  const counts: number[] = []
  const result = await inKeyPasses<number, never>(async (update, states) => {
    for (let i = 0; i < 3 * keyCount; i++) {
      update(Buffer.from(`key ${i % keyCount}`), (count = 0) => count + 1)
      if (i % 100 === 0) assert.ok(states().length < bytesMax / 100)
    }
    update(Buffer.from('key 7'), () => undefined)
    counts.push(...states())
    return undefined
  }, bytesMax)
  assert.deepEqual([result, counts], [undefined, Array(keyCount - 1).fill(3)])
})
