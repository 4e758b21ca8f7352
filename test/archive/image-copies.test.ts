import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { imageName, readImage } from '../../src/archive/format.ts'
import { ImageCopies } from '../../src/archive/image-copies.ts'
import type { ArchiveSource, ArchiveStorage } from '../../src/archive/ports.ts'
import { prune } from '../../src/archive/ranges.ts'
import { encodeImageEntry } from '../../src/commands/machine/image-entry.ts'
import type { Image } from '../../src/keyspace/rows/image.ts'
import { crc32 } from '../../src/lib/crc.ts'
import { deferred } from '../../src/lib/deferred.ts'
import { Prng } from '../../src/lib/prng.ts'
import { packEntries, type ReadSlice } from '../../src/shard/archive/slices.ts'
import { clusterId } from './fake-logs.ts'
import { MemoryStorage } from './memory-storage.ts'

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
const slice: ReadSlice = {
  log: 0,
  last: { index: 10, term: 1 },
  clockMs: 0,
  entries: packEntries([{ index: 10, term: 1, kind: 'normal', data }]),
  node: 'node1',
  throughMs: 0,
  state: 'image',
}
const name = imageName('ab', 0, 10)
const readChunk: ArchiveSource['readChunk'] = async (_node, _transfer, { part }) =>
  contents[part as keyof typeof contents].slice()

function startCopy(storage: ArchiveStorage): { copies: ImageCopies; copied: Promise<void> } {
  const { promise, resolve } = deferred<void>()
  const copies = new ImageCopies({ storage, source: { readChunk } as ArchiveSource, random }, 'ab', resolve)
  assert.equal(copies.request(slice), 'pending')
  return { copies, copied: promise }
}

/** Starts a copy that hangs in front of its storage operation with this number. Returns null if it has fewer. */
async function hungCopy(storage: MemoryStorage, operation: number) {
  const [hung, resumed] = [deferred<boolean>(), deferred<void>()]
  let count = 0
  storage.before = () => {
    if (count++ !== operation) return
    hung.resolve(true)
    return resumed.promise
  }
  const { copies, copied } = startCopy(storage)
  return (await Promise.race([hung.promise, copied])) ? { copies, resume: resumed.resolve } : null
}

async function bytesIn(storage: ArchiveStorage): Promise<number> {
  let total = 0
  for await (const { bytes } of readImage(storage, name, image)) total += bytes.length
  return total
}

describe('the copy of an image in an archive', () => {
  it('stays complete whatever a replaced writer still does', async () => {
    for (let operation = 0; ; operation++) {
      const storage = new MemoryStorage()
      const replaced = await hungCopy(storage, operation)
      if (replaced === null) return assert.ok(operation >= 4)
      await startCopy(storage).copied
      assert.deepEqual([...storage.files.keys()], [name])
      // The replaced writer may end at any moment.
      const seen = [storage.files.get(name)]
      storage.before = () => void seen.push(storage.files.get(name))
      replaced.resume()
      await nextTurn()
      await replaced.copies.stop()
      assert.deepEqual(seen, Array(seen.length).fill(seen[0]))
      assert.equal(await bytesIn(storage), 300)
    }
  })

  it('is pruned with its run if it was never finished', async () => {
    const storage = new MemoryStorage()
    await hungCopy(storage, 2)
    assert.match([...storage.files.keys()].join(), /^ab-0-10\.image\.\w+\.part$/)
    await prune(storage, clusterId, [], null)
    assert.equal(storage.files.size, 0)
  })
})
