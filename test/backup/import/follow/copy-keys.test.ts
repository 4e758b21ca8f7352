import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { Backlog, idOf } from '../../../../src/backup/import/follow/backlog.ts'
import { CopiedKeys } from '../../../../src/backup/import/follow/copied-keys.ts'
import { copyKeys, type Destination } from '../../../../src/backup/import/follow/copy-keys.ts'
import { Patches } from '../../../../src/backup/import/follow/patches.ts'
import type { KeyReader } from '../../../../src/backup/import/source.ts'
import { decodeWhole } from '../../../../src/core/keyspace/types/whole-value.ts'
import { memoryLedger } from './memory-ledger.ts'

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
  const ledger = memoryLedger(call => call !== 'write batches' && steps.push(call))
  const copies = new CopiedKeys(ledger)
  await copies.load([0], work => work())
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
    ledger,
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
    copies,
    overwrites: false,
    beforeDeleting: () => assert.fail(),
  } as const
  await copyKeys(keys, destination, batch).catch(({ code }) => steps.push(code))
  return steps
}

describe('a large hash that vanishes while it is staged', () => {
  it('gets its later fields if the earlier ones have expired', async () => {
    assert.deepEqual(await copyVanishingHash('1'), [
      'write staged',
      'replace',
      'more',
      'replace',
      'write 0',
      'publish',
      'write staged',
    ])
  })

  it('is otherwise not published, and fails so that it is copied again', async () => {
    assert.deepEqual(await copyVanishingHash(''), ['write staged', 'replace', 'more', 'NOT_READY'])
  })
})

it('a batch stops at its first failed write, instead of waiting for each of the others to fail', async () => {
  const names = Array.from({ length: 40 }, (_, i) => Buffer.from(`key${i}`))
  const value = Buffer.alloc(1024 * 1024)
  const part = { type: 'string', elements: [value], expiresAtMs: null, isFirst: true, isLast: true } as const
  const read: KeyReader['read'] = async (_database, _names, sink) => {
    for (const key of names) await sink.add({ ...part, key, bytes: value.length })
  }
  let sentCount = 0
  const load = async (keys: readonly unknown[]) => {
    sentCount += keys.length
    throw new Error('full')
  }
  const keys = { read } as KeyReader
  const destination = {
    ledger: null,
    existing: 'replace',
    keys,
    targetOf: async () => ({ load }) as never,
  } as const
  const { wave } = new Backlog()
  const batch = {
    database: 0,
    entries: names.map(name => ({ id: idOf(0, name), wave, isScanned: false })),
    lane: 'small',
    patches: new Patches(destination),
    copies: new CopiedKeys(null),
    overwrites: false,
    beforeDeleting: () => assert.fail(),
  } as const
  await assert.rejects(copyKeys(keys, destination, batch), /full/)
  assert.ok(sentCount <= 8, `${sentCount} keys were sent`)
})
