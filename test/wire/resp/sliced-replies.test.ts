import assert from 'node:assert/strict'
import { it } from 'node:test'
import fc from 'fast-check'
import { fromLatin1 } from '../../../src/base/lib/bytes.ts'
import { Slices } from '../../../src/base/lib/slices.ts'
import { bytesOfReply } from '../../../src/core/commands/machine/operations.ts'
import { redisValue } from '../../../src/core/commands/redis/reply.ts'
import { SlicedValue } from '../../../src/core/commands/redis/value.ts'
import { elementsOf } from '../../../src/core/commands/shared/replies.ts'
import { SlicedList } from '../../../src/core/commands/shared/sliced-list.ts'
import { commands } from '../../../src/core/commands/table.ts'
import { RespWriter } from '../../../src/wire/resp/writer.ts'

it('a reply that is written from its rows has the same bytes as one that is written from its items', () => {
  const calls = [
    ['LRANGE k 0 -1', 'values'],
    ['SMEMBERS k', 'keys'],
    ['HGETALL k', 'both'],
    ['ZRANGE k 0 -1 WITHSCORES', 'both'],
  ] as const
  const length = fc.constantFrom(0, 1, 9, 10, 64, 65, 99, 100, 1_000)
  fc.assert(
    fc.property(fc.array(fc.tuple(length, length), { maxLength: 12 }), pairs => {
      const slices = new Slices()
      for (const [i, bytes] of pairs.flat().entries())
        slices.add(fromLatin1(`[${`${i % 10}`.repeat(bytes)}]`), 1, 1 + bytes)
      for (const [call, holds] of calls)
        for (const version of [2, 3] as const) {
          const [name, ...words] = call.split(' ')
          const [command, args] = [commands.get(name!)!, words.map(fromLatin1)]
          const list = new SlicedList(slices, holds)
          const sliced = redisValue(command, args, list)
          assert.ok(sliced instanceof SlicedValue)
          const expected = new RespWriter(version)
            .value(redisValue(command, args, { kind: 'list', items: list.items }))
            .finish()
          assert.deepEqual(new RespWriter(version).value(sliced).finish(), expected)
          assert.deepEqual(
            new RespWriter(version).value({ kind: sliced.kind, items: sliced.items }).finish(),
            expected,
          )
        }
    }),
  )
})

it('the size of such a reply is that of its items, and is known without creating them', t => {
  for (const holds of ['keys', 'values', 'both'] as const) {
    const list = new SlicedList(Slices.of(['a', '', 'ccc', 'dd'].map(fromLatin1)), holds)
    const plain = { kind: 'list', items: list.items } as const
    t.mock.getter(list, 'items', () => assert.fail('the items are created'))
    assert.deepEqual([bytesOfReply(list), elementsOf(list)], [bytesOfReply(plain), elementsOf(plain)])
  }
})
