import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { readLevel } from '../../keyspace/limits.ts'
import { doubleText } from './double-text.ts'
import { rejectFloat } from './errors.ts'
import { parseSmallInteger } from './integer.ts'

/**
 * Parses a score as C parses a decimal double, but without spaces, hexadecimal or NaN. A number that is too large or
 * too small for a double is rejected instead of being rounded to inf or 0, unless `mayRound` is set.
 */
export function parseScore(text: Bytes, mayRound = false): number | undefined {
  const small = parseSmallInteger(text)
  if (small !== undefined) return small
  const chars = toLatin1(text)
  if (/^[+-]?inf(inity)?$/i.test(chars))
    return chars.startsWith('-') ? Number.NEGATIVE_INFINITY : Number.POSITIVE_INFINITY
  if (!/^[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)(e[+-]?[0-9]+)?$/i.test(chars)) return undefined
  const score = Number(chars)
  const isNothing = score === 0 && /[1-9]/.test(chars.replace(/e.*$/i, ''))
  return mayRound || (Number.isFinite(score) && !isNothing) ? score : undefined
}

/** Throws NOT_FLOAT. */
export function readScore(text: Bytes): number {
  return parseScore(text) ?? rejectFloat(text)
}

/** Text that `parseScore` turns into the same score. A reply must pass the `level` of its keyspace. */
export function scoreText(score: number, level = readLevel): string {
  if (!Number.isFinite(score)) return score > 0 ? 'inf' : '-inf'
  return level < featureLevels.redisScores ? String(score) : doubleText(score)
}

export const scoreBytes = (score: number, level: number): Bytes => fromLatin1(scoreText(score, level))
