/**
 * earlier-release.tgz is the data directory of a release 0.2 node (feature level 2) that was stopped, restarted and
 * killed. It holds a key, a hash and 20 records from before the stop, and a key from after it. Every later release must
 * open it.
 */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, it } from 'node:test'
import { systemClock } from '../../src/base/lib/clock.ts'
import { systemRandom } from '../../src/base/lib/prng.ts'
import { openDataDirectory } from '../../src/storage/data-directory.ts'
import { Journal } from '../../src/storage/journal/journal.ts'
import { FileDisk } from '../../src/storage/log/file-disk.ts'
import { LmdbStateStore } from '../../src/storage/state/lmdb/lmdb-state.ts'
import { examineCrash } from '../../src/storage/state/upkeep/crash-examination.ts'
import { extractArchive } from '../support/archive.ts'

const path = mkdtempSync(join(tmpdir(), 'earlier-release-'))
after(() => rmSync(path, { recursive: true }))

describe('the data directory of an earlier release', () => {
  it('opens with all of its contents', async () => {
    await extractArchive(join(import.meta.dirname, 'earlier-release.tgz'), path)
    const directory = await openDataDirectory({ path, nodeId: 'node1', random: systemRandom })
    assert.deepEqual([directory.identity.startCount, directory.wasClean], [3, false])
    const disk = new FileDisk(path)
    const opened = Journal.open({
      disk,
      directory: 'journal',
      clock: systemClock,
      random: systemRandom,
      budgetBytes: 64 * 2 ** 20,
    })
    assert.deepEqual(opened.damage, [])
    const { journal } = opened
    const entries = opened.recovered.flatMap(({ replica, lastIndex }) => {
      const first = journal.firstIndex(replica)
      return first > lastIndex ? [] : journal.entries(replica, first, lastIndex + 1, 2 ** 30)
    })
    assert.deepEqual(await examineCrash(path), [])
    const state = new LmdbStateStore({ directory: path })
    const rows = state.replicas().flatMap(replica => {
      const found = state.open(replica)
      found.openRecords()
      return [...found.range('', '\xff'.repeat(8))].map(
        ([key, value]) => key + Buffer.from(value).toString('latin1'),
      )
    })
    // Whatever no checkpoint covered yet is in the journal.
    const all = [...rows, ...entries.map(({ data }) => Buffer.from(data).toString('latin1'))]
    for (const [key, value] of [
      ['greeting', 'hello'],
      ['user', 'Ada'],
      ['later', 'value'],
    ] as const)
      assert.ok(
        all.some(text => text.includes(key) && text.includes(value)),
        key,
      )
    await state.close()
    await new Promise<void>((done, fail) => journal.close(error => (error === null ? done() : fail(error))))
    directory.close()
  })
})
