/** The files of an archive, and the excerpts that nodes return for it. */

import assert from 'node:assert/strict'
import { encodeBlock, encodeHeader } from '../../src/backup/archive/format.ts'
import { survey } from '../../src/backup/archive/survey.ts'
import { noKeys, parseKeys } from '../../src/backup/objects/keys.ts'
import { Storage } from '../../src/backup/objects/storage.ts'
import { isError } from '../../src/base/errors.ts'
import { Malformed } from '../../src/base/lib/byte-reader.ts'
import type { Bytes } from '../../src/base/lib/bytes.ts'
import { decodeExcerpts, encodeExcerpts, entriesOf } from '../../src/cluster/shard/archive/excerpts.ts'
import { clusterId, excerptOf, headerOf } from '../backup/archive/fake-logs.ts'
import { fileOf } from '../backup/archive/writers.ts'
import { MemoryStore } from '../backup/objects/memory-store.ts'
import type { Family, Outcome } from './family.ts'
import { Mutator } from './mutate.ts'

const names = ['000000001.open', '000000001.entries', '000000001-000000002.entries']
const header = encodeHeader({
  ...headerOf(1),
  writer: 1,
  nonce: 2,
  clocks: [1, 2, 3],
  fingerprints: [4, 5, 6],
})
const blocks = [
  encodeBlock({ throughMs: 1_000, excerpts: [excerptOf(0, 2, 30), excerptOf(2, 2, 2)] }),
  encodeBlock({ throughMs: 2_000, excerpts: [] }),
]

function storageWith(name: string, bytes: Bytes, keys = noKeys): Storage {
  const store = new MemoryStore()
  store.objects.set(name, Buffer.from(bytes))
  return new Storage(store, keys)
}

async function outcomeOf(name: string, bytes: Bytes): Promise<Outcome> {
  try {
    return (await survey(storageWith(name, bytes), clusterId, { isThorough: true })).problems.length === 0
      ? 'taken'
      : 'rejected'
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
    const appended = await fileOf([encodeHeader(headerOf(1)), ...blocks])
    const merged = await fileOf([header, ...blocks, new Uint8Array(0)], true)
    const mutator = new Mutator([appended, await fileOf([header, ...blocks]), merged])
    return { run: random => outcomeOf(names[random.below(3)]!, mutator.next(random)) }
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
          names[1]!,
          await fileOf(
            random.below(3) === 0 ? [headers.next(random), ...blocks] : [header, bodies.next(random)],
          ),
        ),
    }
  },
}

const excerpts: Family = {
  name: 'archive-excerpts',
  rejects: 'Malformed',
  share: 0.5,
  open: async () => {
    const read = { node: 'node1', state: 'more', throughMs: 5 } as const
    const mutator = new Mutator([
      encodeExcerpts([excerptOf(0, 2, 4), excerptOf(1, 9, 9)].map(each => ({ ...each, ...read }))),
    ])
    return {
      run: random => {
        try {
          decodeExcerpts(mutator.next(random)).forEach(entriesOf)
          return 'taken'
        } catch (error) {
          if (error instanceof Malformed) return 'rejected'
          throw error
        }
      },
    }
  },
}

const keyFile = Buffer.from(
  `# new\n${'1f'.repeat(32)}\n${Buffer.alloc(32, 7).toString('base64')}\nunencrypted\n`,
)

const keyFiles: Family = {
  name: 'backup-key-file',
  rejects: 'a message that names the line',
  share: 0.2,
  open: async () => {
    const mutator = new Mutator([keyFile])
    return {
      run: random => {
        try {
          for (const { secret } of parseKeys(mutator.next(random)).all) assert.equal(secret.length, 32)
          return 'taken'
        } catch (error) {
          assert.match((error as Error).message, /^(line \d+ is not|it has no key|it starts as UTF-16)/)
          return 'rejected'
        }
      },
    }
  },
}

const encrypted: Family = {
  name: 'encrypted-object',
  rejects: 'CORRUPT, or BACKUP for another key or format',
  share: 0.1,
  open: async () => {
    const [store, keys] = [new MemoryStore(), { ...parseKeys(keyFile), readsUnencrypted: false }]
    await new Storage(store, keys).create('a', header)
    const mutator = new Mutator([store.objects.get('a')!])
    return {
      run: async random => {
        try {
          assert.ok((await storageWith('a', mutator.next(random), keys).readWhole('a'))!.equals(header))
          return 'taken'
        } catch (error) {
          if (isError(error, 'CORRUPT') || isError(error, 'BACKUP')) return 'rejected'
          throw error
        }
      },
    }
  },
}

export const archiveFamilies: readonly Family[] = [files, items, excerpts, keyFiles, encrypted]
