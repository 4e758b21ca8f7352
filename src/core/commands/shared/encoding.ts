/** The encoding that Redis 7.4, or below `featureLevels.redis74Forms` Redis 7.0, would choose for a key by default. It does not describe our rows. */

import { featureLevels } from '../../../base/feature-levels.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { parseInt64 } from './integer.ts'

/** Redis's set-max-intset-entries, and its limits on the entries and value size of a listpack. */
const defaults = { integers: 512, entries: 128, valueBytes: 64, listBytes: 8_192 }

/** The most elements that a collection in a flat encoding has. */
export const flatElementsMax = defaults.integers

/** Whether a scan of Redis 7.4 would return the collection whole. */
export function isFlat(keyspace: Keyspace, key: Bytes): boolean {
  // Since Redis 7.2, a small set is a listpack too.
  const { sets, level } = keyspace
  const isSmallSet =
    level >= featureLevels.listpackSets && keyspace.type(key) === 'set' && sets.count(key) <= defaults.entries
  if (isSmallSet && isShort(sets.all(key).names())) return true
  return ['listpack', 'intset'].includes(encodingOf(keyspace, key))
}

export function encodingOf(keyspace: Keyspace, key: Bytes): string {
  switch (keyspace.type(key)) {
    case 'hash':
      if (keyspace.hashes.count(key) > defaults.entries) return 'hashtable'
      // A script pays for the rows that it reads, and entries below feature level 5 read all of them.
      for (const pair of keyspace.level >= featureLevels.lazyEncoding
        ? keyspace.hashes.all(key)
        : [...keyspace.hashes.all(key)])
        if (!isShort(pair)) return 'hashtable'
      return 'listpack'
    case 'zset': {
      const members = keyspace.sortedSets.count(key)
      if (members > defaults.entries) return 'skiplist'
      const isPacked = keyspace.sortedSets
        .slice(key, 0, members)
        .every(each => each.member.length <= defaults.valueBytes)
      return isPacked ? 'listpack' : 'skiplist'
    }
    case 'set': {
      if (keyspace.sets.count(key) > defaults.integers) return 'hashtable'
      const members = keyspace.sets.all(key).names()
      if (members.every(member => parseInt64(member) !== undefined)) return 'intset'
      const isListed = keyspace.level >= featureLevels.redis74Forms && members.length <= defaults.entries
      return isListed && isShort(members) ? 'listpack' : 'hashtable'
    }
    case 'list':
      return keyspace.level >= featureLevels.redis74Forms && fitsListpack(keyspace, key)
        ? 'listpack'
        : 'quicklist'
    case 'stream':
      return 'stream'
    default: {
      const string = keyspace.getParts(key)
      if (string.length > 44) return 'raw'
      return parseInt64(string.read()) === undefined ? 'embstr' : 'int'
    }
  }
}

/** An element takes about two bytes more than it has. */
function fitsListpack({ lists }: Keyspace, key: Bytes): boolean {
  let left = defaults.listBytes - 2 * lists.count(key)
  if (left < 0) return false
  const elements = lists.range(key, 0, -1)
  for (let row = elements.next(); row !== null && left >= 0; row = elements.next()) left -= row.valueLength
  return left >= 0
}

const isShort = (texts: readonly { readonly length: number }[]) =>
  texts.every(text => text.length <= defaults.valueBytes)
