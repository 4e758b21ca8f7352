import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { doubleText } from '../../../../src/core/commands/shared/double-text.ts'
import { PureRedis } from './target.ts'

function session() {
  const redis = new PureRedis()
  return (line: string) => redis.call(line.split(' '))
}

// The expected replies are those of Redis 7.4, except for the limit of a value.
describe('a score', () => {
  it('has the digits and notation of Redis', () => {
    const call = session()
    for (const [given, expected = given] of [
      ['253327479040049152'],
      ['-4611686018427387904'],
      ['4611686018427388928', '4611686018427389000'],
      ['1e19', '1e+19'],
      ['1e23', '99999999999999990000000'],
      ['1.7976931348623157e+308'],
      ['0.00001'],
      ['0.00001234', '1.234e-5'],
      ['1700000000.123456'],
      ['1700000000.1234567', '1.7000000001234567e+9'],
      ['5e-324'],
    ] as const) {
      assert.equal(call(`ZINCRBY z ${given} m`), expected)
      assert.equal(call('ZSCORE z m'), expected)
      assert.deepEqual(call('ZRANGE z 0 0 WITHSCORES'), ['m', expected])
      assert.deepEqual(call('ZSCAN z 0'), ['0', ['m', expected]])
      assert.deepEqual(call('ZPOPMIN z'), ['m', expected])
    }
  })

  it('reads back as the same double', () => {
    const finite = fc.double({ noNaN: true, noDefaultInfinity: true })
    fc.assert(
      fc.property(finite, value => Number(doubleText(value)) === value),
      { seed: 1, numRuns: 5_000 },
    )
  })

  it('can be bounded by a number that no double holds', () => {
    const call = session()
    call('ZADD z 0 a 1 b inf c')
    assert.equal(call('ZCOUNT z 1e-400 1.79769313486232E+308'), 3)
    assert.equal(call('ZREMRANGEBYSCORE z -1e999 (1e999'), 2)
    assert.match(String(call('ZADD z 1e999 d')), /not a valid float/)
  })
})

describe('a member on the edge of the map', () => {
  it('stays on that edge', () => {
    const call = session()
    call('GEOADD g 20 85.05112878 north 180 10 east')
    assert.deepEqual(call('GEOPOS g north east'), [
      ['20.00000149011611938', '85.0511287799999991'],
      ['180', '9.99999839351156794'],
    ])
    assert.deepEqual(call('GEOHASH g north east'), ['urn5z55d9z0', '81b0bh2n0n0'])
    call('GEOADD g 180 85.05112878 corner')
    assert.deepEqual(call('GEOSEARCH g FROMLONLAT 180 85.05112878 BYRADIUS 0 km WITHHASH'), [
      ['corner', 13510798882111488],
    ])
  })
})

describe('a bit beyond the size limit of a value', () => {
  it('reads as 0, and a write names the limit', () => {
    const call = session()
    assert.equal(call('GETBIT b 4294967295'), 0)
    assert.deepEqual(call('BITFIELD b GET u8 70000000 SET u8 0 1'), [0, 0])
    assert.deepEqual(call('BITFIELD_RO b GET i64 #9000000'), [0])
    for (const line of ['SETBIT b 67108864 1', 'BITFIELD b INCRBY u8 67108857 1'])
      assert.match(String(call(line)), /^-ERR bit offset 67108864 is beyond the limit of 8388608 bytes/)
    assert.equal(call('GETBIT b 4294967296'), '-ERR bit offset is not an integer or out of range')
  })
})
