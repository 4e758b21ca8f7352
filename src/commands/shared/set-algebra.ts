import type { Keyspace } from '../../keyspace/keyspace.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import { type Command, read, write } from '../command.ts'
import { count, nameList } from './replies.ts'

/** Computes a result from the sets at `keys`. Throws WRONG_TYPE, REPLY_TOO_LARGE. */
export type SetOperation = (keyspace: Keyspace, keys: readonly Bytes[]) => Iterable<Bytes>

/** Yields the members of the smallest set that all the others contain. */
export function* intersection(keyspace: Keyspace, keys: readonly Bytes[]): Generator<Bytes> {
  const { sets } = keyspace
  const sizes = keys.map(key => sets.count(key))
  const smallest = sizes.indexOf(Math.min(...sizes))
  for (const member of sets.all(keys[smallest]!))
    if (keys.every((key, i) => i === smallest || sets.has(key, member))) yield member
}

export function* union({ sets }: Keyspace, keys: readonly Bytes[]): Generator<Bytes> {
  const seen = new Set<string>()
  for (const key of keys) for (const member of sets.all(key)) seen.add(toLatin1(member))
  for (const member of seen) yield fromLatin1(member)
}

export function* difference({ sets }: Keyspace, [first, ...others]: readonly Bytes[]): Generator<Bytes> {
  // The types of the other keys are checked even if the first set is empty.
  for (const key of others) sets.count(key)
  for (const member of sets.all(first!)) if (!others.some(key => sets.has(key, member))) yield member
}

interface About {
  readonly operation: SetOperation
  /** The result in words, for the summary: `the intersection of sets`. */
  readonly description: string
}

/** Defines SINTER, SUNION and SDIFF. */
export function setAlgebra(name: string, { operation, description }: About): Command {
  return read({
    name,
    summary: `Returns ${description}`,
    usage: 'key [key …]',
    keys: 'all',
    mayBeLarge: true,
    redis: { since: '1.0.0', group: 'set', reply: 'set' },
    since: 3,
    across: 'read',
    run: (keyspace, keys) =>
      nameList(operation(keyspace, keys), 'store it, and ask for pages with SSCAN', keyspace.keys.limits),
  })
}

/** Defines SINTERSTORE, SUNIONSTORE and SDIFFSTORE. */
export function storedSetAlgebra(name: string, { operation, description }: About): Command {
  return write({
    name,
    summary: `Stores ${description} and returns its size`,
    usage: 'destination key [key …]',
    keys: 'all',
    mayBeLarge: true,
    redis: { since: '1.0.0', group: 'set', flags: 'denyoom', reply: 'integer' },
    since: 3,
    across: 'stored',
    run(keyspace, [destination, ...keys]) {
      const members = [...operation(keyspace, keys)]
      return count(keyspace.sets.replace(destination!, members))
    },
  })
}

export const inter: About = { operation: intersection, description: 'the intersection of sets' }
export const allOf: About = { operation: union, description: 'the union of sets' }
export const diff: About = {
  operation: difference,
  description: 'the difference between the first set and the others',
}
