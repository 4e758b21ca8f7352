import type { Keyspace } from '../../keyspace/keyspace.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../lib/bytes.ts'
import { read } from '../command.ts'
import { parseInt64 } from '../shared/integer.ts'
import { rejectOptions } from '../shared/refusals.ts'
import { count, nil } from '../shared/replies.ts'

/**
 * For tools that inspect keys. The encoding is the one Redis would choose by default; it does not describe our rows.
 */
export const object = read({
  name: 'OBJECT',
  summary:
    'Returns the encoding that Redis 7.0 would use for a key; REFCOUNT is 1, and IDLETIME and FREQ fail because accesses are not tracked',
  usage: 'ENCODING | REFCOUNT | IDLETIME | FREQ key',
  returns: 'custom',
  keys: 'behind-first',
  redis: {
    since: '2.2.3',
    group: 'generic',
    reply: ([what]) => (nameOf(what!) === 'ENCODING' ? 'bulk' : 'integer'),
  },
  since: 3,
  check([what]) {
    if (!['ENCODING', 'REFCOUNT', 'IDLETIME', 'FREQ'].includes(nameOf(what!)))
      rejectOptions(`unknown subcommand '${toLatin1(what!.subarray(0, 64))}'. Try OBJECT HELP.`)
  },
  run(keyspace, [what, key]) {
    const name = nameOf(what!)
    if (!keyspace.has(key!)) return nil
    if (name === 'ENCODING') return { kind: 'value', value: fromLatin1(encodingOf(keyspace, key!)) }
    if (name === 'FREQ')
      rejectOptions('An LFU maxmemory policy is not selected, access frequency not tracked.')
    // Inside a transaction the reply is part of a log entry's result, which must not change below feature level 4.
    if (name === 'IDLETIME' && keyspace.level >= 4) rejectOptions('idle time is not tracked')
    return count(name === 'REFCOUNT' ? 1 : 0)
  },
})

const nameOf = (what: Bytes) => toLatin1(what).toUpperCase()

/** Redis's set-max-intset-entries, and its limits on the entries and value size of a listpack. */
const defaults = { integers: 512, entries: 128, valueBytes: 64 }

function encodingOf(keyspace: Keyspace, key: Bytes): string {
  switch (keyspace.type(key)) {
    case 'hash':
      if (keyspace.hashes.count(key) > defaults.entries) return 'hashtable'
      return isShort([...keyspace.hashes.all(key)].flat()) ? 'listpack' : 'hashtable'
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
      return [...keyspace.sets.all(key)].every(member => parseInt64(member) !== undefined)
        ? 'intset'
        : 'hashtable'
    }
    case 'list':
      return 'quicklist'
    case 'stream':
      return 'stream'
    default: {
      const value = keyspace.getString(key)!
      if (parseInt64(value) !== undefined) return 'int'
      return value.length <= 44 ? 'embstr' : 'raw'
    }
  }
}

const isShort = (texts: readonly Bytes[]) => texts.every(text => text.length <= defaults.valueBytes)
