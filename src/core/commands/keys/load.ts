import { invalid } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { Malformed } from '../../../base/lib/byte-reader.ts'
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import { unpack } from '../../../base/lib/packed.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { addItems, parseItem } from '../../keyspace/redis-streams/items.ts'
import { Stream } from '../../keyspace/redis-streams/stream.ts'
import { decodeWhole, isMarkedWhole, type WholeValue } from '../../keyspace/types/whole-value.ts'
import { write } from '../command.ts'
import { readScore } from '../shared/score.ts'
import { amountOf } from '../shared/stream-arguments.ts'
import { isReplaceable } from './marks.ts'

/** The reply has one byte per key, which keeps it short enough for a session to store. */
const outcomes = { written: 0x77, kept: 0x6b, expired: 0x65 } as const

export const load = write({
  name: 'KEY.LOAD',
  summary:
    'Writes whole keys with their type, elements and expiry; used by restores. Returns one letter per key: w (written), k (kept) or e (expired)',
  usage: 'key value [key value …]',
  events: 'restore',
  keys: 'alternate',
  bundles: 'elements',
  since: args => (args.some((arg, i) => i % 2 === 1 && isMarkedWhole(arg)) ? featureLevels.markedCopies : 1),
  check(args) {
    for (let i = 1; i < args.length; i += 2) {
      const { type, elements } = wholeOf(args[i]!)
      if (type === 'zset') for (let at = 0; at < elements.length; at += 2) readScore(elements[at]!)
      if (type === 'hash') for (let at = 2; at < elements.length; at += 3) expiryOf(elements[at]!)
    }
  },
  gather(parts) {
    const all = new Uint8Array(parts.reduce((sum, { positions }) => sum + positions.length, 0))
    for (const { positions, reply } of parts)
      if (reply.kind === 'value')
        for (const [i, position] of positions.entries()) all[position] = reply.value[i]!
    return { kind: 'value', value: all }
  },
  run(keyspace, args) {
    const value = new Uint8Array(args.length / 2)
    for (let i = 0; i < value.length; i++)
      value[i] = outcomes[loadKey(keyspace, args[2 * i]!, wholeOf(args[2 * i + 1]!))]
    return { kind: 'value', value }
  },
})

function loadKey(
  keyspace: Keyspace,
  key: Bytes,
  { type, how, expiresAtMs, elements }: WholeValue,
): keyof typeof outcomes {
  if (how === 'marked' || how === 'copied') {
    if (!isReplaceable(keyspace, key, how === 'copied')) return 'kept'
    const outcome = loadKey(keyspace, key, { type, how: 'replace', expiresAtMs, elements })
    if (keyspace.has(key)) keyspace.keys.mark(toLatin1(key))
    return outcome
  }
  // A damaged key cannot be read, but it can be replaced.
  const exists = how !== 'replace' && keyspace.has(key)
  if (how === 'new' && exists) return 'kept'
  // The key has expired since its first elements were loaded.
  if (how === 'more' && !exists) return 'expired'
  if (how === 'replace') keyspace.deleteKey(key)
  if (expiresAtMs !== null && expiresAtMs <= keyspace.nowMs) return 'expired'
  if (type === 'string') {
    keyspace.putString(key, elements[0]!, expiresAtMs)
    return 'written'
  }
  if (type === 'list') keyspace.lists.push(key, elements, 'tail')
  else if (type === 'set') keyspace.sets.add(key, elements)
  else if (type === 'hash') putFields(keyspace, key, elements)
  else if (type === 'stream') {
    const stream = Stream.findOrCreate(keyspace.keys, key)
    addItems(stream, elements.map(unpack))
    stream.save('restore')
  } else
    keyspace.sortedSets.put(
      key,
      pairsOf(elements).map(([score, member]) => [readScore(score), member]),
    )
  if (expiresAtMs !== null && how !== 'more') keyspace.setExpiry(key, expiresAtMs)
  return 'written'
}

function putFields(keyspace: Keyspace, key: Bytes, elements: readonly Bytes[]): void {
  const persistent: [Bytes, Bytes][] = []
  for (let i = 0; i < elements.length; i += 3) {
    const pair: [Bytes, Bytes] = [elements[i]!, elements[i + 1]!]
    const expiresAtMs = expiryOf(elements[i + 2]!)
    if (expiresAtMs === null) persistent.push(pair)
    else if (expiresAtMs > keyspace.nowMs) keyspace.hashes.put(key, [pair], expiresAtMs)
  }
  if (persistent.length > 0) keyspace.hashes.put(key, persistent, null)
}

/** Returns null for no expiry. Throws INVALID_ARGUMENT. */
function expiryOf(text: Bytes): number | null {
  return text.length === 0 ? null : amountOf(text, 'expiry of a field')
}

function pairsOf(elements: readonly Bytes[]): [Bytes, Bytes][] {
  const pairs: [Bytes, Bytes][] = []
  for (let i = 0; i < elements.length; i += 2) pairs.push([elements[i]!, elements[i + 1]!])
  return pairs
}

/** Throws INVALID_ARGUMENT. */
function wholeOf(value: Bytes): WholeValue {
  try {
    const whole = decodeWhole(value)
    if (whole.type === 'stream') for (const element of whole.elements) parseItem(unpack(element))
    return whole
  } catch (error) {
    if (!(error instanceof Malformed)) throw error
    throw invalid(`value of ${value.length} bytes: ${error.message}`, 'an encoded key as written by a backup')
  }
}
