import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import type { Entry } from '../../keyspace/rows/counted-tree.ts'
import { type Command, write } from '../command.ts'
import { removes } from '../redis/events.ts'
import { checkRedisCount, parseCount } from './lists.ts'
import { memberList } from './replies.ts'
import { secondArgument } from './work.ts'

export type Side = 'lowest' | 'highest'

/** Removes and returns members, starting with the lowest or highest. Throws WRONG_TYPE, REPLY_TOO_LARGE. */
export function popMembers(keyspace: Keyspace, key: Bytes, side: Side, count: number): Entry[] {
  const { sortedSets } = keyspace
  const members = sortedSets.count(key)
  const taken = Math.min(count, members)
  const entries =
    side === 'lowest'
      ? sortedSets.slice(key, 0, taken)
      : sortedSets.slice(key, members - taken, members).reverse()
  sortedSets.remove(
    key,
    entries.map(({ member }) => fromLatin1(member)),
  )
  return entries
}

/** Defines ZPOPMIN and ZPOPMAX. */
export function popMembersCommand(name: string, side: Side): Command {
  return write({
    name,
    summary: `Removes the member with the ${side} score, or count members, and returns them with their scores`,
    usage: 'key [count]',
    arity: { min: 1, max: 2 },
    events: removes(name.toLowerCase()),
    returns: { default: 'maybeScored', count: 'scored' },
    takes: true,
    work: secondArgument,
    redis: {
      since: '5.0.0',
      group: 'sorted-set',
      flags: 'fast',
      reply: args => (args.length === 1 ? 'score' : 'pairs'),
      check: checkRedisCount,
    },
    frees: true,
    check: ([, count]) => void (count === undefined || parseCount(count)),
    run: (keyspace, [key, count]) =>
      memberList(
        popMembers(keyspace, key!, side, count === undefined ? 1 : parseCount(count)),
        true,
        keyspace.level,
      ),
  })
}
