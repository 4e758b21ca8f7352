/** Sorted set commands. ZADD has its own file. */

import { shuffled } from '../../keyspace/types/choice.ts'
import type { AddRule } from '../../keyspace/types/sorted-sets.ts'
import { type Bytes, fromLatin1 } from '../../lib/bytes.ts'
import { type ListItem, read, write } from '../command.ts'
import { removal, removes } from '../redis/events.ts'
import { writeOnly } from '../rights.ts'
import { checkChoice, readChoice } from '../shared/chosen.ts'
import { readLimit, readPop } from '../shared/counted-keys.ts'
import { popMembers, popMembersCommand } from '../shared/pop-members.ts'
import { parseRange, rangeCommand, readRange } from '../shared/range-query.ts'
import { byMember, byRank, byScore } from '../shared/ranges.ts'
import { refuseNotANumber } from '../shared/refusals.ts'
import { removeRange } from '../shared/remove-range.ts'
import { count, memberList, nil, valueOrNil } from '../shared/replies.ts'
import { readScore, scoreBytes } from '../shared/score.ts'
import { commonCount, readSourceKeys, storedZsetAlgebra, zsetAlgebra } from '../shared/zset-algebra.ts'
import { zadd } from './zadd.ts'
import { zscan } from './zscan.ts'

const zrem = write({
  name: 'ZREM',
  summary: 'Removes members of a sorted set; answers how many were there',
  usage: 'key member [member …]',
  rights: writeOnly,
  events: removes('zrem'),
  redis: { since: '1.2.0', group: 'sorted-set', flags: 'fast', reply: 'integer' },
  frees: true,
  names: args => args.slice(1),
  run: (keyspace, [key, ...members]) => count(keyspace.sortedSets.remove(key!, members)),
})

const zscore = read({
  name: 'ZSCORE',
  summary: 'The score of a member of a sorted set',
  usage: 'key member',
  redis: { since: '1.2.0', group: 'sorted-set', flags: 'fast', reply: 'double' },
  names: args => args.slice(1),
  run(keyspace, [key, member]) {
    const score = keyspace.sortedSets.score(key!, member!)
    return score === undefined ? nil : valueOrNil(scoreBytes(score))
  },
})

const zrange = read({
  name: 'ZRANGE',
  summary: 'Members of a sorted set by rank, score or name, from the lowest or (REV) the highest',
  usage: 'key start stop [BYSCORE | BYLEX] [REV] [LIMIT offset count] [WITHSCORES]',
  returns: 'custom',
  redis: {
    since: '1.2.0',
    group: 'sorted-set',
    reply: args => (parseZrange(args).withScores ? 'pairs' : 'array'),
  },
  check: args => void parseZrange(args),
  run(keyspace, args) {
    const query = parseZrange(args)
    return memberList(readRange(keyspace, args[0]!, query), query.withScores)
  },
})

const parseZrange = (args: readonly Bytes[]) => parseRange(args.slice(1), null)

const zcard = read({
  name: 'ZCARD',
  summary: 'Number of members of a sorted set',
  usage: 'key',
  redis: { since: '1.2.0', group: 'sorted-set', flags: 'fast', reply: 'integer' },
  run: (keyspace, [key]) => count(keyspace.sortedSets.count(key!)),
})

const rule: AddRule = { only: null, move: null, isIncrement: true }

const zincrby = write({
  name: 'ZINCRBY',
  summary: "Adds to a member's score, 0 if it is missing; answers the new one",
  usage: 'key increment member',
  events: 'zincr',
  redis: { since: '1.2.0', group: 'sorted-set', flags: 'denyoom fast', reply: 'double' },
  names: args => args.slice(2),
  check: args => void readScore(args[1]!),
  run(keyspace, [key, increment, member]) {
    const [added] = keyspace.sortedSets.add(key!, [[readScore(increment!), member!]], rule, refuseNotANumber)
    return valueOrNil(scoreBytes(added!.score))
  },
})

const zrank = read({
  name: 'ZRANK',
  summary: 'Rank of a member of a sorted set, from 0 for the lowest score',
  usage: 'key member',
  returns: 'maybeInteger',
  redis: { since: '2.0.0', group: 'sorted-set', flags: 'fast', reply: 'integer' },
  names: args => args.slice(1),
  run(keyspace, [key, member]) {
    const rank = keyspace.sortedSets.rank(key!, member!)
    return rank === undefined ? nil : count(rank)
  },
})

