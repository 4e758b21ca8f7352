import assert from 'node:assert/strict'
import { it } from 'node:test'
import fc from 'fast-check'
import { fromLatin1 } from '../../../src/base/lib/bytes.ts'
import { parseInt64, parseSafeInteger } from '../../../src/core/commands/shared/integer.ts'
import { parseScore } from '../../../src/core/commands/shared/score.ts'

it('parses exactly the canonical integers, whether they are short or long', () => {
  const unit = fc.oneof(
    { weight: 20, arbitrary: fc.constantFrom(...'0159') },
    { weight: 1, arbitrary: fc.constantFrom(...'-/: ') },
  )
  const property = fc.property(fc.string({ unit, maxLength: 18, size: 'max' }), text => {
    const bytes = fromLatin1(text)
    const isCanonical = /^-?\d+$/.test(text) && String(BigInt(text)) === text
    assert.equal(parseInt64(bytes), isCanonical ? BigInt(text) : undefined)
    assert.equal(
      parseSafeInteger(bytes),
      isCanonical && Number.isSafeInteger(Number(text)) ? Number(text) : undefined,
    )
    assert.equal(parseScore(bytes), /^-?\d+$/.test(text) ? Number(text) : undefined)
  })
  fc.assert(property, { seed: 1, numRuns: 3_000 })
})
