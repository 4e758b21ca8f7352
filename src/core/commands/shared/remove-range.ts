import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import { type Command, write } from '../command.ts'
import { removes } from '../redis/events.ts'
import { writeOnly } from '../rights.ts'
import type { Range } from './ranges.ts'
import { count } from './replies.ts'

/** Defines ZREMRANGEBYRANK, ZREMRANGEBYSCORE and ZREMRANGEBYLEX. */
export function removeRange(
  name: string,
  rangeOf: (low: Bytes, high: Bytes) => Range,
  about: Pick<Command, 'summary' | 'usage'> & { readonly redisSince: string },
): Command {
  const { redisSince, ...words } = about
  return write({
    name,
    ...words,
    mayBeLarge: true,
    redis: { since: redisSince, group: 'sorted-set', reply: 'integer' },
    events: removes(name.toLowerCase()),
    rights: writeOnly,
    since: 3,
    frees: true,
    check: ([, low, high]) => void rangeOf(low!, high!),
    run(keyspace, [key, low, high]) {
      const { sortedSets } = keyspace
      const [from, to] = rangeOf(low!, high!)(keyspace, key!)
      if (from <= 0 && to >= sortedSets.count(key!)) {
        const members = sortedSets.count(key!)
        keyspace.deleteKey(key!)
        return count(members)
      }
      const members = sortedSets.slice(key!, from, to).map(({ member }) => fromLatin1(member))
      return count(sortedSets.remove(key!, members))
    },
  })
}
