/** Set commands. */

import { type Bytes, equalBytes } from '../../../base/lib/bytes.ts'
import type { Cursor } from '../../keyspace/rows/cursor.ts'
import type { Choice } from '../../keyspace/types/choice.ts'
import { read, write } from '../command.ts'
import { isRowOf, removal, removes } from '../redis/events.ts'
import { writeOnly } from '../rights.ts'
import { readCountedKeys, readLimit } from '../shared/counted-keys.ts'
import { countedElements } from '../shared/element-slices.ts'
import { integerBytes } from '../shared/integer.ts'
import { checkRedisCount, parseCount } from '../shared/lists.ts'
import { elementScan } from '../shared/paging.ts'
import { budgetOf, drawing, readChoice, readFittingChoice } from '../shared/random-choice.ts'
import { count, nameList, rowList, valueOrNil } from '../shared/replies.ts'
import { allOf, countingExcerpt, diff, inter, setAlgebra, storedSetAlgebra } from '../shared/set-algebra.ts'

const sadd = write({
  name: 'SADD',
  summary: 'Adds members to a set and returns how many are new',
  usage: 'key member [member …]',
  rights: writeOnly,
  redis: { since: '1.0.0', group: 'set', flags: 'denyoom fast', keyFlags: 'RW insert', reply: 'integer' },
  slices: countedElements,
  run: (keyspace, [key, ...members]) => count(keyspace.sets.add(key!, members)),
})

const srem = write({
  name: 'SREM',
  summary: 'Removes members from a set and returns how many existed',
  usage: 'key member [member …]',
  rights: writeOnly,
  events: removes('srem'),
  redis: { since: '1.0.0', group: 'set', flags: 'fast', reply: 'integer' },
  frees: true,
  slices: countedElements,
  run: (keyspace, [key, ...members]) => count(keyspace.sets.remove(key!, members)),
})

const smembers = read({
  name: 'SMEMBERS',
  summary: 'Returns all members of a set in order',
  usage: 'key',
  redis: { since: '1.0.0', group: 'set', reply: 'set' },
  run: (keyspace, [key]) =>
    rowList(keyspace.sets.all(key!), 'keys', 'ask for pages with SSCAN', keyspace.keys.limits),
})

const sismember = read({
  name: 'SISMEMBER',
  summary: 'Returns 1 if a set has the member, otherwise 0',
  usage: 'key member',
  returns: 'boolean',
  redis: { since: '1.0.0', group: 'set', flags: 'fast', keyFlags: 'RO', reply: 'integer' },
  run: (keyspace, [key, member]) => count(keyspace.sets.has(key!, member!) ? 1 : 0),
})

const scard = read({
  name: 'SCARD',
  summary: 'Returns the number of members in a set',
  usage: 'key',
  redis: { since: '1.0.0', group: 'set', flags: 'fast', keyFlags: 'RO', reply: 'integer' },
  run: (keyspace, [key]) => count(keyspace.sets.count(key!)),
})

const smismember = read({
  name: 'SMISMEMBER',
  summary: 'Returns 1 or 0 for each member, depending on whether the set has it',
  usage: 'key member [member …]',
  returns: 'booleans',
  redis: { since: '6.2.0', group: 'set', flags: 'fast', reply: 'integers' },
  run: (keyspace, [key, ...members]) => ({
    kind: 'list',
    items: members.map(member => ({ value: integerBytes(keyspace.sets.has(key!, member) ? 1 : 0) })),
  }),
})

const smove = write({
  name: 'SMOVE',
  summary: 'Moves a member to another set; returns 1 if it existed',
  usage: 'source destination member',
  returns: 'boolean',
  events: ([source], isGone, row) => (isRowOf(row, source!) ? removal('srem', isGone) : 'sadd'),
  keys: 'pair',
  redis: { since: '1.0.0', group: 'set', flags: 'fast', reply: 'integer' },
  run(keyspace, [source, destination, member]) {
    const { sets } = keyspace
    if (!keyspace.has(source!)) return count(0)
    // The types of both keys are checked even if there is nothing to move.
    sets.count(destination!)
    if (!sets.has(source!, member!)) return count(0)
    if (equalBytes(source!, destination!)) return count(1)
    sets.remove(source!, [member!])
    sets.add(destination!, [member!])
    return count(1)
  },
})

