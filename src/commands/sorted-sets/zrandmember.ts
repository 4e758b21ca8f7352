import { shuffled } from '../../keyspace/types/choice.ts'
import { fromLatin1 } from '../../lib/bytes.ts'
import { read } from '../command.ts'
import { checkChoice, readChoice } from '../shared/chosen.ts'
import { memberList, nil, valueOrNil } from '../shared/replies.ts'

/** Each member has the same chance: the tree finds one by its rank. */
export const zrandmember = read({
  name: 'ZRANDMEMBER',
  summary: 'A random member of a sorted set, or count of them; they may repeat if count is negative',
  usage: 'key [count [WITHSCORES]]',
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
