import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { readImage } from '../../../src/backup/archive/format.ts'
import { ImageCopies } from '../../../src/backup/archive/image-copies.ts'
import { imageName } from '../../../src/backup/archive/names.ts'
import type { ArchiveSource } from '../../../src/backup/archive/ports.ts'
import { Storage } from '../../../src/backup/objects/storage.ts'
import { crc32 } from '../../../src/base/lib/crc.ts'
import { deferred } from '../../../src/base/lib/deferred.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { packEntries, type ReadExcerpt } from '../../../src/cluster/shard/archive/excerpts.ts'
import { encodeImageEntry } from '../../../src/core/commands/machine/image-entry.ts'
import type { Image } from '../../../src/core/keyspace/rows/image.ts'
import { injected, MemoryStore } from '../objects/memory-store.ts'

const random = new Prng(1)
const contents = { rows: random.bytes(100), more: random.bytes(200) }
const image: Image = {
  id: 'ab'.repeat(16),
  parts: Object.entries(contents).map(([name, bytes]) => ({ name, bytes: bytes.length, crc: crc32(bytes) })),
  revision: 1,
  keys: [],
  streams: [],
  lastRecordMs: 0,
}
const data = encodeImageEntry({ timestampMs: 1, image })
const excerpt: ReadExcerpt = {
  log: 0,
  last: { index: 10, term: 1 },
  clockMs: 0,
  entries: packEntries([{ index: 10, term: 1, kind: 'normal', data }]),
  node: 'node1',
  throughMs: 0,
  state: 'image',
}
const name = imageName({ run: 'ab' }, 0, 10)
const readChunk: ArchiveSource['readChunk'] = async (_node, _transfer, { part }) =>
  contents[part as keyof typeof contents].slice()

function startCopy(store: MemoryStore, read = readChunk): { copies: ImageCopies; copied: Promise<void> } {
  const { promise, resolve } = deferred<void>()
  const options = { storage: new Storage(store), source: { readChunk: read }, compresses: false }
  const copies = new ImageCopies(options, { run: 'ab' }, resolve)
  assert.equal(copies.request(excerpt), 'pending')
  return { copies, copied: promise }
}

describe('the copy of an image in an archive', () => {
  it('stays as it is if a replaced writer finishes its own later', async () => {
    const [store, resumed] = [new MemoryStore(), deferred<void>()]
    const replaced = startCopy(store, (...args) => resumed.promise.then(() => readChunk(...args)))
    await startCopy(store).copied
    const stored = store.objects.get(name)
    resumed.resolve()
    await replaced.copied
    assert.equal(store.objects.get(name), stored)
    let total = 0
    for await (const { bytes } of readImage(new Storage(store), name, image)) total += bytes.length
    assert.deepEqual([total, store.names], [300, [name]])
  })

  it('is not made again by a writer that has opened the archive again', async () => {
    const store = new MemoryStore()
    await startCopy(store).copied
    const { copies } = startCopy(store, () => Promise.reject(new Error('it was read again')))
    await nextTurn()
    assert.equal(copies.request(excerpt), 'copied')
  })

  it('is not stored if a node returns other bytes, and is lost after five attempts', async () => {
    const store = new MemoryStore()
    const { copies } = startCopy(store, async (...args) => (await readChunk(...args)).reverse())
    let attempts = 0
    for (; copies.request(excerpt) === 'pending'; attempts++) await nextTurn()
    assert.deepEqual([copies.request(excerpt), attempts, store.names], ['lost', 5, []])
  })

  it('reports a failure of the storage instead of a loss', async () => {
    const store = new MemoryStore()
    store.before = () => Promise.reject(injected('EIO'))
    const { copies } = startCopy(store)
    await nextTurn()
    assert.throws(() => copies.request(excerpt), { reason: 'EIO' })
  })
})
