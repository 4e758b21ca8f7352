import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { readLevel, readLimits } from '../../keyspace/limits.ts'
import type { Entry } from '../../keyspace/rows/counted-tree.ts'
import { type Command, type CommonMembers, read, write } from '../command.ts'
import { storing } from './element-slices.ts'
import { rejectOptions, rejectSyntax } from './errors.ts'
import { parseAmount } from './integer.ts'
import { memberList } from './replies.ts'
import { parseScore } from './score.ts'

/**
 * Unions, intersections and differences of sorted sets. A plain set counts as a sorted set whose scores are all 1. Each
 * score is multiplied by the weight of its key, and the scores of a member are combined by sum, minimum or maximum.
 */
export type ZsetOperation = 'union' | 'intersection' | 'difference'

type Aggregate = 'SUM' | 'MIN' | 'MAX'

interface Query {
  readonly keys: readonly Bytes[]
  readonly weights: readonly number[]
  readonly aggregate: Aggregate
  readonly withScores: boolean
}

/** Parses the `numkeys key [key …]` that `args` start with. Throws SYNTAX, NOT_INTEGER. */
export function readSourceKeys(
  command: string,
  args: readonly Bytes[],
): { keys: readonly Bytes[]; rest: readonly Bytes[] } {
  const amount = parseAmount(args[0]!)
  if (amount < 1n) rejectOptions(`at least 1 input key is needed for '${command.toLowerCase()}' command`)
  if (amount >= BigInt(args.length)) rejectSyntax('numkeys is greater than the number of keys')
  const end = 1 + Number(amount)
  return { keys: args.slice(1, end), rest: args.slice(end) }
}

function parse(command: string, args: readonly Bytes[], operation: ZsetOperation, isStored: boolean): Query {
  const { keys, rest } = readSourceKeys(command, args)
  let weights = keys.map(() => 1)
  let aggregate: Aggregate = 'SUM'
  let withScores = false
  const isWeighted = operation !== 'difference'
  for (let i = 0; i < rest.length; i++) {
    const option = toLatin1(rest[i]!).toUpperCase()
    const word = rest[i + 1] === undefined ? '' : toLatin1(rest[i + 1]!).toUpperCase()
    if (option === 'WITHSCORES' && !isStored) withScores = true
    else if (option === 'WEIGHTS' && isWeighted && i + keys.length < rest.length) {
      weights = rest.slice(i + 1, i + 1 + keys.length).map(readWeight)
      i += keys.length
    } else if (option === 'AGGREGATE' && isWeighted && (word === 'SUM' || word === 'MIN' || word === 'MAX')) {
      aggregate = word
      i++
    } else rejectSyntax(`unexpected argument ${option.slice(0, 32)}`)
  }
  return { keys, weights, aggregate, withScores }
}

function readWeight(text: Bytes): number {
  return parseScore(text) ?? rejectOptions('weight value is not a float')
}

/**
 * Returns the members and scores of a sorted set or a set, or none for a missing key. Throws WRONG_TYPE,
 * REPLY_TOO_LARGE.
 */
function entriesOf(keyspace: Keyspace, key: Bytes): readonly Entry[] {
  if (keyspace.type(key) === 'set') return keyspace.sets.all(key).map(row => ({ score: 1, member: row.key }))
  return keyspace.sortedSets.slice(key, 0, keyspace.sortedSets.count(key))
}

/** A lookup costs as much as reading this many members in order. */
const entriesPerLookup = 4

interface Source {
  readonly size: number
  /** Returns all entries, or at least those whose members are in `wanted`. */
  entries(wanted?: ReadonlyMap<string, number>): readonly Entry[]
}

/** Throws WRONG_TYPE, and REPLY_TOO_LARGE below `featureLevels.proportionalCosts`, which reads every source whole. */
function sourceOf(keyspace: Keyspace, key: Bytes): Source {
  if (keyspace.level < featureLevels.proportionalCosts) {
    const all = entriesOf(keyspace, key)
    return { size: all.length, entries: () => all }
  }
  const size = sizeOf(keyspace, key)
  const isSet = keyspace.type(key) === 'set'
  const entries = (wanted?: ReadonlyMap<string, number>) =>
    wanted === undefined || size <= entriesPerLookup * wanted.size
      ? entriesOf(keyspace, key)
      : [...wanted.keys()].flatMap(member => {
          const score = scoreIn(keyspace, { key, isSet }, fromLatin1(member))
          return score === undefined ? [] : { member, score }
        })
  return { size, entries }
}

function scoreIn(
  keyspace: Keyspace,
  { key, isSet }: { key: Bytes; isSet: boolean },
  member: Bytes,
): number | undefined {
  if (!isSet) return keyspace.sortedSets.score(key, member)
  return keyspace.sets.has(key, member) ? 1 : undefined
}

/** Returns the result ordered by ascending score. Throws WRONG_TYPE, REPLY_TOO_LARGE. */
function combined(
  { keys, weights, aggregate }: Query,
  operation: ZsetOperation,
  open: (key: Bytes) => Source,
): Entry[] {
  const sources = keys.map((key, i) => ({ ...open(key), weight: weights[i]! }))
  const scores = new Map<string, number>()
  if (operation === 'difference') {
    for (const { member, score } of sources[0]!.entries()) scores.set(member, score)
    for (const { entries } of sources.slice(1))
      for (const { member } of entries(scores)) scores.delete(member)
    return ordered(scores)
  }
  // Like Redis, start with the smallest set, because a sum of doubles depends on the order.
  sources.sort((a, b) => a.size - b.size)
  for (const [i, { entries, weight }] of sources.entries()) {
    const seen = operation === 'intersection' && i > 0 ? new Map<string, number>() : scores
    for (const { member, score } of entries(seen === scores ? undefined : scores)) {
      // Like Redis, replace NaN with 0 in a member's first score, but for later scores of an intersection only in the
      // sum.
      const weighted = seen === scores ? numberOr0(score * weight) : score * weight
      const old = scores.get(member)
      if (old !== undefined) seen.set(member, aggregated(aggregate, old, weighted))
      else if (seen === scores) scores.set(member, weighted)
    }
    if (seen === scores) continue
    scores.clear()
    for (const [member, score] of seen) scores.set(member, score)
  }
  return ordered(scores)
}

