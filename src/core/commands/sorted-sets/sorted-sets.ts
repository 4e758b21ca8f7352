/** Sorted set commands. ZADD has its own file. */

import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import { drawLimits, isPauseDue } from '../../keyspace/draw-method.ts'
import type { Entry } from '../../keyspace/rows/counted-tree.ts'
import { chooseIndexes } from '../../keyspace/types/choice.ts'
import type { AddRule } from '../../keyspace/types/sorted-sets.ts'
import { type ListItem, read, write } from '../command.ts'
import { removal, removes } from '../redis/events.ts'
import { writeOnly } from '../rights.ts'
import { readLimit, readPop } from '../shared/counted-keys.ts'
import { countedElements, storing } from '../shared/element-slices.ts'
import { rejectNotANumber } from '../shared/errors.ts'
import { elementScan } from '../shared/paging.ts'
import { popMembers, popMembersCommand } from '../shared/pop-members.ts'
import { checkChoice, drawing, readFittingChoice } from '../shared/random-choice.ts'
import { parseRange, rangeCommand, rangeReply, readRange } from '../shared/range-query.ts'
import { byMember, byRank, byScore } from '../shared/ranges.ts'
import { removeRange } from '../shared/remove-range.ts'
import { count, memberList, nil, valueOrNil } from '../shared/replies.ts'
import { readScore, scoreBytes } from '../shared/score.ts'
import { countingExcerpt } from '../shared/set-algebra.ts'
import { countOption } from '../shared/work.ts'
import { commonCount, readSourceKeys, storedZsetAlgebra, zsetAlgebra } from '../shared/zset-algebra.ts'
import { rankCommand } from './rank.ts'
import { zadd } from './zadd.ts'

const zrem = write({
  name: 'ZREM',
  summary: 'Removes members from a sorted set and returns how many existed',
  usage: 'key member [member …]',
  rights: writeOnly,
  events: removes('zrem'),
  redis: { since: '1.2.0', group: 'sorted-set', flags: 'fast', reply: 'integer' },
  frees: true,
  slices: countedElements,
  run: (keyspace, [key, ...members]) => count(keyspace.sortedSets.remove(key!, members)),
})

const zscore = read({
  name: 'ZSCORE',
  summary: 'Returns the score of a member',
  usage: 'key member',
  redis: { since: '1.2.0', group: 'sorted-set', flags: 'fast', reply: 'double' },
  run(keyspace, [key, member]) {
    const score = keyspace.sortedSets.score(key!, member!)
    return score === undefined ? nil : valueOrNil(scoreBytes(score, keyspace.level))
  },
})

const zrange = read({
  name: 'ZRANGE',
  summary: 'Returns the members in a range of ranks, scores or names; REV reverses the order',
  usage: 'key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]',
  returns: 'custom',
  redis: {
    since: '1.2.0',
    group: 'sorted-set',
    reply: args => (parseZrange(args).withScores ? 'pairs' : 'array'),
  },
  check: args => void parseZrange(args),
  run: (keyspace, args) => rangeReply(keyspace, args[0]!, parseZrange(args)),
})

const parseZrange = (args: readonly Bytes[]) => parseRange(args.slice(1), null)

const zcard = read({
  name: 'ZCARD',
  summary: 'Returns the number of members in a sorted set',
  usage: 'key',
  redis: { since: '1.2.0', group: 'sorted-set', flags: 'fast', keyFlags: 'RO', reply: 'integer' },
  run: (keyspace, [key]) => count(keyspace.sortedSets.count(key!)),
})

const rule: AddRule = { only: null, move: null, isIncrement: true }

const zincrby = write({
  name: 'ZINCRBY',
  summary: 'Increments the score of a member, starting from 0 if it is missing, and returns the result',
  usage: 'key increment member',
  events: 'zincr',
  redis: { since: '1.2.0', group: 'sorted-set', flags: 'denyoom fast', reply: 'double' },
  check: args => void readScore(args[1]!),
  run(keyspace, [key, increment, member]) {
    const [added] = keyspace.sortedSets.add(key!, [[readScore(increment!), member!]], rule, rejectNotANumber)
    return valueOrNil(scoreBytes(added!.score, keyspace.level))
  },
})

const zrank = rankCommand('ZRANK', 'lowest')

const zmscore = read({
  name: 'ZMSCORE',
  summary: 'Returns the scores of members in order, with nil for a missing member',
  usage: 'key member [member …]',
  redis: { since: '6.2.0', group: 'sorted-set', flags: 'fast', reply: 'doubles' },
  run(keyspace, [key, ...members]) {
    const items = members.map((member): ListItem => {
      const score = keyspace.sortedSets.score(key!, member)
      return score === undefined ? {} : { value: scoreBytes(score, keyspace.level) }
    })
    return { kind: 'list', items }
  },
})

const zrevrank = rankCommand('ZREVRANK', 'highest')

const zcount = read({
  name: 'ZCOUNT',
  summary: 'Returns the number of members with a score from min to max',
  usage: 'key min max',
  redis: { since: '2.0.0', group: 'sorted-set', flags: 'fast', reply: 'integer' },
  check: ([, min, max]) => void byScore(min!, max!),
  run(keyspace, [key, min, max]) {
    const [from, to] = byScore(min!, max!)(keyspace, key!)
    return count(Math.max(0, to - from))
  },
})

