import assert from 'node:assert/strict'
import { it } from 'node:test'
import fc from 'fast-check'
import type { Cluster } from '../../../../src/backup/import/streams/ports.ts'
import { readerOf } from '../../../../src/backup/import/streams/reads.ts'
import { lacksTombstone } from '../../../../src/backup/import/streams/removed-tombstones.ts'
import { Record } from '../../../../src/base/gen/log/v1/log.ts'

const clusterWith = (all: readonly Record[]) =>
  ({
    call: async (...[, , , { offset }]: [unknown, unknown, unknown, { offset: bigint }]) => ({
      records: all.filter(each => each.offset >= offset).slice(0, 3),
    }),
  }) as unknown as Cluster

const rangeTo = (end: number) => ({ start: 0, end, stable: end, logEnd: end })

it('a removed tombstone is found if the copy would keep its key, however few keys fit into one pass', () =>
  fc.assert(
    fc.asyncProperty(
      fc.array(fc.tuple(fc.constantFrom(...'abcde'), fc.constantFrom('', '1', '1')), { minLength: 1 }),
      fc.nat(),
      fc.integer({ min: 1, max: 4 }),
      async (pairs, seed, keysMax) => {
        const log = [...pairs, ['last', '1']].map(([key, value], i) =>
          Record.fromPartial({ key: Buffer.from(key!), value: Buffer.from(value!), offset: BigInt(i) }),
        )
        const valuesIn = (records: Record[]) =>
          records.filter(
            each => each === records.findLast(({ key }) => key!.equals(each.key!)) && each.value.length > 0,
          )
        const [copy, source] = [log.slice(0, 1 + (seed % log.length)), valuesIn(log)]
        const expected = valuesIn(copy).some(each => !source.some(({ key }) => key!.equals(each.key!)))
        const sides = { from: readerOf(clusterWith(source)), target: clusterWith(copy) }
        const search = { ...sides, stream: 'prices', partition: 0, signal: new AbortController().signal }
        const describeSource = async () => rangeTo(log.length)
        assert.equal(await lacksTombstone(search, rangeTo(copy.length), describeSource, keysMax), expected)
      },
    ),
  ))
