import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { describe, it } from 'node:test'
import { gzipSync } from 'node:zlib'
import fc from 'fast-check'
import { recognize } from '../../../../src/backup/import/redis/rdb-file.ts'

const bytesOf = (text: string) => Buffer.from(text, 'latin1')

async function read(bytes: Buffer, pieceBytes = 1) {
  const pieces = Array.from({ length: Math.ceil(bytes.length / pieceBytes) }, (_, i) =>
    bytes.subarray(i * pieceBytes, (i + 1) * pieceBytes),
  )
  const { content, ...kind } = await recognize(Readable.from(pieces))
  return { ...kind, content: await buffer(Readable.from(content)) }
}

describe('recognizing an RDB file', () => {
  it('goes by the first bytes and keeps the content, however it is split or compressed', () =>
    fc.assert(
      fc.asyncProperty(
        fc.constantFrom('REDIS0012', 'VALKEY080', 'REDIS-', '{"key"', '\xff\xfe'),
        fc.uint8Array({ maxLength: 700, size: 'max' }),
        fc.boolean(),
        fc.integer({ min: 1, max: 600 }),
        async (head, rest, isCompressed, pieceBytes) => {
          const content = Buffer.concat([bytesOf(head), rest])
          const found = await read(isCompressed ? gzipSync(content) : content, pieceBytes)
          assert.deepEqual(found, { isRdb: head.length === 9, isCompressed, content })
        },
      ),
    ))

  it('passes on an empty file', async () => {
    assert.deepEqual(await read(bytesOf('')), { isRdb: false, isCompressed: false, content: bytesOf('') })
  })

  it('names the formats that import does not read', async () => {
    const tar = bytesOf(`${'dump.rdb'.padEnd(257, '\0')}ustar`.padEnd(1_024, '\0'))
    for (const [content, error] of [
      [tar, /it is a tar archive, and only JSON lines, JSON arrays and RDB files can be read; unpack it/],
      [gzipSync(tar), /it is a tar archive/],
      [bytesOf('(\xb5/\xfd'), /it is compressed with zstd/],
      [bytesOf('*2\r\n$6\r\nSELECT\r\n'), /append-only file/],
    ] as const)
      await assert.rejects(read(content), error)
  })

  it('rejects truncated gzip data', async () => {
    const whole = gzipSync(`REDIS0010${'x'.repeat(1_000)}`)
    for (let length = 2; length < whole.length; length++)
      await assert.rejects(read(whole.subarray(0, length), 16), /its gzip data is damaged/)
  })

  it('rejects the snapshot of an append-only file, which lacks the later writes', async () => {
    for (const field of ['\xfa\x08aof-base', '\xfa\x0caof-preamble']) {
      await assert.rejects(read(bytesOf(`REDIS0009${field}\xc0\x01`)), /append-only file/)
      assert.equal((await read(bytesOf(`REDIS0009${field}\xc0\x00`))).isRdb, true)
    }
  })
})
