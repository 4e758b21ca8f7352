import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import type { Entry } from '../../keyspace/rows/counted-tree.ts'
import { type Command, type Reply, read } from '../command.ts'
import { rejectOptions, rejectSyntax } from './errors.ts'
import { parseIndex } from './lists.ts'
import { byMember, byRank, byScore, type Range } from './ranges.ts'
import { scoredList } from './replies.ts'

/**
 * The bounds and options of ZRANGE, its five older forms and ZRANGESTORE. A reversed range reads the same ranks from
 * the other end.
 */
export interface RangeQuery {
  readonly isReversed: boolean
  readonly withScores: boolean
  readonly limit: { readonly offset: number; readonly count: number } | null
  readonly range: Range
}

type By = 'BYSCORE' | 'BYLEX' | 'rank'

/** The fixed kind of range of one of the older commands. */
export interface RangeForm {
  readonly by: By
  readonly isReversed: boolean
}

/** `args` start with the bounds. Throws SYNTAX, NOT_INTEGER, NOT_SCORE_BOUND, NOT_MEMBER_BOUND. */
export function parseRange(args: readonly Bytes[], form: RangeForm | null, mayHaveScores = true): RangeQuery {
  let by: By | null = form?.by ?? null
  let isReversed = form?.isReversed ?? false
  let withScores = false
  let limit: RangeQuery['limit'] = null
  for (let i = 2; i < args.length; i++) {
    const option = toLatin1(args[i]!).toUpperCase()
    if (option === 'WITHSCORES' && mayHaveScores) withScores = true
    else if (option === 'LIMIT' && i + 2 < args.length)
      limit = { offset: parseIndex(args[++i]!), count: parseIndex(args[++i]!) }
    else if (option === 'REV' && form === null) isReversed = true
    else if ((option === 'BYSCORE' || option === 'BYLEX') && form === null && (by ?? option) === option)
      by = option
    else rejectSyntax(`unexpected argument ${option.slice(0, 32)}`)
  }
  if (limit !== null && (by ?? 'rank') === 'rank')
    rejectOptions('syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX')
  if (withScores && by === 'BYLEX')
    rejectOptions('syntax error, WITHSCORES not supported in combination with BYLEX')
  // In a reversed range the first bound is the higher one, except that ranks count from the other end.
  const [first, second] = args as [Bytes, Bytes]
  const [low, high] = isReversed ? [second, first] : [first, second]
  const range =
    by === 'BYSCORE'
      ? byScore(low, high)
      : by === 'BYLEX'
        ? byMember(low, high, isReversed)
        : byRank(first, second, isReversed)
  return { isReversed, limit, withScores, range }
}

/** Throws WRONG_TYPE, REPLY_TOO_LARGE. */
export function readRange(keyspace: Keyspace, key: Bytes, query: RangeQuery): Entry[] {
  const entries = keyspace.sortedSets.slice(key, ...ranksOf(keyspace, key, query))
  return query.isReversed ? entries.reverse() : entries
}

/** Throws WRONG_TYPE, REPLY_TOO_LARGE. */
export function rangeReply(keyspace: Keyspace, key: Bytes, query: RangeQuery): Reply {
  return scoredList(
    keyspace.sortedSets.range(key, ...ranksOf(keyspace, key, query)),
    query,
    keyspace.level,
    keyspace.keys.limits,
  )
}

function ranksOf(
  keyspace: Keyspace,
  key: Bytes,
  { isReversed, limit, range }: RangeQuery,
): [from: number, to: number] {
  let [from, to] = range(keyspace, key)
  if (limit !== null) {
    const offset = limit.offset < 0 ? Number.POSITIVE_INFINITY : limit.offset
    const count = limit.count < 0 ? Number.POSITIVE_INFINITY : limit.count
    if (isReversed) [from, to] = [Math.max(from, to - offset - count), to - offset]
    else [from, to] = [from + offset, Math.min(to, from + offset + count)]
  }
  return [from, to]
}

/** Defines the commands that predate the options of ZRANGE. */
export function rangeCommand(
  name: string,
  form: RangeForm,
  about: Pick<Command, 'summary' | 'usage'> & { readonly redisSince: string },
): Command {
  const { redisSince, ...words } = about
  const parse = (args: readonly Bytes[]) => parseRange(args.slice(1), form)
  return read({
    name,
    ...words,
    redis: {
      since: redisSince,
      group: 'sorted-set',
      reply: args => (parse(args).withScores ? 'pairs' : 'array'),
    },
    returns: form.by === 'BYLEX' ? 'list' : { default: 'list', WITHSCORES: 'scored' },
    check: args => void parse(args),
    run: (keyspace, args) => rangeReply(keyspace, args[0]!, parse(args)),
  })
}