/** Infinity minus infinity, and infinity times 0, count as 0. */
const numberOr0 = (value: number) => (Number.isNaN(value) ? 0 : value)

function aggregated(aggregate: Aggregate, a: number, b: number): number {
  if (aggregate === 'SUM') return numberOr0(a + b)
  return aggregate === 'MIN' ? (b < a ? b : a) : b > a ? b : a
}

function ordered(scores: ReadonlyMap<string, number>): Entry[] {
  const entries = Array.from(scores, ([member, score]): Entry => ({ score, member }))
  return entries.sort((a, b) => a.score - b.score || (a.member < b.member ? -1 : 1))
}

interface About {
  readonly summary: string
  readonly redisSince: string
}

const options = '[WEIGHTS weight [weight …]] [AGGREGATE SUM | MIN | MAX]'

function excerptOf(
  kind: ZsetOperation,
  parseArgs: (args: readonly Bytes[]) => Query,
): Pick<Command, 'excerpt'> {
  if (kind !== 'intersection') return kind === 'union' ? {} : { excerpt: () => ({ kind }) }
  const sourceIn = ({ size, items }: CommonMembers): Source => ({
    size,
    entries: () =>
      items.map(({ key, value }) => ({
        member: toLatin1(key!),
        score: value === undefined ? 1 : parseScore(value)!,
      })),
  })
  return {
    excerpt: args => ({
      kind,
      reply(commonIn) {
        const query = parseArgs(args)
        return memberList(
          combined(query, kind, key => sourceIn(commonIn(key))),
          query.withScores,
          readLevel,
          readLimits,
        )
      },
    }),
  }
}

/** Defines ZUNION, ZINTER and ZDIFF. */
export function zsetAlgebra(name: string, operation: ZsetOperation, { summary, redisSince }: About): Command {
  const parseArgs = (args: readonly Bytes[]) => parse(name, args, operation, false)
  return read({
    returns: { default: 'list', WITHSCORES: 'scored' },
    name,
    summary,
    usage: `numkeys key [key …] ${operation === 'difference' ? '' : `${options} `}[WITHSCORES]`,
    keys: 'counted',
    work: 'unbounded',
    redis: {
      since: redisSince,
      group: 'sorted-set',
      reply: args => (parseArgs(args).withScores ? 'pairs' : 'array'),
    },
    across: 'read',
    check: args => void parseArgs(args),
    ...excerptOf(operation, parseArgs),
    run(keyspace, args) {
      const query = parseArgs(args)
      const entries = combined(query, operation, key => sourceOf(keyspace, key))
      return memberList(entries, query.withScores, keyspace.level, keyspace.keys.limits)
    },
  })
}

/** Defines ZUNIONSTORE, ZINTERSTORE and ZDIFFSTORE. */
export function storedZsetAlgebra(
  name: string,
  operation: ZsetOperation,
  { summary, redisSince }: About,
): Command {
  const parseArgs = (args: readonly Bytes[]) => parse(name, args.slice(1), operation, true)
  return write({
    name,
    summary,
    usage: `destination numkeys key [key …]${operation === 'difference' ? '' : ` ${options}`}`,
    keys: 'destination-counted',
    work: 'unbounded',
    redis: { since: redisSince, group: 'sorted-set', flags: 'denyoom', reply: 'integer' },
    across: 'stored',
    check: args => void parseArgs(args),
    ...excerptOf(operation, args => ({ ...parseArgs(args), withScores: true })),
    ...storing(
      keyspace => keyspace.sortedSets,
      (keyspace, args) => combined(parseArgs(args), operation, key => sourceOf(keyspace, key)),
    ),
  })
}

/** Counts the members that all keys have in common, ignoring scores. */
export function commonCount(keyspace: Keyspace, keys: readonly Bytes[], limit: number): number {
  const [smallest, ...others] = keys
    .map(key => ({ key, isSet: keyspace.type(key) === 'set', size: sizeOf(keyspace, key) }))
    .sort((a, b) => a.size - b.size)
  let found = 0
  const isPaged = keyspace.level >= featureLevels.proportionalCosts
  for (const { member } of isPaged
    ? pagedEntries(keyspace, smallest!.key)
    : entriesOf(keyspace, smallest!.key)) {
    const name = fromLatin1(member)
    if (others.every(other => scoreIn(keyspace, other, name) !== undefined) && ++found === limit) break
  }
  return found
}

const pageEntries = 256

/** Like `entriesOf`, for a caller that may stop early. */
function* pagedEntries(keyspace: Keyspace, key: Bytes): Generator<Entry> {
  if (keyspace.type(key) === 'set') for (const [member] of keyspace.sets.all(key)) yield { score: 1, member }
  else
    for (let from = 0; from < keyspace.sortedSets.count(key); from += pageEntries)
      yield* keyspace.sortedSets.slice(key, from, from + pageEntries)
}

function sizeOf(keyspace: Keyspace, key: Bytes): number {
  return keyspace.type(key) === 'set' ? keyspace.sets.count(key) : keyspace.sortedSets.count(key)
}
