import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { findAnyBackup } from '../../../src/backup/archive/backup-list.ts'
import { Storage } from '../../../src/backup/objects/storage.ts'
import { MemoryStore } from '../objects/memory-store.ts'

describe('the search for any backup', () => {
  for (const [name, folder] of [
    ['2026-12-29T03-00-00Z/manifest.json', '2026-12-29T03-00-00Z'],
    ['2026-12-29T03-00-00Z/shard-0.rows', '2026-12-29T03-00-00Z'],
    ['archive/c1/000000001.entries', 'archive/c1'],
    ['before-upgrade/manifest.json', 'before-upgrade'],
    ['manifest.json', ''],
    ['photos/cat.png', null],
    ['probe-12ab', null],
  ] as const)
    it(`${folder === null ? 'ignores' : 'finds'} ${name}`, async () => {
      const storage = new Storage(new MemoryStore())
      await storage.create(name, Buffer.from('unreadable'))
      assert.equal(
        await findAnyBackup(storage),
        folder === '' ? storage.path : folder && storage.pathOf(folder),
      )
    })
})
