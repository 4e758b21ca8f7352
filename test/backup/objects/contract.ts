/** What every object store must do (src/backup/objects/ports.ts). */
import assert from 'node:assert/strict'
import { it } from 'node:test'
import fc from 'fast-check'
import type { Listing, ObjectStore } from '../../../src/backup/objects/ports.ts'
import { Storage } from '../../../src/backup/objects/storage.ts'
import { inParallel } from '../../../src/base/lib/in-parallel.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { MemoryStore } from './memory-store.ts'

export const put = (store: ObjectStore, name: string, content: Uint8Array | string) =>
  store.create(name, write => write(Buffer.from(content)))

export const get = async (store: ObjectStore, name: string) =>
  (await new Storage(store).readWhole(name))?.toString('latin1') ?? null

const sorted = ({ objects, folders }: Listing) => ({
  objects: objects.map(({ name, bytes }) => `${name} ${bytes}`).sort(),
  folders: folders.toSorted(),
})

/** `open` returns an empty store. `manyObjects` should be more than one page of its listing. */
export function objectStoreContract(open: () => Promise<ObjectStore>, manyObjects = 40): void {
  it('behaves like the store in memory that stands in for it', async () => {
    const name = fc.constantFrom('a', 'ab', 'f/a', 'f/b c+%ü', 'fg/a')
    const step = fc.tuple(
      fc.constantFrom('create', 'create', 'read', 'read', 'remove', 'list'),
      name,
      name,
      fc.constantFrom(0, 0, 3, 9),
      fc.uint8Array({ maxLength: 8 }),
    )
    const property = fc.asyncProperty(fc.array(step, { minLength: 12, maxLength: 20 }), async steps => {
      const both = [await open(), new MemoryStore()]
      for (const [operation, one, other, position, bytes] of steps) {
        const outcomes = both.map(store =>
          ({
            create: () => put(store, one, bytes),
            read: () => store.read(one, position, 5),
            remove: () => store.remove([...new Set([one, other])]),
            list: () => store.list(one.includes('/') ? one.split('/')[0]! : '').then(sorted),
          })[operation](),
        )
        assert.deepEqual(await outcomes[0], await outcomes[1], operation)
      }
    })
    await fc.assert(property, { numRuns: 8, seed: 1 })
  })

  it('lets exactly one of several writers create a name', async () => {
    const store = await open()
    const created = await Promise.all(['0', '1', '2', '3'].map(content => put(store, 'f/next', content)))
    assert.equal(created.filter(Boolean).length, 1)
    assert.equal(await get(store, 'f/next'), String(created.indexOf(true)))
  })

  it('shows an object only once it is complete, and leaves nothing if its content fails', async () => {
    const store = await open()
    for (const bytes of [10, 11 * 1024 * 1024]) {
      const creating = store.create('a', async write => {
        await write(Buffer.alloc(bytes))
        assert.equal(await store.read('a', 0, 1), null)
        throw new Error('the source has failed')
      })
      await assert.rejects(creating, /the source has failed/)
      assert.deepEqual(sorted(await store.list('')).objects, [])
    }
  })

  it('stores a large object from a buffer that its writer reuses, and never replaces it', async () => {
    const store = await open()
    const pattern = Buffer.from(new Prng(1).bytes(999_983))
    const whole = Buffer.concat(Array.from({ length: 12 }, (_, i) => Buffer.from(pattern).fill(i, 0, 9)))
    const create = (content: Buffer) =>
      store.create('large', async write => {
        const buffer = Buffer.alloc(pattern.length)
        for (let at = 0; at < content.length; at += buffer.length)
          await write(buffer.subarray(0, content.copy(buffer, 0, at)))
      })
    assert.equal(await create(whole), true)
    assert.equal(await create(Buffer.alloc(6 * 1024 * 1024)), false)
    assert.ok(whole.equals((await new Storage(store).readWhole('large'))!))
  })

  it('lists and removes many objects', async () => {
    const store = await open()
    const names = Array.from({ length: manyObjects }, (_, i) => String(i).padStart(5, '0'))
    await inParallel(names, 16, name => put(store, `many/${name}`, ''))
    assert.deepEqual((await store.list('many')).objects.map(({ name }) => name).sort(), names)
    await store.remove(names.map(name => `many/${name}`))
    assert.deepEqual(sorted(await store.list('many')), { objects: [], folders: [] })
  })
}
