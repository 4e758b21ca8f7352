import type { Bytes } from '../../../base/lib/bytes.ts'
import { type Command, type Excerpt, read, write } from '../command.ts'
import { storing } from './element-slices.ts'
import { count, rowList } from './replies.ts'

interface About {
  readonly operation: 'intersection' | 'union' | 'difference'
  /** The result in words, for the summary: `the intersection of sets`. */
  readonly description: string
}

/** A union needs all of its sources. */
function excerptOf(kind: About['operation']): Pick<Command, 'excerpt'> {
  if (kind !== 'intersection') return kind === 'union' ? {} : { excerpt: () => ({ kind }) }
  return {
    excerpt: keys => ({ kind, reply: commonIn => ({ kind: 'list', items: commonIn(keys.at(-1)!).items }) }),
  }
}

/** The excerpt of SINTERCARD and ZINTERCARD. A `limit` of 0 is none. */
export function countingExcerpt({ keys, limit }: { keys: readonly Bytes[]; limit: number }): Excerpt {
  const max = limit || Number.POSITIVE_INFINITY
  return {
    kind: 'intersection',
    limit,
    reply: commonIn => count(Math.min(max, commonIn(keys[0]!).items.length)),
  }
}

/** Defines SINTER, SUNION and SDIFF. */
export function setAlgebra(name: string, { operation, description }: About): Command {
  return read({
    name,
    summary: `Returns ${description}`,
    usage: 'key [key …]',
    keys: 'all',
    work: 'unbounded',
    redis: { since: '1.0.0', group: 'set', reply: 'set' },
    across: 'read',
    ...excerptOf(operation),
    run: (keyspace, keys) =>
      rowList(
        keyspace.sets[operation](keys),
        'keys',
        'store it, and ask for pages with SSCAN',
        keyspace.keys.limits,
      ),
  })
}

/** Defines SINTERSTORE, SUNIONSTORE and SDIFFSTORE. */
export function storedSetAlgebra(name: string, { operation, description }: About): Command {
  return write({
    name,
    summary: `Stores ${description} and returns its size`,
    usage: 'destination key [key …]',
    keys: 'all',
    work: 'unbounded',
    redis: { since: '1.0.0', group: 'set', flags: 'denyoom', reply: 'integer' },
    across: 'stored',
    ...excerptOf(operation),
    ...storing<Bytes>(
      ({ sets }) => ({
        replace: (key, members) => sets.replace(key, members),
        extend: (key, members) => sets.add(key, members),
      }),
      (keyspace, [, ...keys]) => keyspace.sets[operation](keys).names(),
    ),
  })
}

export const inter: About = { operation: 'intersection', description: 'the intersection of sets' }
export const allOf: About = { operation: 'union', description: 'the union of sets' }
export const diff: About = {
  operation: 'difference',
  description: 'the difference between the first set and the others',
}