const zmscore = read({
  name: 'ZMSCORE',
  summary: 'The scores of members of a sorted set, in order; nothing for one that is missing',
  usage: 'key member [member …]',
  redis: { since: '6.2.0', group: 'sorted-set', flags: 'fast', reply: 'doubles' },
  since: 3,
  run(keyspace, [key, ...members]) {
    const items = members.map((member): ListItem => {
      const score = keyspace.sortedSets.score(key!, member)
      return score === undefined ? {} : { value: scoreBytes(score) }
    })
    return { kind: 'list', items }
  },
})

const zrevrank = read({
  name: 'ZREVRANK',
  summary: 'Rank of a member of a sorted set, from 0 for the highest score',
  usage: 'key member',
  returns: 'maybeInteger',
  redis: { since: '2.0.0', group: 'sorted-set', flags: 'fast', reply: 'integer' },
  since: 3,
  run(keyspace, [key, member]) {
    const rank = keyspace.sortedSets.rank(key!, member!)
    return rank === undefined ? nil : count(keyspace.sortedSets.count(key!) - 1 - rank)
  },
})

const zcount = read({
  name: 'ZCOUNT',
  summary: 'How many members of a sorted set have scores from min to max',
  usage: 'key min max',
  redis: { since: '2.0.0', group: 'sorted-set', flags: 'fast', reply: 'integer' },
  since: 3,
  check: ([, min, max]) => void byScore(min!, max!),
  run(keyspace, [key, min, max]) {
    const [from, to] = byScore(min!, max!)(keyspace, key!)
    return count(Math.max(0, to - from))
  },
})

const zlexcount = read({
  name: 'ZLEXCOUNT',
  summary: 'How many members of a sorted set of one score stand from min to max by name',
  usage: 'key min max',
  redis: { since: '2.8.9', group: 'sorted-set', flags: 'fast', reply: 'integer' },
  since: 3,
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
    summary: 'Members of a sorted set by rank, the highest first',
    usage: 'key start stop [WITHSCORES]',
    redisSince: '1.2.0',
  },
)

const zrangebyscore = rangeCommand(
  'ZRANGEBYSCORE',
  { by: 'BYSCORE', isReversed: false },
  {
    summary: 'Members of a sorted set with scores from min to max',
    usage: 'key min max [WITHSCORES] [LIMIT offset count]',
    redisSince: '1.0.5',
  },
)

const zrevrangebyscore = rangeCommand(
  'ZREVRANGEBYSCORE',
  { by: 'BYSCORE', isReversed: true },
  {
    summary: 'Members of a sorted set with scores from max down to min',
    usage: 'key max min [WITHSCORES] [LIMIT offset count]',
    redisSince: '2.2.0',
  },
)

const zrangebylex = rangeCommand(
  'ZRANGEBYLEX',
  { by: 'BYLEX', isReversed: false },
  {
    summary: 'Members of a sorted set of one score, from min to max by name',
    usage: 'key min max [LIMIT offset count]',
    redisSince: '2.8.9',
  },
)

const zrevrangebylex = rangeCommand(
  'ZREVRANGEBYLEX',
  { by: 'BYLEX', isReversed: true },
  {
    summary: 'Members of a sorted set of one score, from max down to min by name',
    usage: 'key max min [LIMIT offset count]',
    redisSince: '2.8.9',
  },
)

const zrangestore = write({
  name: 'ZRANGESTORE',
  summary: 'Makes a sorted set of a range of another in the same slot; answers how many members it has',
  usage: 'destination source min max [BYSCORE | BYLEX] [REV] [LIMIT offset count]',
  returns: 'custom',
  keys: 'pair',
  redis: { since: '6.2.0', group: 'sorted-set', flags: 'denyoom', reply: 'integer' },
  since: 3,
  across: 'stored',
  check: args => void parseZrangestore(args),
  run(keyspace, args) {
    const [destination, source] = args as [Bytes, Bytes]
    return count(
      keyspace.sortedSets.replace(destination, readRange(keyspace, source, parseZrangestore(args))),
    )
  },
})

const parseZrangestore = (args: readonly Bytes[]) => parseRange(args.slice(2), null, false)

const zpopmin = popMembersCommand('ZPOPMIN', 'lowest')

const zpopmax = popMembersCommand('ZPOPMAX', 'highest')

