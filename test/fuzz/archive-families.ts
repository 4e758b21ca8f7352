/** The files of an archive, and the slices that nodes return for it. */

import assert from 'node:assert/strict'
import { encodeBlock, encodeHeader } from '../../src/archive/format.ts'
import { ItemWriter } from '../../src/archive/items.ts'
import { survey } from '../../src/archive/ranges.ts'
import { Malformed } from '../../src/lib/byte-reader.ts'
import type { Bytes } from '../../src/lib/bytes.ts'
import { decodeSlices, encodeSlices, entriesOf } from '../../src/shard/archive/slices.ts'
import { clusterId, headerOf, sliceOf } from '../archive/fake-logs.ts'
import { MemoryStorage } from '../archive/memory-storage.ts'
import type { Family, Outcome } from './family.ts'
import { Mutator } from './mutate.ts'

const name = '000000001.open'
const header = encodeHeader(headerOf(1))
const blocks = [
  encodeBlock({ throughMs: 1_000, slices: [sliceOf(0, 2, 30), sliceOf(2, 2, 2)] }),
  encodeBlock({ throughMs: 2_000, slices: [] }),
]

async function fileOf(items: readonly Bytes[], compresses = false): Promise<MemoryStorage> {
  const storage = new MemoryStorage(compresses)
  const writer = new ItemWriter(storage, name)
  for (const item of items) await writer.append(item)
  return storage
}

async function outcomeOf(storage: MemoryStorage): Promise<Outcome> {
  try {
    return (await survey(storage, clusterId, true)).problems.length === 0 ? 'taken' : 'rejected'
  } catch (error) {
    assert.equal((error as { code?: string }).code, 'BACKUP', (error as Error).stack)
    return 'rejected'
  }
}

const files: Family = {
  name: 'archive-file',
  rejects: 'a listed problem',
  share: 0.1,
  open: async () => {
    const written = [await fileOf([header, ...blocks]), await fileOf([header, ...blocks], true)]
    const mutator = new Mutator(written.map(storage => storage.files.get(name)!))
    return {
      run: random => {
        const storage = new MemoryStorage()
        storage.files.set(name, Buffer.from(mutator.next(random)))
        return outcomeOf(storage)
      },
    }
  },
}

/** The checksums are right, so the decoders behind them get the damage. */
const items: Family = {
  name: 'archive-item',
  rejects: 'a listed problem, or BACKUP for a later format',
  share: 0.1,
  open: async () => {
    const [headers, bodies] = [new Mutator([header]), new Mutator(blocks)]
    return {
      run: async random =>
        outcomeOf(
          await fileOf(
            random.below(3) === 0 ? [headers.next(random), ...blocks] : [header, bodies.next(random)],
          ),
        ),
    }
  },
}

const slices: Family = {
  name: 'archive-slices',
  rejects: 'Malformed',
  share: 0.5,
  open: async () => {
    const read = { node: 'node1', state: 'more', throughMs: 5 } as const
    const mutator = new Mutator([
      encodeSlices([sliceOf(0, 2, 4), sliceOf(1, 9, 9)].map(each => ({ ...each, ...read }))),
    ])
    return {
      run: random => {
        try {
          decodeSlices(mutator.next(random)).forEach(entriesOf)
          return 'taken'
        } catch (error) {
          if (error instanceof Malformed) return 'rejected'
          throw error
        }
      },
    }
  },
}

export const archiveFamilies: readonly Family[] = [files, items, slices]
