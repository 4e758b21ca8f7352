import assert from 'node:assert/strict'
import { mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { afterEach, beforeEach, describe, it } from 'node:test'
import type { ReadCopy } from '../../../src/backup/dump/pull.ts'
import { FactRows } from '../../../src/backup/dump/shard-facts.ts'
import { writeSnapshot } from '../../../src/backup/dump/write-snapshot.ts'
import type { ShardEntry } from '../../../src/backup/format/manifest.ts'
import { readPart } from '../../../src/backup/format/snapshot-file.ts'
import { directoryStorage } from '../../../src/backup/objects/storage.ts'
import type { Bytes } from '../../../src/base/lib/bytes.ts'
import { crc32 } from '../../../src/base/lib/crc.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { rowsPartOf } from '../rows-part.ts'

describe('the facts of a shard', () => {
  it('are all found, wherever blocks and chunks end', () => {
    const random = new Prng(1)
    const namespaces = ['a', 'c', 'd\x01c', 'd\x01k', 'd\x02c', 'd\x02k', 'k', 'p', 'q', 's', 't', 'z']
    for (let round = 0; round < 300; round++) {
      const rows = namespaces.flatMap(prefix =>
        Array.from({ length: random.below(7) }, (_, i) => [`${prefix}${i}`, Uint8Array.of(i)] as const),
      )
      const part = rowsPartOf(rows, 1 + random.below(6))
      const facts = new FactRows('a copy')
      const chunkBytes = 1 + random.below(90)
      for (let at = 0; at < part.length; at += chunkBytes) {
        facts.add(part.subarray(at, at + chunkBytes))
        part.subarray(at, at + chunkBytes).fill(0)
      }
      facts.endPart()
      const wanted = rows.filter(([row]) => /^(d.c|[cpqt])/s.test(row))
      assert.deepEqual([...facts.end().range('', '\xff')], wanted)
    }
  })
})

describe('a snapshot in a backup', () => {
  let directory: string
  beforeEach(async () => {
    directory = await mkdtemp(join(tmpdir(), 'roundhouse-snapshot-'))
  })
  afterEach(() => rm(directory, { recursive: true }))

  const write = async (contents: Record<string, Bytes>, damage = (bytes: Bytes) => bytes) => {
    const parts = Object.entries(contents).map(([name, bytes]) => ({
      name,
      bytes: bytes.length,
      crc: crc32(bytes),
    }))
    const read: ReadCopy = async (_, name, at, length) => damage(contents[name]!.subarray(at, at + length))
    const storage = directoryStorage(directory)
    await storage.remove(await storage.names())
    const { facts: _, ...entry } = await writeSnapshot(
      0,
      { node: 'a', id: '', index: 1, term: 1, parts },
      {
        storage,
        signal: new AbortController().signal,
        pace: async () => {},
        read,
        earlier: null,
        onReused: () => {},
        checkFacts: () => {},
      },
    )
    return entry as ShardEntry
  }
  const readAll = (shard: ShardEntry) =>
    Promise.all(shard.snapshot!.parts.map(part => buffer(readPart(directoryStorage(directory), shard, part))))
  const random = new Prng(2)
  const text = (bytes: number) => Buffer.alloc(bytes, 'a record, ')

  it('is read back as it was, and is compressed only where that pays', async () => {
    const contents = {
      'rows.0': rowsPartOf([['ka', text(1_200_000)]], 1),
      'log.1.0-1.0': Buffer.from(random.bytes(1_100_000)),
      'log.1.1-1.0': text(100),
      'log.1.2-1.0': text(0),
    }
    const shard = await write(contents)
    assert.deepEqual(await readAll(shard), Object.values(contents))
    assert.ok(shard.bytes < 10_000)
    assert.equal(shard.snapshot!.parts[1]!.pieces![0]!.bytes, 1_100_000 + 2 * 12)
  })

  it('is never misread after a flipped bit or a truncation', async () => {
    const contents = { 'rows.0': rowsPartOf([['ka', random.bytes(20)]], 1), 'log.1.0-1.0': text(900) }
    const shard = await write(contents)
    const path = join(directory, shard.file)
    const whole = await readFile(path)
    for (let at = 0; at < whole.length; at++) {
      await writeFile(path, whole.subarray(0, at))
      await assert.rejects(readAll(shard), /shard-0000\.blocks: the frame at byte \d+ is truncated/)
      await writeFile(
        path,
        whole.map((byte, i) => (i === at ? byte ^ 0x10 : byte)),
      )
      // Some bits of a Brotli stream do not affect its contents.
      await readAll(shard).then(
        parts => assert.deepEqual(parts, Object.values(contents)),
        error => assert.equal(error.code, 'CORRUPT'),
      )
    }
  })

  it('is not written if it was damaged in transit', async () => {
    const contents = { 'rows.0': rowsPartOf([['ka', text(50)]], 1) }
    for (const damage of [
      (bytes: Bytes) => bytes.subarray(1),
      (bytes: Bytes) => Buffer.from(bytes).fill(0, bytes.length - 1),
    ])
      await assert.rejects(
        write(contents, damage),
        /rows\.0 of shard 0 as received from a: (checksum mismatch|103 bytes arrived instead of 104)/,
      )
    assert.deepEqual(await readdir(directory), [])
  })
})
