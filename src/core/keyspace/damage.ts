/**
 * A *damaged* key has rows that are missing, cannot be decoded, or belong to something else. A restore by release 0.6.0 could
 * cause that, by giving a collection the generation of a consumer group.
 *
 * This is not corruption. The rows have valid checksums and are the same on every replica, so rebuilding one would not help, and
 * stopping would stop them all. A command that meets such rows is therefore rejected like any other: it changes nothing, and
 * every replica decides alike. Removing a key never decodes its elements.
 */
import { invalid, RoundhouseError } from '../../base/errors.ts'
import { featureLevels } from '../../base/feature-levels.ts'
import { fromLatin1, quote } from '../../base/lib/bytes.ts'

/** `name` is a latin1 string. */
export function damagedKey(name: string, why: string, level = Number.POSITIVE_INFINITY): RoundhouseError {
  const key = quote(fromLatin1(name))
  if (level >= featureLevels.damagedKeys) return new RoundhouseError('DAMAGED_KEY', { key, why })
  // A session stores the error, and an earlier release cannot read a code that it does not know.
  return invalid(`damaged key ${key} (${why})`, 'DEL or SET')
}

export const countText = (found: number, expected: number, what: string) =>
  `it has ${found} ${what} instead of ${expected}`

export const undecodableText = 'its header cannot be decoded'
