import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Backlog, idOf } from '../../../../src/backup/import/follow/backlog.ts'
import { copyKeys, type Destination } from '../../../../src/backup/import/follow/copy-keys.ts'
import type { Ledger } from '../../../../src/backup/import/follow/ledger.ts'
import { Patches } from '../../../../src/backup/import/follow/patches.ts'
import type { KeyReader } from '../../../../src/backup/import/source.ts'
import { decodeWhole } from '../../../../src/core/keyspace/types/whole-value.ts'

/** Copies a hash in two parts, and loses the staged key between them. Returns what was done to the destination. */
async function copyVanishingHash(firstExpiry: string): Promise<string[]> {
  const key = Buffer.from('hash')
  const steps: string[] = []
  const read: KeyReader['read'] = async (_database, _names, sink) => {
    for (const [i, expiry] of [firstExpiry, ''].entries()) {
      const elements = [`field${i}`, 'value', expiry].map(text => Buffer.from(text))
      await sink.add({
        key,
        type: 'hash',
        elements,
        expiresAtMs: null,
        bytes: 9,
        isFirst: i === 0,
        isLast: i === 1,
      })
    }
  }
  const ledger: Partial<Ledger> = {
    add: async (space, names) => void (names.length > 0 && steps.push(`record ${space}`)),
    among: async () => [],
    requireOwner: async () => {},
    remove: async () => {},
  }
  const target: Awaited<ReturnType<Destination['targetOf']>> = {
    load: async keys => {
      const { how } = decodeWhole(keys[0]![1])
      steps.push(how)
      return [how === 'more' ? 'expired' : 'keys']
    },
    client: { run: () => assert.fail(), atomic: () => assert.fail() },
    staging: {
      has: () => assert.fail(),
      remove: () => assert.fail(),
      publish: async () => {
        steps.push('publish')
        return 'keys'
      },
    },
  }
  const keys = { read } as KeyReader
  const destination = {
    ledger: ledger as Ledger,
    existing: 'replace',
    keys,
    targetOf: async () => target,
  } as const
  const entries = [{ id: idOf(0, key), wave: new Backlog().wave, isScanned: false }]
  const patches = new Patches(destination)
  const batch = {
    database: 0,
    entries,
    lane: 'large',
    patches,
    overwrites: false,
    beforeDeleting: () => assert.fail(),
  } as const
  await copyKeys(keys, destination, batch).catch(({ code }) => steps.push(code))
  return steps
}

describe('a large hash that vanishes while it is staged', () => {
  it('gets its later fields if the earlier ones have expired', async () => {
    assert.deepEqual(await copyVanishingHash('1'), [
      'record staged',
      'replace',
      'more',
      'replace',
      'record 0',
      'publish',
    ])
  })

  it('is otherwise not published, and fails so that it is copied again', async () => {
    assert.deepEqual(await copyVanishingHash(''), ['record staged', 'replace', 'more', 'NOT_READY'])
  })
})
