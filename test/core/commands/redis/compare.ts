import { join } from 'node:path'
import type { Seen } from './target.ts'

/**
 * The transcript holds its creation time, then sequences of calls with the replies of Redis 7.4. Each call is one
 * line, and an empty line precedes each sequence.
 */
export const transcriptPath = join(import.meta.dirname, 'transcript.txt')

/** The order of these replies is unspecified. */
const unordered = ['SMEMBERS', 'SINTER', 'SUNION', 'SDIFF', 'HKEYS', 'HVALS', 'KEYS']
const unorderedPairs = ['HGETALL', 'HSCAN', 'ZSCAN']
/** These replies are random, so only their lengths can be compared. */
const byChance = ['SRANDMEMBER', 'HRANDFIELD', 'ZRANDMEMBER', 'SPOP', 'RANDOMKEY']
/** These replies depend on the clock, which advances between the two calls. */
const timed = ['TTL', 'PTTL', 'EXPIRETIME', 'PEXPIRETIME']
const timedFields = ['HTTL', 'HPTTL', 'HEXPIRETIME', 'HPEXPIRETIME']
const clockMs = 2_000

/** Whether a client could tell two replies to the same call apart. */
export function differs([name, ...args]: readonly string[], ours: Seen, redis: Seen): boolean {
  if (timed.includes(name!) && typeof ours === 'number' && typeof redis === 'number')
    return Math.sign(ours) !== Math.sign(redis) || Math.abs(ours - redis) > clockMs
  if (timedFields.includes(name!) && Array.isArray(ours) && Array.isArray(redis))
    return (
      ours.length !== redis.length ||
      ours.some((time, i) => (time < 0 ? time !== redis[i] : differs(['PTTL'], time, redis[i])))
    )
  // Roundhouse validates a call before it reads any key. Redis often checks the key first, and finds it missing or of
  // another type.
  if (isError(ours) && !ours.startsWith('-WRONGTYPE') && (isError(redis) ? isOfState(redis) : isEmpty(redis)))
    return false
  // Redis accepts an empty key, and may find another fault.
  if (isError(ours) && ours.startsWith('-ERR empty key') && isError(redis)) return false
  if (name === 'XGROUP' && args[0] === 'CREATECONSUMER')
    return isError(ours) ? ours !== redis : isError(redis)
  return JSON.stringify(comparable(name!, args, ours)) !== JSON.stringify(comparable(name!, args, redis))
}

const isError = (seen: Seen): seen is string => typeof seen === 'string' && /^-[A-Z]+ /.test(seen)
const isOfState = (error: string) =>
  /^-WRONGTYPE|no such key|must contain string values|could not decode|^-NOGROUP|requires the key to exist/.test(
    error,
  )
const isEmpty = (seen: Seen) =>
  seen === null || seen === 0 || seen === -1 || seen === '' || (Array.isArray(seen) && seen.length === 0)

function comparable(name: string, args: readonly string[], seen: Seen): Seen {
  if (byChance.includes(name) || args.includes('nosort'))
    return Array.isArray(seen) ? seen.length : seen === null ? null : typeof seen
  if (Array.isArray(seen)) {
    if (name === 'XINFO') return streamInfo(seen, args[0]!)
    if (name === 'XPENDING' && args.length > 2) return seen.map(item => (item as Seen[]).toSpliced(2, 1))
    if (name === 'SSCAN') return [...(seen[1] as Seen[])].sort()
    if (unordered.includes(name)) return [...seen].sort()
    if (unorderedPairs.includes(name)) return pairs(name === 'HGETALL' ? seen : (seen[1] as Seen[]))
    return seen.map(item => comparable(name, args, item))
  }
  // The two sides round an integer beyond 2^53 differently when they parse it.
  if (typeof seen === 'number' && !Number.isSafeInteger(seen)) return seen.toPrecision(13)
  // Redis does not always find the shortest form of a double.
  if (typeof seen === 'string' && /^-?\d+\.\d+$/.test(seen) && seen.length > 15) return String(Number(seen))
  return seen === '-0' ? '0' : seen
}

/** These fields of XINFO are times, describe Redis's memory layout, or are not in every version of Redis. */
const varyingFields = /^(radix-tree-|idle|inactive|seen-time|active-time|idmp-|pids-|iids-|nacked-count)/

/**
 * Like Redis 7.2, Roundhouse creates a consumer even if its read finds nothing. Redis 7.0 does not, so consumers without
 * pending entries are not compared.
 */
function streamInfo(seen: readonly Seen[], kind: string): Seen {
  if (kind !== 'STREAM') {
    const members = (seen as Seen[][]).filter(
      member =>
        kind === 'GROUPS' ||
        member[member.findIndex((name, i) => i % 2 === 0 && /^pe(l-count|nding)$/.test(`${name}`)) + 1] !== 0,
    )
    return members.map(member => streamInfo(member, 'STREAM'))
  }
  return seen.flatMap((name, i): Seen[] => {
    const value = seen[i + 1]!
    if (i % 2 === 1 || varyingFields.test(`${name}`)) return []
    if (!Array.isArray(value)) return name === 'consumers' ? [] : [name, value]
    if (name === 'pending') return [name, value.map(item => (item as Seen[]).toSpliced(-2, 1))]
    return [name, name === 'groups' || name === 'consumers' ? streamInfo(value, name.toUpperCase()) : value]
  })
}

function pairs(items: readonly Seen[]): string[] {
  return items
    .flatMap((name, i) => (i % 2 === 0 ? [JSON.stringify([name, comparable('', [], items[i + 1]!)])] : []))
    .sort()
}
