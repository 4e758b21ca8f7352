import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { lineOf } from '../../../src/backup/format/lines.ts'
import { isError } from '../../../src/base/errors.ts'
import { Prng } from '../../../src/base/lib/prng.ts'
import { scale } from '../../support/scale.ts'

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
  it('is accepted unchanged, and a key without a type is a string', () => {
    for (const text of whole) assert.deepEqual(lineOf(text, 1), JSON.parse(text))
    assert.deepEqual(lineOf('{"key":"a","value":"1"}', 1), { key: 'a', value: '1', type: 'string' })
  })

  it('stores a value or key that is not a string as its exact JSON text', () => {
    for (const json of ['12345678901234567890', '1.50', 'false', '[1, {"a":2}]', '{"base64":"YQ==","n":1}']) {
      const text = `{"key": 7, "value": ${json} }`
      assert.deepEqual(lineOf(text, 1), { key: '7', value: json, type: 'string' })
      assert.deepEqual(lineOf(`{"stream":"s","value":${json}}`, 1), { stream: 's', value: json })
    }
    assert.throws(() => lineOf(`{"key":"a","value":${'['.repeat(9_999)}${']'.repeat(9_999)}}`, 1), /nested/)
  })

  it('expires after its ttl in seconds', t => {
    t.mock.method(Date, 'now', () => 1_000)
    const expiryOf = (fields: string, start = '"key":"a","value":"1"') =>
      (lineOf(`{${start},${fields}}`, 4) as { expires_at_ms?: number }).expires_at_ms
    const ttls = ['60', '"60"', '0.5', '-1', 'null']
    assert.deepEqual(
      ttls.map(ttl => expiryOf(`"ttl":${ttl}`)),
      [61_000, 61_000, 1_500, undefined, undefined],
    )
    assert.equal(expiryOf('"ttl":1', '"namespace":"n","place":"p","latitude":1,"longitude":2'), 2_000)
    for (const bad of ['0', '-2', '"1h"', 'true', '1e99', '1,"expires_at_ms":5'])
      assert.throws(() => expiryOf(`"ttl":${bad}`), /line 4, field "ttl"/, bad)
  })

  it('is rejected if it has a field that would not be stored', () => {
    for (const [text, error] of [
      ['{"stream":"s","value":"v","place":"Rome"}', /line 1, unknown field "place"/],
      ['{"key":"a","value":"v","database":3}', /line 1, unknown field "database"/],
      ['{"key":"a","type":"list","value":[{"base64":"YQ==","unit":"C"}]}', /field "value"/],
      ['{"group":"g","offsets":[{"stream":"s","partition":0,"offset":1,"lag":2}]}', /field "offsets"/],
    ] as const)
      assert.throws(() => lineOf(text, 1), error)
  })

  it('of any other form is rejected with its line number, and has no effect', () => {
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
    let rejected = 0
    for (let i = 0; i < scale(2_000, 20_000); i++) {
      const text = whole[random.below(whole.length)]!
      const from = random.below(text.length)
      const to = Math.min(text.length, from + random.below(12))
      const changed = text.slice(0, from) + pieces[random.below(pieces.length)] + text.slice(to)
      try {
        lineOf(changed, 9)
      } catch (error) {
        assert.ok(isError(error, 'INVALID_ARGUMENT') && error.message.includes('line 9'), changed)
        rejected++
      }
    }
    assert.ok(rejected > scale(1_000, 10_000))
  })
})
