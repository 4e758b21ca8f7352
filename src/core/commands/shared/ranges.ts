import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import type { Bound } from '../../keyspace/rows/counted-tree.ts'
import { rejectMemberBound, rejectScoreBound } from './errors.ts'
import { parseIndex } from './lists.ts'
import { parseScore } from './score.ts'

/**
 * A range of a sorted set by rank (inclusive), by score, or by member if all scores are equal. The tree counts its
 * entries, so every range resolves to a half-open range of ranks from the lowest. Throws WRONG_TYPE.
 */
export type Range = (keyspace: Keyspace, key: Bytes) => [from: number, to: number]

/** With `isReversed`, both ranks count from the highest score. Throws NOT_INTEGER. */
export function byRank(startText: Bytes, stopText: Bytes, isReversed = false): Range {
  const [start, stop] = [parseIndex(startText), parseIndex(stopText)]
  return (keyspace, key) => {
    const members = keyspace.sortedSets.count(key)
    const from = Math.max(0, start < 0 ? members + start : start)
    const to = Math.min(members, (stop < 0 ? members + stop : stop) + 1)
    return isReversed ? [members - to, members - from] : [from, to]
  }
}

/**
 * An inclusive lower bound and an exclusive upper bound sort before all members with that score. The other two sort
 * after them. Throws NOT_SCORE_BOUND.
 */
export function byScore(low: Bytes, high: Bytes): Range {
  const [from, to] = [parseScoreBound(low), parseScoreBound(high)]
  const bounds: Bound[] = [
    { score: from.score, member: from.isExcluded ? null : '' },
    { score: to.score, member: to.isExcluded ? '' : null },
  ]
  return (keyspace, key) => {
    if (keyspace.level < featureLevels.redisScores)
      for (const text of [low, high]) parseScoreBound(text, false)
    return keyspace.sortedSets.countBefore(key, ...bounds) as [number, number]
  }
}

function parseScoreBound(text: Bytes, mayRound = true): { score: number; isExcluded: boolean } {
  const isExcluded = text[0] === '('.charCodeAt(0)
  const score = parseScore(isExcluded ? text.subarray(1) : text, mayRound)
  if (score === undefined) rejectScoreBound(text)
  return { score, isExcluded }
}

/**
 * Redis defines the result only if all scores are equal. For a small set with different scores, it returns the members
 * from the first that is not before the range up to the first that is past it, or the same from the other end. This
 * function does likewise. For a larger set, it uses the lowest score for all members. Throws NOT_MEMBER_BOUND.
 */
export function byMember(low: Bytes, high: Bytes, isReversed = false): Range {
  const [from, to] = [parseMemberBound(low, false), parseMemberBound(high, true)]
  return (keyspace, key) => {
    const { sortedSets } = keyspace
    const members = sortedSets.count(key)
    const [lowest] = sortedSets.slice(key, 0, 1)
    if (lowest === undefined) return [0, 0]
    const [highest] = sortedSets.slice(key, members - 1, members)
    if (members > keyspace.limits.listedMax || lowest.score === highest!.score) {
      const bounds = [from, to].map(member => ({ score: lowest.score, member }))
      return sortedSets.countBefore(key, ...bounds) as [number, number]
    }
    const isBefore = (member: string, bound: string | null) => bound === null || member < bound
    const names = sortedSets.slice(key, 0, members).map(({ member }) => member)
    if (isBefore(names.at(-1)!, from) || !isBefore(names[0]!, to)) return [0, 0]
    if (isReversed) {
      const last = names.findLastIndex(member => isBefore(member, to))
      const before = names.findLastIndex((member, i) => i <= last && isBefore(member, from))
      return [before + 1, last + 1]
    }
    const first = names.findIndex(member => !isBefore(member, from))
    const behind = names.findIndex((member, i) => i >= first && !isBefore(member, to))
    return [first, behind === -1 ? members : behind]
  }
}

/**
 * Returns the member that the bound sorts before, or null for the end. A member's successor is that member plus a zero
 * byte.
 */
function parseMemberBound(text: Bytes, isUpper: boolean): string | null {
  const chars = toLatin1(text)
  if (chars === '-') return ''
  if (chars === '+') return null
  if (chars[0] === '[') return isUpper ? `${chars.slice(1)}\0` : chars.slice(1)
  if (chars[0] === '(') return isUpper ? chars.slice(1) : `${chars.slice(1)}\0`
  rejectMemberBound(text)
}
