import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromUtf8, toUtf8 } from '../../../src/base/lib/bytes.ts'
import { Slices } from '../../../src/base/lib/slices.ts'
import { bytesOfReply } from '../../../src/core/commands/machine/operations.ts'
import { recordsIn, recordsReply } from '../../../src/core/commands/streams/records-reply.ts'

describe('the reply of STREAM.READ', () => {
  for (const offsets of [null, [3, 7]])
    it(`gives the same records locally and through its items, with offsets ${offsets}`, () => {
      const records = new Slices()
      const source = fromUtf8('..one..two..')
      records.add(source, 2, 5)
      records.add(source, 7, 10)
      const range = { start: 3, visibleEnd: offsets === null ? 9 : 8, stable: 9, end: 9, next: 9 }
      const reply = recordsReply({ records, offsets, ...range })
      assert.equal(recordsIn(reply).records, records)
      const copied = recordsIn({ ...reply })
      assert.deepEqual(
        { ...copied, records: copied.records.views().map(toUtf8) },
        { records: ['one', 'two'], offsets, ...range },
      )
      Object.defineProperty(reply, 'items', { get: () => assert.fail('measuring a reply creates its items') })
      assert.equal(bytesOfReply(reply), 22)
    })
})
