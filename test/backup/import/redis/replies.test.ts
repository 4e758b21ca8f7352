import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import {
  ErrorReply,
  NotRedis,
  type RedisReply,
  ReplyParser,
} from '../../../../src/backup/import/redis/replies.ts'

function parse(bytes: Buffer, splitPoints: readonly number[] = []): RedisReply[] {
  const replies: RedisReply[] = []
  const parser = new ReplyParser(reply => replies.push(reply))
  let from = 0
  for (const splitAt of [...splitPoints.map(each => each % (bytes.length + 1)), bytes.length].sort(
    (a, b) => a - b,
  )) {
    parser.push(bytes.subarray(from, splitAt))
    from = splitAt
  }
  assert.equal(parser.held, 0)
  return replies
}

function encode(reply: RedisReply): Buffer {
  if (typeof reply === 'string') return Buffer.from(`+${reply}\r\n`)
  if (typeof reply === 'number') return Buffer.from(`:${reply}\r\n`)
  if (reply === null) return Buffer.from('$-1\r\n')
  if (reply instanceof ErrorReply) return Buffer.from(`-${reply.text}\r\n`)
  if (Buffer.isBuffer(reply))
    return Buffer.concat([Buffer.from(`$${reply.byteLength}\r\n`), reply, Buffer.from('\r\n')])
  const items = reply as readonly RedisReply[]
  return Buffer.concat([Buffer.from(`*${items.length}\r\n`), ...items.map(encode)])
}

describe('Redis replies', () => {
  it('parse the same however their bytes are split', () => {
    const scalar = fc.oneof(
      fc.constantFrom<RedisReply>('OK', null, -2, 1_790_000_000_000, new ErrorReply('WRONGTYPE no')),
      fc.uint8Array({ maxLength: 30 }).map(each => Buffer.from(each)),
    )
    const { reply } = fc.letrec<{ reply: RedisReply }>(tie => ({
      reply: fc.oneof({ maxDepth: 4 }, scalar, fc.array(tie('reply'), { maxLength: 4 })),
    }))
    fc.assert(
      fc.property(
        fc.array(reply, { maxLength: 4 }),
        fc.array(fc.nat(), { maxLength: 12 }),
        (replies, splitPoints) => {
          assert.deepEqual(parse(Buffer.concat(replies.map(encode)), splitPoints), replies)
        },
      ),
      { numRuns: 300 },
    )
  })

  it('include the maps, pushes and nulls of RESP3', () => {
    const text = '%1\r\n+proto\r\n:3\r\n>2\r\n+invalidate\r\n_\r\n'
    assert.deepEqual(parse(Buffer.from(text), [9, 30]), [
      ['proto', 3],
      ['invalidate', null],
    ])
  })

  it('are recognized by their first bytes, and other input is quoted in the error', () => {
    for (const text of [
      'HTTP/1.1 400 Bad Request\r\n',
      'SSH-2.0-OpenSSH\n',
      '\x15\x03\x01',
      '$x\r\n',
      ':1.5\r\n',
    ])
      assert.throws(() => parse(Buffer.from(text, 'latin1')), NotRedis, text)
    assert.throws(
      () => parse(Buffer.from('HTTP/1.1 400 Bad Request\r\n')),
      /starts with "HTTP\/1.1 400 Bad Request"/,
    )
  })
})
