import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import { addHeat, heatLevel, packHeat, rateOfLevel } from '../../../src/base/api/heat.ts'

const rates = fc
  .array(fc.tuple(fc.nat(16_383), fc.double({ min: 0.1, max: 30_000, noNaN: true })), { maxLength: 200 })
  .map(busy => {
    const all = new Float32Array(16_384)
    for (const [slot, rate] of busy) all[slot] = rate
    return all
  })

describe('encoded slot heat', () => {
  it('preserves each rate to within a sixth of a doubling', () => {
    fc.assert(
      fc.property(rates, given => {
        const found = new Float32Array(given.length)
        addHeat(packHeat(given), found)
        given.forEach((rate, slot) => {
          if (rate === 0) assert.equal(found[slot], 0)
          else assert.ok(Math.abs(Math.log2(found[slot]! / rate)) < 0.17, `${rate} became ${found[slot]}`)
        })
      }),
      { numRuns: 50 },
    )
  })

  it('decodes any input to finite, non-negative rates', () => {
    fc.assert(
      fc.property(
        fc.array(fc.nat(0xffff)).map(codes => String.fromCharCode(...codes)),
        text => {
          const found = new Float32Array(64)
          addHeat(text, found)
          assert.ok(found.every(rate => Number.isFinite(rate) && rate >= 0))
        },
      ),
      { numRuns: 200 },
    )
  })

  it('is one character for an idle cluster, and needs no escaping in JSON', () => {
    assert.equal(packHeat(new Float32Array(16_384)).length, 1)
    const busy = packHeat(Float32Array.from({ length: 16_384 }, (_, slot) => (slot % 56 === 0 ? 0 : slot)))
    assert.equal(JSON.stringify(busy), `"${busy}"`)
  })

  it('has levels from idle up to a maximum', () => {
    assert.equal(heatLevel(0), 0)
    assert.equal(rateOfLevel(0), 0)
    assert.equal(heatLevel(1e9), heatLevel(1e12))
    for (let level = 1; level <= 56; level++) assert.equal(heatLevel(rateOfLevel(level)), level)
  })
})
