import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, describe, it } from 'node:test'
import type { EventBacklog } from '../../src/cluster/node/event-log/ports.ts'
import { BacklogFile } from '../../src/server/backlog-file.ts'

const report = { kind: 'admin', atMs: 1, message: 'm', cause: 'c', key: 'k' } as const
const backlog = (version: string): EventBacklog => ({ version, reports: [report] })

describe('BacklogFile', () => {
  const directory = mkdtempSync(join(tmpdir(), 'roundhouse-backlog-'))
  after(() => rmSync(directory, { recursive: true, force: true }))
  const save = async (...versions: string[]) => {
    const file = new BacklogFile(directory)
    for (const version of versions) file.save(() => backlog(version))
    await file.close()
    return new BacklogFile(directory).previous
  }

  it('gives the next process the last backlog, or the one before if writes fail', async () => {
    assert.deepEqual(await save('1', '2', '3'), backlog('3'))
    mkdirSync(join(directory, 'events.json.tmp'))
    assert.deepEqual(await save('4'), backlog('3'))
  })

  it('ignores a file that the log would reject', () => {
    const wrong = [{ key: undefined }, { kind: 'other' }].map(change => ({
      version: '',
      reports: [{ ...report, ...change }],
    }))
    for (const text of ['', '{"version":', 'null', ...wrong.map(each => JSON.stringify(each))]) {
      writeFileSync(join(directory, 'events.json'), text)
      assert.equal(new BacklogFile(directory).previous, null, text)
    }
  })
})