const zlexcount = read({
  name: 'ZLEXCOUNT',
  summary: 'Returns the number of members with a name from min to max, if all scores are equal',
  usage: 'key min max',
  redis: { since: '2.8.9', group: 'sorted-set', flags: 'fast', reply: 'integer' },
  check: ([, min, max]) => void byMember(min!, max!),
  run(keyspace, [key, min, max]) {
    const [from, to] = byMember(min!, max!)(keyspace, key!)
    return count(Math.max(0, to - from))
  },
})

const zrevrange = rangeCommand(
  'ZREVRANGE',
  { by: 'rank', isReversed: true },
  {
    summary: 'Returns the members in a range of ranks, highest score first',
    usage: 'key start stop [WITHSCORES]',
    redisSince: '1.2.0',
  },
)

const zrangebyscore = rangeCommand(
  'ZRANGEBYSCORE',
  { by: 'BYSCORE', isReversed: false },
  {
    summary: 'Returns the members with a score from min to max',
    usage: 'key min max [WITHSCORES] [LIMIT offset count]',
    redisSince: '1.0.5',
  },
)

const zrevrangebyscore = rangeCommand(
  'ZREVRANGEBYSCORE',
  { by: 'BYSCORE', isReversed: true },
  {
    summary: 'Returns the members with a score from max down to min',
    usage: 'key max min [WITHSCORES] [LIMIT offset count]',
    redisSince: '2.2.0',
  },
)

const zrangebylex = rangeCommand(
  'ZRANGEBYLEX',
  { by: 'BYLEX', isReversed: false },
  {
    summary: 'Returns the members with a name from min to max, if all scores are equal',
    usage: 'key min max [LIMIT offset count]',
    redisSince: '2.8.9',
  },
)

const zrevrangebylex = rangeCommand(
  'ZREVRANGEBYLEX',
  { by: 'BYLEX', isReversed: true },
  {
    summary: 'Returns the members with a name from max down to min, if all scores are equal',
    usage: 'key max min [LIMIT offset count]',
    redisSince: '2.8.9',
  },
)

const zrangestore = write({
  name: 'ZRANGESTORE',
  summary: 'Stores a range of a sorted set in another key and returns the number of members',
  usage: 'destination source min max [BYSCORE | BYLEX] [REV] [LIMIT offset count]',
  returns: 'custom',
  keys: 'pair',
  work: 'unbounded',
  redis: { since: '6.2.0', group: 'sorted-set', flags: 'denyoom', reply: 'integer' },
  across: 'stored',
  excerpt: args => ({
    kind: 'search',
    search: { command: zrange.name, args: args.slice(1) },
    args: [args[0]!, args[1]!, fromLatin1('0'), fromLatin1('-1')],
  }),
  check: args => void parseZrangestore(args),
  ...storing(
    keyspace => keyspace.sortedSets,
    (keyspace, args) => readRange(keyspace, args[1]!, parseZrangestore(args)),
  ),
})

const parseZrangestore = (args: readonly Bytes[]) => parseRange(args.slice(2), null, false)

const zpopmin = popMembersCommand('ZPOPMIN', 'lowest')

const zpopmax = popMembersCommand('ZPOPMAX', 'highest')

const zmpop = write({
  name: 'ZMPOP',
  summary:
    'Removes and returns the members with the lowest or highest scores from the first sorted set that is not empty',
  usage: 'numkeys key [key …] MIN | MAX [COUNT count]',
  events: (args, isGone) =>
    removal(readPop(args, ['MIN', 'MAX']).side === 'MIN' ? 'zpopmin' : 'zpopmax', isGone),
  keys: 'counted',
  takes: true,
  redis: { since: '7.0.0', group: 'sorted-set', reply: 'popped-pairs' },
  across: 'pop',
  work: countOption(1),
  frees: true,
  check: args => void readPop(args, ['MIN', 'MAX']),
  run(keyspace, args) {
    const { keys, side, count } = readPop(args, ['MIN', 'MAX'])
    const key = keys.find(key => keyspace.sortedSets.count(key) > 0)
    if (key === undefined) return nil
    const popped = memberList(
      popMembers(keyspace, key, side === 'MIN' ? 'lowest' : 'highest', count),
      true,
      keyspace.level,
    )
    return popped.kind === 'list' ? { kind: 'list', items: [{ key }, ...popped.items] } : popped
  },
})

