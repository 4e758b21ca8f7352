import type { AddRule } from '../../keyspace/types/sorted-sets.ts'
import { write } from '../command.ts'
import { refuseNotANumber } from '../shared/refusals.ts'
import { valueOrNil } from '../shared/replies.ts'
import { readScore, scoreBytes } from '../shared/score.ts'

const rule: AddRule = { only: null, move: null, isIncrement: true }

export const zincrby = write({
  name: 'ZINCRBY',
  summary: "Adds to a member's score, 0 if it is missing; answers the new one",
  usage: 'key increment member',
  redis: { since: '1.2.0', group: 'sorted-set', flags: 'denyoom fast', reply: 'double' },
  names: args => args.slice(2),
  check: args => void readScore(args[1]!),
  run(keyspace, [key, increment, member]) {
    const [added] = keyspace.sortedSets.add(key!, [[readScore(increment!), member!]], rule, refuseNotANumber)
    return valueOrNil(scoreBytes(added!.score))
  },
})
