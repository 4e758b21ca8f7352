import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { describe, it } from 'node:test'
import { type FileLength, readItems } from '../../../src/backup/archive/items.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { fileOf } from './writers.ts'

const random = new Prng(7)
const items = [
  Buffer.from('first'),
  Buffer.from('a row, '.repeat(500)),
  Buffer.from(random.bytes(40)),
  Buffer.from('b '.repeat(400)),
  Buffer.from('last'),
]

async function written(bodies: readonly Buffer[]) {
  const ends = await Promise.all(
    bodies.map(async (_, i) => (await fileOf(bodies.slice(0, i + 1), true)).length),
  )
  return { ends, file: await fileOf(bodies, true) }
}

async function read(file: Buffer, length: FileLength): Promise<Buffer[]> {
  const chunks = Readable.from([file.subarray(0, 7), file.subarray(7, 100), file.subarray(100)])
  const bodies: Buffer[] = []
  for await (const { body } of readItems(chunks, 'f', length)) bodies.push(body)
  return bodies
}

describe('items', () => {
  it('chain several frames if they are large', async () => {
    const large = [
      Buffer.alloc(2_500_000, 'ab'),
      Buffer.alloc(1024 * 1024 - 4, 1),
      Buffer.alloc(0),
      items[0]!,
    ]
    const { file } = await written(large)
    assert.deepEqual(await read(file, 'whole'), large)
  })

  it('end before an interrupted write, unless the length of the file is known', async () => {
    const { ends, file } = await written(items)
    for (let length = 0; length < file.length; length++)
      for (const size of [length, file.length]) {
        const torn = Buffer.concat([file.subarray(0, length)], size)
        if (torn.equals(file)) continue
        const whole = ends.filter(end => torn.subarray(0, end).equals(file.subarray(0, end))).length
        assert.deepEqual(await read(torn, 'unknown'), items.slice(0, whole), `${length} of ${size}`)
        await assert.rejects(read(torn, file.length), { code: 'CORRUPT' })
      }
  })

  it('never pass for a shorter file after any bit has flipped', async () => {
    const { file } = await written(items)
    for (let bit = 0; bit < 8 * file.length; bit += 3) {
      const damaged = Buffer.from(file)
      damaged[bit >> 3]! ^= 1 << (bit & 7)
      // Brotli ignores a few bits of its input.
      const outcome = await read(damaged, 'unknown').catch((error: { code: string }) => error.code)
      assert.deepEqual(outcome, typeof outcome === 'string' ? 'CORRUPT' : items, `bit ${bit}`)
    }
  })
})
