import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { ByteReader, Malformed } from '../../../src/base/lib/byte-reader.ts'
import { fromLatin1 } from '../../../src/base/lib/bytes.ts'
import type { ListItem, Reply } from '../../../src/core/commands/command.ts'
import { bytesOfReply } from '../../../src/core/commands/machine/operations.ts'
import { readReply } from '../../../src/core/commands/machine/reply-codec.ts'
import { redisValue } from '../../../src/core/commands/redis/reply.ts'
import { type RedisValue, replyPageLimits } from '../../../src/core/commands/redis/value.ts'
import { isLongValue } from '../../../src/core/commands/shared/pages.ts'
import { elementsOf } from '../../../src/core/commands/shared/replies.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { encodeReplies } from '../../../src/core/commands/transactions/piece.ts'
import { RespWriter } from '../../../src/wire/resp/writer.ts'

const list = (length: number, itemOf: (i: number) => ListItem): Reply => ({
  kind: 'list',
  items: Array.from({ length }, (_, i) => itemOf(i)),
})
const text = (value: number | string) => fromLatin1(String(value))
const bulk = (value: number | string): RedisValue => ({ kind: 'bulk', value: text(value) })
const many = (length: number, itemOf: (i: number) => RedisValue) =>
  Array.from({ length }, (_, i) => itemOf(i))
const entries: RedisValue = {
  kind: 'array',
  items: many(3_001, i => ({
    kind: 'array',
    items: [bulk(i), { kind: 'map', items: [bulk('f'), bulk(i)] }],
  })),
}

const cases: readonly (readonly [call: string, reply: Reply])[] = [
  ['HGETALL k', list(5_001, i => ({ key: text(i), value: text(-i) }))],
  ['HVALS k', list(1_100, i => ({ value: text(String(i).repeat(300)) }))],
  ['SMEMBERS k', list(5_000, i => ({ key: text(i) }))],
  ['ZRANGE k 0 -1 WITHSCORES', list(5_000, i => ({ key: text(`m${i}`), value: text(i / 2) }))],
  ['MGET k', list(5_000, i => (i % 1_500 === 7 ? {} : { value: text(i) }))],
  ['SMISMEMBER k m', list(5_000, i => ({ value: text(i % 2) }))],
  ['ZMPOP 1 k MIN', list(5_000, i => (i === 0 ? { key: text('k') } : { key: text(i), value: text(i) }))],
  ['GEOPOS k m', list(5_000, i => (i % 9 === 0 ? {} : { value: text(`${i} 2`) }))],
  ['XRANGE k - +', { kind: 'nested', value: entries }],
  [
    'XREAD STREAMS k 0',
    { kind: 'nested', value: { kind: 'pair-map', items: [bulk('a'), entries, bulk('b'), entries] } },
  ],
  [
    'EVAL s 0',
    { kind: 'nested', value: { kind: 'pairs', items: many(9_000, value => ({ kind: 'integer', value })) } },
  ],
]

const decoded = (reply: Reply) => readReply(new ByteReader(encodeReplies([reply])))

describe('a long reply', () => {
  for (const [call, reply] of cases) {
    const [name, ...args] = call.split(' ')
    const toValue = (each: Reply) => redisValue(commands.get(name!)!, args.map(fromLatin1), each)

    it(`of ${name} is written a page at a time, with the same bytes as at once`, () => {
      for (const version of [2, 3] as const)
        for (const value of [toValue(reply), toValue(decoded(reply))]) {
          assert.ok(isLongValue(value))
          const writing = new RespWriter(version).long(value)
          let pauses = 0
          let next = writing.next()
          for (; next.done !== true; next = writing.next()) pauses++
          const parts = [next.value].flat()
          assert.ok(Buffer.concat(parts).equals(new RespWriter(version).value(toValue(reply)).finish()))
          assert.ok(pauses >= 2)
          assert.ok(parts.every(({ length }) => length < 1.1 * replyPageLimits.bytesMax))
        }
    })

    it(`of ${name} keeps its size and its encoding when it is passed on`, () => {
      const passed = decoded(reply)
      assert.deepEqual([bytesOfReply(passed), elementsOf(passed)], [bytesOfReply(reply), elementsOf(reply)])
      assert.ok(Buffer.from(encodeReplies([passed])).equals(encodeReplies([reply])))
    })
  }

  it('that is damaged is rejected as it arrives, and never while it is written', () => {
    const encoded = cases.map(([, reply]) => encodeReplies([reply]))
    const damage = fc.property(fc.constantFrom(...encoded), fc.nat(), fc.nat(255), (whole, at, byte) => {
      let reply: Reply
      try {
        reply = readReply(new ByteReader(whole.with(at % whole.length, byte)))
      } catch (error) {
        assert.ok(error instanceof Malformed)
        return
      }
      if (reply.kind === 'list') assert.equal(reply.items.length, elementsOf(reply))
      if (reply.kind === 'nested') assert.ok(new RespWriter(2).value(reply.value).finish().length > 0)
    })
    fc.assert(damage, { seed: 1, numRuns: 60 })
  })
})
