import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import fc from 'fast-check'
import {
  bytesText,
  expiryArgument,
  formatDuration,
  formatSize,
  parseDuration,
  parseSize,
} from '../../../src/base/lib/units.ts'

/** Each key lists spellings, separated by commas. */
function assertValues(parse: typeof parseSize, values: Record<string, number | undefined>): void {
  for (const [texts, value] of Object.entries(values))
    for (const text of texts.split(',')) assert.equal(parse(text), value, text)
}

describe('a size', () => {
  it('has the value that Redis and Kubernetes give it', () =>
    assertValues(parseSize, {
      '0,0gb': 0,
      '17,17B,17 bytes,17.0': 17,
      '4KiB,4kb,4kB,4Ki': 4_096,
      '512MiB,512mb,0.5GiB,.5gib': 2 ** 29,
      '2GiB,2Gi,2gb,2GB,2 GiB': 2 ** 31,
      '2g,2G,2000M': 2e9,
      '1.2GiB': 1_288_490_189,
      '1TiB,1tb': 2 ** 40,
      '1PiB': 2 ** 50,
    }))

  it('is rejected instead of guessed or rounded to zero', () =>
    assertValues(parseSize, { ',GiB,-1,0x10,1e3,1.5,0.3B,0.0001KiB,1iB,1Gbit,1GiB2,1 000,8PiB': undefined }))

  it('can be given as it is printed', () => {
    fc.assert(fc.property(fc.maxSafeNat(), bytes => parseSize(formatSize(bytes)) === bytes))
    fc.assert(
      fc.property(fc.nat(2 ** 50), bytes => Math.abs(parseSize(bytesText(bytes))! - bytes) <= bytes / 20),
    )
  })
})

describe('a duration', () => {
  it('takes fractions, several parts and the names of units', () =>
    assertValues(parseDuration, {
      '0,0s': 0,
      '250ms,.25s,250MS': 250,
      '1.001s': 1_001,
      '1.1h': 3_960_000,
      '1h30m,1h 30m,90min,1.5H,1 hour 30 minutes': 5_400_000,
      '1d12h,1.5d,36h': 129_600_000,
      '7d,7d0,7 days,1w': 604_800_000,
    }))

  it('is rejected instead of guessed or rounded to zero', () =>
    assertValues(parseDuration, {
      ',10,-1s,s,1.s,1h30,1M,1mo,1y,0.4ms,1constructor,99999999999w': undefined,
    }))

  it('can be given as it is printed', () => {
    fc.assert(fc.property(fc.nat(), ms => parseDuration(formatDuration(ms)) === ms))
  })

  it('becomes an expiry, where a bare number keeps its unit', () => {
    assert.deepEqual(
      ['60', '1h', '1ms', 'soon'].map(text => expiryArgument(text, 'ex')),
      ['60', '3600', '1', 'soon'],
    )
    assert.equal(expiryArgument('1.5s', 'px'), '1500')
  })
})

it('any text is a whole size or duration, or invalid', () => {
  const pieces = fc.constantFrom(...'0 1 99999999 . - e k G i B m s d w'.split(' '), ' ', '\n')
  const isSound = (value = 0) => Number.isSafeInteger(value) && value >= 0
  const property = fc.property(
    fc.string({ unit: pieces, maxLength: 5 }),
    text => isSound(parseSize(text)) && isSound(parseDuration(text)),
  )
  fc.assert(property, { numRuns: 2_000 })
})
