import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { buffer } from 'node:stream/consumers'
import { it } from 'node:test'
import fc from 'fast-check'
import { noKeys, parseKeys } from '../../../src/backup/objects/keys.ts'
import { Storage } from '../../../src/backup/objects/storage.ts'
import { MemoryStore } from './memory-store.ts'

const keys = parseKeys(Buffer.from(`${'ab'.repeat(32)}\nunencrypted`))
const segment = 65_536
const whole = randomBytes(35 * segment)

it('an object is read from any position, whatever length the reader expects', async () => {
  const edge = fc
    .tuple(fc.constantFrom(0, 1, 16, 17, 32, 34), fc.integer({ min: -1, max: 1 }))
    .map(([count, off]) => Math.max(0, count * segment + off))
  const property = fc.asyncProperty(
    edge,
    edge,
    edge,
    fc.constantFrom([keys, keys], [noKeys, keys], [noKeys, noKeys]),
    async (a, b, expectedBytes, [writing, reading]) => {
      const [store, position, content] = [
        new MemoryStore(true),
        Math.min(a, b),
        whole.subarray(0, Math.max(a, b)),
      ]
      await new Storage(store, writing).create('a', content)
      const read = await buffer(new Storage(store, reading).readFrom('a', position, expectedBytes))
      assert.ok(read.equals(content.subarray(position)))
    },
  )
  await fc.assert(property, { seed: 1, numRuns: 60 })
})

it('a read from a position yields no byte that was altered or moved', async () => {
  const store = new MemoryStore(true)
  const storage = new Storage(store, keys)
  await storage.create('a', whole)
  store.objects.set('b', Buffer.from(store.objects.get('a')!))
  store.objects.get('a')![20 * segment]! ^= 1
  for (const name of ['a', 'b'])
    await assert.rejects(
      buffer(storage.readFrom(name, 17 * segment, segment)),
      /altered, truncated, or swapped/,
    )
  await assert.rejects(buffer(storage.readFrom('c', 0, 1)), /it is missing/)
})
