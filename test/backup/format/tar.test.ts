import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { after, it } from 'node:test'
import { gunzipSync } from 'node:zlib'
import { openArchive, unpack } from '../../../src/backup/format/tar.ts'

const baseDir = mkdtempSync(join(tmpdir(), 'roundhouse-tar-'))
after(() => rmSync(baseDir, { recursive: true }))

/** Two small files, as the tar writer of release e50d3e2 packed them. */
const released = gunzipSync(
  Buffer.from(
    'H4sIAAAAAAAAA+3TQQ6CQAwF0B7FC0B+mcGepwmIEsWEGTYY726cpZi4QYZF36a7/r/54axjUwBA2Yf7cC27mdb2/n4E0sXyAvDEtWMnXMMJgZmd0AGrN/liClFHwiZZO9Ro1NwdTD43HS6nNsS0/j9l/N5/9bF/eKls/1t4PHM3MMYYk8MLrGnUaAAMAAA=',
    'base64',
  ),
)

async function filesIn(pieces: readonly Uint8Array[]): Promise<Record<string, string>> {
  const directory = mkdtempSync(join(baseDir, 'out-'))
  await unpack(Readable.from(pieces), directory, name => name !== 'unwanted')
  return Object.fromEntries(
    readdirSync(directory).map(name => [name, readFileSync(join(directory, name), 'latin1')]),
  )
}

it('an archive of a release is unpacked', async () => {
  assert.deepEqual(await filesIn([released]), { 'shard-0000.jsonl.gz': 'data', 'manifest.json': '{}' })
})

it('files of any size survive packing, and unwanted ones are skipped', async () => {
  const wanted = { empty: '', block: 'x'.repeat(512), large: randomBytes(700_001).toString('latin1') }
  const pieces: Uint8Array[] = []
  const archive = await openArchive(async piece => void pieces.push(piece))
  for (const [name, text] of Object.entries({ unwanted: wanted.large, ...wanted })) {
    writeFileSync(join(baseDir, name), text, 'latin1')
    await archive.add(baseDir, name)
  }
  await archive.finish()
  assert.deepEqual(await filesIn(pieces), wanted)
})

it('a truncated or damaged archive is CORRUPT', async () => {
  for (const length of [0, 100, 512, 514, 600, 1_024, 1_537, 2_048, 2_560, 3_071])
    await assert.rejects(filesIn([released.subarray(0, length)]), { code: 'CORRUPT' }, String(length))
  await assert.rejects(filesIn([Buffer.from(released).fill('X', 1_030, 1_031)]), { code: 'CORRUPT' })
})

it('a failure of the output is reported', async () => {
  writeFileSync(join(baseDir, 'big'), randomBytes(2_000_000))
  const archive = await openArchive(() => Promise.reject(new Error('closed')))
  await assert.rejects(archive.add(baseDir, 'big').then(() => archive.finish()))
})
