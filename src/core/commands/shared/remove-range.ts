import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import { type Pausable, runToEnd } from '../../../base/lib/pausable.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { type Command, type Reply, write } from '../command.ts'
import { removes } from '../redis/events.ts'
import { writeOnly } from '../rights.ts'
import { sliceElements } from './element-slices.ts'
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
    work: 'unbounded',
    redis: { since: redisSince, group: 'sorted-set', reply: 'integer' },
    events: removes(name.toLowerCase()),
    rights: writeOnly,
    frees: true,
    check: ([, low, high]) => void rangeOf(low!, high!),
    run: (keyspace, [key, low, high]) =>
      runToEnd(remove(keyspace, key!, rangeOf(low!, high!), Number.POSITIVE_INFINITY)),
    slices: (keyspace, [key, low, high]) => remove(keyspace, key!, rangeOf(low!, high!), sliceElements),
  })
}

function* remove(keyspace: Keyspace, key: Bytes, range: Range, sliceLength: number): Pausable<Reply> {
  const { sortedSets } = keyspace
  const [from, to] = range(keyspace, key)
  if (from <= 0 && to >= sortedSets.count(key)) {
    const members = sortedSets.count(key)
    keyspace.deleteKey(key)
    return count(members)
  }
  const entries = sortedSets.slice(key, from, to)
  for (let at = 0, removed = 0; ; at += sliceLength) {
    const members = entries.slice(at, at + sliceLength).map(({ member }) => fromLatin1(member))
    removed += sortedSets.remove(key, members)
    if (at + sliceLength >= entries.length) return count(removed)
    yield
  }
}
