import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { fromLatin1 } from '../../../src/base/lib/bytes.ts'
import {
  addLongDoubles,
  fromDouble,
  longDoubleText,
  parseLongDouble,
} from '../../../src/core/commands/shared/long-double.ts'

function sum(a: string, b: string): string {
  const [x, y] = [a, b].map(text => parseLongDouble(fromLatin1(text)))
  if (typeof x !== 'object' || typeof y !== 'object') return 'none'
  return longDoubleText(addLongDoubles(x, y))
}

describe('sums of decimal numbers', () => {
  it('match the results of Redis 7', () => {
    for (const [a, b, response] of [
      ['10.50', '0.1', '10.6'],
      ['10.6', '5.0e3', '5010.60000000000000009'],
      ['3', '1.000000000000000005', '4.00000000000000001'],
      ['4.00000000000000001', '1e30', '1000000000000000000024696061952'],
      ['0.1', '0.2', '0.3'],
      ['1', '-1', '0'],
      ['-0.5', '0.25', '-0.25'],
    ] as const)
      assert.equal(sum(a, b), response, `${a} + ${b}`)
  })

  it('accept only numbers as operands', () => {
    for (const text of ['', '.', 'x', '1x', ' 1', '1e', '1e99999', '0x10', 'nan'])
      assert.equal(parseLongDouble(fromLatin1(text)), undefined, text)
    assert.equal(parseLongDouble(fromLatin1('-inf')), 'infinite')
  })
})

describe('a double', () => {
  it('is formatted with up to 17 decimal places', () =>
    assert.equal(longDoubleText(fromDouble(13.361389338970184)), '13.36138933897018433'))
})
