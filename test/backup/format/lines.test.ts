import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { lineOf } from '../../../src/backup/format/lines.ts'
import { isError } from '../../../src/errors.ts'
import { Prng } from '../../../src/lib/prng.ts'

const whole = [
  '{"key":"a","type":"string","value":"1","expires_at_ms":4000000000000}',
  '{"key":{"base64":"/w=="},"type":"zset","value":[["m","1.5"]],"more":true}',
  '{"namespace":"n","place":"p","latitude":1.5,"longitude":-2}',
  '{"stream":"s","partitions":3}',
  '{"stream":"s","stream_id":1,"partition":0,"start":0,"end":2,"last_ms":5}',
  '{"stream":"s","partition":0,"offset":0,"timestamp":"2026-01-01T00:00:00.000Z","value":"v"}',
  '{"group":"g","offsets":[{"stream":"s","partition":0,"offset":1}]}',
]

describe('a line', () => {
  it('is taken as it is, and of a key without a type for a string', () => {
    for (const text of whole) assert.deepEqual(lineOf(text, 1), JSON.parse(text))
    assert.deepEqual(lineOf('{"key":"a","value":"1"}', 1), { key: 'a', value: '1', type: 'string' })
  })

  it('of any other form is refused with its number, and nothing else happens', () => {
    const random = new Prng(7)
    const pieces = [
      'null',
      '{}',
      '[]',
      '-1',
      '1e999',
      '""',
      '"x"',
      'true',
      '[[]]',
      '"key"',
      '"stream"',
      ',',
      ':',
    ]
    let refused = 0
    for (let i = 0; i < 20_000; i++) {
      const text = whole[random.below(whole.length)]!
      const from = random.below(text.length)
      const to = Math.min(text.length, from + random.below(12))
      const changed = text.slice(0, from) + pieces[random.below(pieces.length)] + text.slice(to)
      try {
        lineOf(changed, 9)
      } catch (error) {
        assert.ok(isError(error, 'INVALID_ARGUMENT') && error.message.includes('line 9'), changed)
        refused++
      }
    }
    assert.ok(refused > 10_000)
  })
})