const zmpop = write({
  name: 'ZMPOP',
  summary:
    'Removes and answers members with the lowest or highest scores of the first sorted set that is not empty',
  usage: 'numkeys key [key …] MIN | MAX [COUNT count]',
  events: (args, isGone) =>
    removal(readPop(args, ['MIN', 'MAX']).side === 'MIN' ? 'zpopmin' : 'zpopmax', isGone),
  keys: 'counted',
  takes: true,
  redis: { since: '7.0.0', group: 'sorted-set', reply: 'popped-pairs' },
  since: 3,
  across: 'pop',
  frees: true,
  check: args => void readPop(args, ['MIN', 'MAX']),
  run(keyspace, args) {
    const { keys, side, count } = readPop(args, ['MIN', 'MAX'])
    const key = keys.find(key => keyspace.sortedSets.count(key) > 0)
    if (key === undefined) return nil
    const popped = memberList(popMembers(keyspace, key, side === 'MIN' ? 'lowest' : 'highest', count), true)
    return popped.kind === 'list' ? { kind: 'list', items: [{ key }, ...popped.items] } : popped
  },
})

/** Each member has the same chance: the tree finds one by its rank. */
const zrandmember = read({
  name: 'ZRANDMEMBER',
  summary: 'A random member of a sorted set, or count of them; they may repeat if count is negative',
  usage: 'key [count [WITHSCORES]]',
  returns: { default: 'value', count: 'list', WITHSCORES: 'scored' },
  arity: { min: 1, max: 3 },
  redis: {
    since: '6.2.0',
    group: 'sorted-set',
    reply: args => (args.length === 1 ? 'bulk' : args.length === 2 ? 'array' : 'pairs'),
  },
  since: 3,
  check: args => checkChoice(args.slice(1), 'WITHSCORES'),
  run(keyspace, [key, countText, option]) {
    const { sortedSets, random } = keyspace
    const members = sortedSets.count(key!)
    const at = (rank: number) => sortedSets.slice(key!, rank, rank + 1)
    if (countText === undefined)
      return members === 0 ? nil : valueOrNil(fromLatin1(at(random.below(members))[0]!.member))
    const { count, mayRepeat } = readChoice(countText)
    if (members === 0) return { kind: 'list', items: [] }
    const ranks = Array.from({ length: mayRepeat ? count : members }, (_, i) => i)
    const chosen = mayRepeat ? ranks.map(() => random.below(members)) : shuffled(ranks, count, random)
    const entries =
      chosen.length < members / 8 ? chosen.flatMap(at) : entriesAt(sortedSets.slice(key!, 0, members), chosen)
    return memberList(entries, option !== undefined)
  },
})

const entriesAt = <Entry>(entries: readonly Entry[], ranks: readonly number[]) =>
  ranks.map(rank => entries[rank]!)

const zremrangebyrank = removeRange('ZREMRANGEBYRANK', byRank, {
  summary: 'Removes members of a sorted set by rank, both ends included; answers how many',
  usage: 'key start stop',
  redisSince: '2.0.0',
})

const zremrangebyscore = removeRange('ZREMRANGEBYSCORE', byScore, {
  summary: 'Removes members of a sorted set with scores from min to max; answers how many',
  usage: 'key min max',
  redisSince: '1.2.0',
})

const zremrangebylex = removeRange('ZREMRANGEBYLEX', byMember, {
  summary: 'Removes members of a sorted set of one score from min to max by name; answers how many',
  usage: 'key min max',
  redisSince: '2.8.9',
})

const zunion = zsetAlgebra('ZUNION', 'union', {
  summary: 'Members that any of the sorted sets has, scores summed',
  redisSince: '6.2.0',
})

const zinter = zsetAlgebra('ZINTER', 'intersection', {
  summary: 'Members that all of the sorted sets have, scores summed',
  redisSince: '6.2.0',
})

const zdiff = zsetAlgebra('ZDIFF', 'difference', {
  summary: 'Members that the first sorted set has and no other',
  redisSince: '6.2.0',
})

const zunionstore = storedZsetAlgebra('ZUNIONSTORE', 'union', {
  summary: 'Makes a sorted set of the members of several, scores summed; answers how many',
  redisSince: '2.0.0',
})

const zinterstore = storedZsetAlgebra('ZINTERSTORE', 'intersection', {
  summary: 'Makes a sorted set of the members that several have in common; answers how many',
  redisSince: '2.0.0',
})

const zdiffstore = storedZsetAlgebra('ZDIFFSTORE', 'difference', {
  summary: 'Makes a sorted set of what the first has and no other; answers how many members',
  redisSince: '6.2.0',
})

const zintercard = read({
  name: 'ZINTERCARD',
  summary: 'How many members all of the sorted sets have; counts no further than LIMIT',
  usage: 'numkeys key [key …] [LIMIT limit]',
  keys: 'counted',
  redis: { since: '7.0.0', group: 'sorted-set', reply: 'integer' },
  since: 3,
  across: 'read',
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
