import assert from 'node:assert/strict'
import { existsSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { crc32 } from '../../../src/lib/crc.ts'
import { StagedFiles } from '../../../src/storage/state/staged-files.ts'
import { temporaryDirectory } from '../../lib/cluster-node.ts'

const content = Buffer.alloc(3 * 1024 * 1024, 'rows')
const manifest = {
  id: 'a'.repeat(32),
  index: 5,
  term: 1,
  configuration: new Uint8Array(),
  parts: [{ name: 'rows-0', bytes: content.length, crc: crc32(content) }],
}

async function staged(staging: string): Promise<{ files: StagedFiles; path: string }> {
  const files = new StagedFiles(staging, 1, manifest)
  for (let next = files.next(); next !== null; next = files.next())
    files.write(next.part, next.position, content.subarray(next.position, next.position + next.length))
  const [part] = await files.finished()
  return { files, path: part!.path }
}

describe('the files of a received snapshot', () => {
  it('are unlinked before their space is freed, so that the same snapshot can be staged meanwhile', async t => {
    const staging = temporaryDirectory()
    t.after(() => rmSync(staging, { recursive: true, force: true }))
    const first = await staged(staging)
    const removed = first.files.remove()
    // No turn of the event loop passes, so the close in another thread cannot have completed.
    for (let i = 0; i < 10 && existsSync(first.path); i++) await Promise.resolve()
    assert.deepEqual(readdirSync(join(staging, '1')), [])
    const second = await staged(staging)
    await removed
    assert.ok(readFileSync(second.path).equals(content))
    await second.files.remove()
    assert.deepEqual(readdirSync(join(staging, '1')), [])
  })
})
