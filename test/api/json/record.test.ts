import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { recordOf } from '../../../src/api/json/record.ts'

describe('a record in JSON', () => {
  it('has an empty value where that is null, and is refused without one', () => {
    assert.equal(recordOf({ key: 'a', value: null }).value.byteLength, 0)
    assert.throws(() => recordOf({ key: 'a' }), /it has no value/)
  })
})
