import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { recordOf } from '../../../../src/base/api/json/record.ts'

describe('a record in JSON', () => {
  it('treats a null value as empty, and is rejected without a value', () => {
    assert.equal(recordOf({ key: 'a', value: null }).value.byteLength, 0)
    assert.throws(() => recordOf({ key: 'a' }), /it has no value/)
  })
})
