import { toLatin1 } from '../../../base/lib/bytes.ts'
import { type Command, read } from '../command.ts'
import { rejectSyntax } from '../shared/errors.ts'
import { count, nested, nil } from '../shared/replies.ts'
import { scoreBytes } from '../shared/score.ts'

/** Defines ZRANK and ZREVRANK. `first` is the score that has rank 0. */
export function rankCommand(name: string, first: 'lowest' | 'highest'): Command {
  return read({
    name,
    summary: `Returns the rank of a member, where 0 is the ${first} score`,
    usage: 'key member [WITHSCORE]',
    arity: { min: 2, max: 3 },
    returns: { default: 'maybeInteger', WITHSCORE: 'maybeRanked' },
    redis: {
      since: '2.0.0',
      group: 'sorted-set',
      flags: 'fast',
      reply: args => (args.length === 2 ? 'integer' : 'array'),
    },
    check([, , option]) {
      if (option !== undefined && toLatin1(option).toUpperCase() !== 'WITHSCORE')
        rejectSyntax('expected WITHSCORE')
    },
    run({ sortedSets, level }, [key, member, option]) {
      const ascending = sortedSets.rank(key!, member!)
      if (ascending === undefined) return nil
      const rank = first === 'lowest' ? ascending : sortedSets.count(key!) - 1 - ascending
      if (option === undefined) return count(rank)
      const score = scoreBytes(sortedSets.score(key!, member!)!, level)
      return nested({
        kind: 'array',
        items: [
          { kind: 'integer', value: rank },
          { kind: 'double', value: score },
        ],
      })
    },
  })
}