/** All members are equally likely, because the tree can find a member by a random rank. */
const zrandmember = read({
  name: 'ZRANDMEMBER',
  summary: 'Returns one random member, or count members; a negative count allows repeats',
  usage: 'key [count [WITHSCORES]]',
  returns: { default: 'value', count: 'list', WITHSCORES: 'scored' },
  arity: { min: 1, max: 3 },
  redis: {
    since: '6.2.0',
    group: 'sorted-set',
    reply: args => (args.length === 1 ? 'bulk' : args.length === 2 ? 'array' : 'pairs'),
  },
  check: args => checkChoice(args.slice(1), 'WITHSCORES'),
  ...drawing(function* (keyspace, [key, countText, option]) {
    const { sortedSets, random } = keyspace
    const members = sortedSets.count(key!)
    const at = (rank: number) => sortedSets.slice(key!, rank, rank + 1)
    if (countText === undefined)
      return members === 0 ? nil : valueOrNil(fromLatin1(at(random.below(members))[0]!.member))
    const choice = readFittingChoice(countText, keyspace.keys, () => members)
    if (members === 0) return { kind: 'list', items: [] }
    const chosen = yield* chooseIndexes(members, choice, random)
    const budget = choice.budget?.()
    // The whole set can be far larger than any reply, so it is read at once only below level 10.
    const width =
      chosen.length < members / 8 ? 1 : budget === undefined ? members : drawLimits.lookupMembersMax
    const wanted = new Set(chosen)
    const found = new Map<number, Entry>()
    const entries = []
    for (const rank of chosen) {
      if (isPauseDue(entries.length)) yield
      // Below level 10, a script pays for the lookup of a repeated rank.
      if (!found.has(rank) || (width === 1 && budget === undefined)) {
        const from = rank - (rank % width)
        for (const [i, entry] of sortedSets.slice(key!, from, Math.min(members, from + width)).entries()) {
          if (!wanted.has(from + i)) continue
          budget?.spendBytes(entry.member.length)
          found.set(from + i, entry)
        }
      }
      entries.push(found.get(rank)!)
    }
    return memberList(entries, option !== undefined, keyspace.level, keyspace.keys.limits)
  }),
})

const zremrangebyrank = removeRange('ZREMRANGEBYRANK', byRank, {
  summary: 'Removes the members with a rank from start to stop, inclusive, and returns their number',
  usage: 'key start stop',
  redisSince: '2.0.0',
})

const zremrangebyscore = removeRange('ZREMRANGEBYSCORE', byScore, {
  summary: 'Removes the members with a score from min to max and returns their number',
  usage: 'key min max',
  redisSince: '1.2.0',
})

const zremrangebylex = removeRange('ZREMRANGEBYLEX', byMember, {
  summary:
    'Removes the members with a name from min to max, if all scores are equal, and returns their number',
  usage: 'key min max',
  redisSince: '2.8.9',
})

const zunion = zsetAlgebra('ZUNION', 'union', {
  summary: 'Returns the union of sorted sets; by default scores are summed',
  redisSince: '6.2.0',
})

const zinter = zsetAlgebra('ZINTER', 'intersection', {
  summary: 'Returns the intersection of sorted sets; by default scores are summed',
  redisSince: '6.2.0',
})

const zdiff = zsetAlgebra('ZDIFF', 'difference', {
  summary: 'Returns the members of the first sorted set that are in none of the others',
  redisSince: '6.2.0',
})

const zunionstore = storedZsetAlgebra('ZUNIONSTORE', 'union', {
  summary: 'Stores the union of sorted sets and returns its size',
  redisSince: '2.0.0',
})

const zinterstore = storedZsetAlgebra('ZINTERSTORE', 'intersection', {
  summary: 'Stores the intersection of sorted sets and returns its size',
  redisSince: '2.0.0',
})

const zdiffstore = storedZsetAlgebra('ZDIFFSTORE', 'difference', {
  summary: 'Stores the difference between the first sorted set and the others, and returns its size',
  redisSince: '6.2.0',
})

const zintercard = read({
  name: 'ZINTERCARD',
  summary: 'Returns the size of the intersection of sorted sets, counting up to LIMIT',
  usage: 'numkeys key [key …] [LIMIT limit]',
  keys: 'counted',
  work: 'unbounded',
  redis: { since: '7.0.0', group: 'sorted-set', reply: 'integer' },
  across: 'read',
  excerpt: args => countingExcerpt(parseZintercard(args)),
  check: args => void parseZintercard(args),
  run(keyspace, args) {
    const { keys, limit } = parseZintercard(args)
    return count(commonCount(keyspace, keys, limit))
  },
})

function parseZintercard(args: readonly Bytes[]) {
  const { keys, rest } = readSourceKeys('ZINTERCARD', args)
  return { keys, limit: readLimit(rest) }
}

/** Scans in member order, not score order, so a member whose score changes during the scan is still returned. */
const zscan = elementScan('ZSCAN', 'zset', 'the members of a sorted set, with scores', ['MATCH', 'COUNT'])

export const sortedSetCommands = [
  zadd,
  zrem,
  zscore,
  zrange,
  zcard,
  zincrby,
  zrank,
  zscan,
  zmscore,
  zrevrank,
  zcount,
  zlexcount,
  zrevrange,
  zrangebyscore,
  zrevrangebyscore,
  zrangebylex,
  zrevrangebylex,
  zrangestore,
  zpopmin,
  zpopmax,
  zmpop,
  zrandmember,
  zremrangebyrank,
  zremrangebyscore,
  zremrangebylex,
  zunion,
  zinter,
  zdiff,
  zunionstore,
  zinterstore,
  zdiffstore,
  zintercard,
]
