import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { ArchiveDirectory } from '../../src/archive/directory.ts'
import { ItemWriter, readItems } from '../../src/archive/items.ts'
import type { ArchiveStorage } from '../../src/archive/ports.ts'
import { Prng } from '../../src/lib/prng.ts'
import { MemoryStorage } from './memory-storage.ts'

const random = new Prng(7)
const items = [
  Buffer.from('first'),
  Buffer.from('a row, '.repeat(500)),
  Buffer.from(random.bytes(40)),
  Buffer.from('b '.repeat(400)),
  Buffer.from('last'),
]

async function written(bodies: readonly Buffer[]) {
  const storage = new MemoryStorage(true)
  const writer = new ItemWriter(storage, 'f')
  const ends: number[] = []
  for (const body of bodies) ends.push(await writer.append(body).then(() => writer.bytes))
  return { storage, ends, file: storage.files.get('f')! }
}

async function read(storage: ArchiveStorage, bytes: number | null): Promise<Buffer[]> {
  const bodies: Buffer[] = []
  for await (const { body } of readItems(storage, 'f', bytes)) bodies.push(body)
  return bodies
}

describe('items', () => {
  it('span several frames if they are large', async () => {
    const large = [
      Buffer.alloc(2_500_000, 'ab'),
      Buffer.alloc(1024 * 1024 - 4, 1),
      Buffer.alloc(0),
      items[0]!,
    ]
    const { storage, file } = await written(large)
    assert.deepEqual(await read(storage, file.length), large)
  })

  it('end before an interrupted write, unless the length of the file is known', async () => {
    const { storage, ends, file } = await written(items)
    for (let length = 0; length < file.length; length++)
      for (const size of [length, file.length]) {
        const torn = Buffer.concat([file.subarray(0, length)], size)
        if (torn.equals(file)) continue
        storage.files.set('f', torn)
        const whole = ends.filter(end => torn.subarray(0, end).equals(file.subarray(0, end))).length
        assert.deepEqual(await read(storage, null), items.slice(0, whole), `${length} of ${size}`)
        await assert.rejects(read(storage, file.length), { code: 'CORRUPT' })
      }
  })

  it('never pass for a shorter file after any bit has flipped', async () => {
    const { storage, file } = await written(items)
    for (let bit = 0; bit < 8 * file.length; bit += 3) {
      const damaged = Buffer.from(file)
      damaged[bit >> 3]! ^= 1 << (bit & 7)
      storage.files.set('f', damaged)
      // Brotli ignores a few bits of its input.
      const outcome = await read(storage, null).catch((error: { code: string }) => error.code)
      assert.deepEqual(outcome, typeof outcome === 'string' ? 'CORRUPT' : items, `bit ${bit}`)
    }
  })
})

describe('a directory', () => {
  it('behaves like the storage in memory that stands in for it', async () => {
    const root = await mkdtemp(join(tmpdir(), 'roundhouse-directory-'))
    const name = fc.constantFrom('a', 'b')
    const step = fc.tuple(
      fc.constantFrom('write', 'write', 'read', 'size', 'sync', 'rename', 'remove', 'list'),
      name,
      name,
      fc.constantFrom(0, 0, 3, 9),
      fc.uint8Array({ minLength: 1, maxLength: 8 }),
    )
    let run = 0
    const property = fc.asyncProperty(fc.array(step, { minLength: 8, maxLength: 16 }), async steps => {
      const both = [new ArchiveDirectory(root, `c${run++}`), new MemoryStorage()]
      for (const [operation, one, other, position, bytes] of steps) {
        const outcomes = both.map(storage =>
          ({
            write: () => storage.write(one, position, [bytes]),
            read: () => storage.read(one, position, 5),
            size: () => storage.size(one),
            sync: () => storage.sync(one),
            rename: () => storage.rename(one, one === other ? 'c' : other),
            remove: () => storage.remove(one),
            list: async () => (await storage.list()).toSorted(),
          })
            [operation]()
            .catch((error: { code: string }) => error.code),
        )
        assert.deepEqual(await outcomes[0], await outcomes[1], operation)
      }
    })
    await fc.assert(property, { numRuns: 15 }).finally(() => rm(root, { recursive: true, force: true }))
  })
})
