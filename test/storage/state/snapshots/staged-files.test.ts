import assert from 'node:assert/strict'
import { existsSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { describe, it } from 'node:test'
import { crc32 } from '../../../../src/base/lib/crc.ts'
import { FileDisk } from '../../../../src/storage/log/file-disk.ts'
import { Store } from '../../../../src/storage/log/store.ts'
import { reuseRecords } from '../../../../src/storage/records/record-reuse.ts'
import { type LocalRecords, StagedFiles } from '../../../../src/storage/state/snapshots/staged-files.ts'
import { temporaryDirectory } from '../../../support/cluster-node.ts'
import { blockOf } from '../../log/single-records.ts'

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

describe('the records of an unfinished download', () => {
  const records = Array.from({ length: 90 }, (_, i) => new Uint8Array(100).fill(i))
  const local: LocalRecords = {
    filesOf: () => [],
    copy: async (path, bytesMax, sources) => reuseRecords(new FileDisk('/'), path, bytesMax, sources),
  }

  /** Downloads up to `bytesMax` of a sender's snapshot whose files have `perFile` records. Returns the bytes fetched. */
  async function download(
    directory: string,
    sender: string,
    perFile: number,
    bytesMax: number,
  ): Promise<number> {
    const contents = new Map<string, Buffer>([['rows.0', Buffer.alloc(10)]])
    for (let baseOffset = 0; baseOffset < records.length; baseOffset += perFile) {
      const store = Store.create(new FileDisk(directory), 'file', { salt: perFile + baseOffset, baseOffset })
      store.appendBlock(blockOf(records.slice(baseOffset, baseOffset + perFile)))
      store.close()
      contents.set(`log.1.0-1.${baseOffset}`, readFileSync(join(directory, 'file')))
    }
    const parts = [...contents].map(([name, bytes]) => ({ name, bytes: bytes.length, crc: crc32(bytes) }))
    const files = new StagedFiles(directory, 1, { ...manifest, id: sender.repeat(32), parts }, local)
    let fetched = 0
    while (fetched < bytesMax) {
      await files.reuse()
      const next = files.next()
      if (next === null) break
      const length = Math.min(next.length, bytesMax - fetched)
      files.write(
        next.part,
        next.position,
        contents.get(next.part)!.subarray(next.position, next.position + length),
      )
      fetched += length
    }
    if (files.next() === null)
      for (const { name, path } of await files.finished())
        assert.deepEqual(readFileSync(path), contents.get(name))
    await files.close()
    return fetched
  }

  it('are not downloaded again from other senders, and are deleted once they are taken over', async t => {
    const directory = temporaryDirectory()
    t.after(() => rmSync(directory, { recursive: true, force: true }))
    await download(directory, 'a', 30, 5_000)
    await download(directory, 'b', 20, 2_000)
    const fetched = await download(directory, 'c', 45, Number.POSITIVE_INFINITY)
    // Headers, rows and torn records are fetched again.
    assert.ok(5_000 + 2_000 + fetched < 90 * 108 + 700, `${fetched} bytes`)
    for (const sender of ['a', 'b'])
      assert.deepEqual(readdirSync(join(directory, '1', sender.repeat(32))), [])
  })
})