const takeFewer = 'take fewer at once'

function namesWithin(members: Cursor, newBudget: Choice['budget']): Bytes[] {
  const budget = newBudget?.()
  return members
    .filter(({ keyLength }) => {
      budget?.spendBytes(keyLength)
      return true
    })
    .names()
}

const spop = write({
  name: 'SPOP',
  summary: 'Removes and returns one random member, or count members',
  usage: 'key [count]',
  returns: { default: 'value', count: 'list' },
  events: removes('spop'),
  arity: { min: 1, max: 2 },
  takes: true,
  redis: {
    since: '1.0.0',
    group: 'set',
    flags: 'fast',
    reply: args => (args.length === 1 ? 'bulk' : 'set'),
    check: checkRedisCount,
  },
  frees: true,
  check: ([, count]) => void (count === undefined || parseCount(count)),
  ...drawing(function* (keyspace, [key, countText]) {
    const { sets } = keyspace
    const members = sets.count(key!)
    const count = Math.min(members, countText === undefined ? 1 : parseCount(countText))
    const budget = countText === undefined ? undefined : budgetOf(keyspace.keys.level, takeFewer)
    const chosen =
      count === members
        ? namesWithin(sets.all(key!), budget)
        : yield* sets.choose(key!, { count, mayRepeat: false, budget })
    yield* sets.removeChosen(key!, chosen)
    return countText === undefined ? valueOrNil(chosen[0]) : nameList(chosen, takeFewer)
  }),
})

const srandmember = read({
  name: 'SRANDMEMBER',
  summary: 'Returns one random member, or count members; a negative count allows repeats',
  usage: 'key [count]',
  returns: { default: 'value', count: 'list' },
  arity: { min: 1, max: 2 },
  redis: { since: '1.0.0', group: 'set', reply: args => (args.length === 1 ? 'bulk' : 'array') },
  check: ([, count]) => void (count === undefined || readChoice(count)),
  ...drawing(function* (keyspace, [key, count]) {
    if (count === undefined)
      return valueOrNil((yield* keyspace.sets.choose(key!, { count: 1, mayRepeat: false }))[0])
    const choice = readFittingChoice(count, keyspace.keys, () => keyspace.sets.count(key!))
    return nameList(yield* keyspace.sets.choose(key!, choice), 'ask for fewer', keyspace.keys.limits)
  }),
})

const sinter = setAlgebra('SINTER', inter)

const sunion = setAlgebra('SUNION', allOf)

const sdiff = setAlgebra('SDIFF', diff)

const sinterstore = storedSetAlgebra('SINTERSTORE', inter)

const sunionstore = storedSetAlgebra('SUNIONSTORE', allOf)

const sdiffstore = storedSetAlgebra('SDIFFSTORE', diff)

const sintercard = read({
  name: 'SINTERCARD',
  summary: 'Returns the size of the intersection of sets, counting up to LIMIT',
  usage: 'numkeys key [key …] [LIMIT limit]',
  keys: 'counted',
  redis: { since: '7.0.0', group: 'set', reply: 'integer' },
  work: 'unbounded',
  across: 'read',
  excerpt: args => countingExcerpt(parseSintercard(args)),
  check: args => void parseSintercard(args),
  run(keyspace, args) {
    const { keys, limit } = parseSintercard(args)
    let found = 0
    const common = keyspace.sets.intersection(keys)
    while (common.next() !== null) if (++found === limit) break
    return count(found)
  },
})

/** Throws SYNTAX. */
function parseSintercard(args: readonly Bytes[]) {
  const { keys, rest } = readCountedKeys(args, "Number of keys can't be greater than number of args")
  return { keys, limit: readLimit(rest) }
}

const sscan = elementScan('SSCAN', 'set', 'the members of a set', ['MATCH', 'COUNT'])

export const setCommands = [
  sadd,
  srem,
  smembers,
  sismember,
  scard,
  sscan,
  smismember,
  smove,
  spop,
  srandmember,
  sinter,
  sunion,
  sdiff,
  sinterstore,
  sunionstore,
  sdiffstore,
  sintercard,
]
