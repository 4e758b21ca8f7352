/** The elements of a key in a form that is equal for a source and its copy. */

import { type Bytes, latin1Of, toLatin1 } from '../../base/lib/bytes.ts'
import { PackedWalk } from '../../base/lib/packed.ts'
import type { KeyPart } from '../restore/key-writer.ts'

/** `observable` ignores what differs although no client has written: a HyperLogLog's cached count, and idle times. */
export type Strictness = 'exact' | 'observable'

/**
 * `name` is unique within its key, except that it is empty in a string or a list. For a stream, it is a JSON array. Texts are
 * Latin-1. `at` is the item's position in the part's `elements`.
 */
export type OnItem = (name: string, value: string | number, at: number) => void

/** The number of elements of one item in KEY.LOAD. */
export const stepOf = (type: KeyPart['type']) => (type === 'hash' ? 3 : type === 'zset' ? 2 : 1)

/** The number of words that identify a stream's other items (keyspace/redis-streams/items.ts), and the positions of their times. */
const streamItems: Readonly<Record<string, readonly [words: number, ...times: number[]]>> = {
  state: [1],
  group: [2],
  consumer: [3, 3, 4],
  pending: [3, 4],
}
/** Times may be computed from idle times, so they vary between reads. Even an exact comparison rounds them to this. */
const timeStepMs = 2_000
/** The dense and the sparse header. */
const hyperLogLogs = ['HYLL\0\0\0\0', 'HYLL\x01\0\0\0']

/** A busy key passes through here whole every few seconds, so items are passed as arguments instead of objects. */
export function forEachItem({ type, elements }: KeyPart, strictness: Strictness, onItem: OnItem): void {
  for (let at = 0, step = stepOf(type); at < elements.length; at += step) {
    if (type === 'stream') {
      onItem(...streamItemOf(elements[at]!, strictness), at)
      continue
    }
    const first = toLatin1(elements[at]!)
    if (type === 'hash') onItem(first, `${toLatin1(elements[at + 2]!)} ${toLatin1(elements[at + 1]!)}`, at)
    else if (type === 'set') onItem(first, '', at)
    // A score has several spellings.
    else if (type === 'zset')
      onItem(toLatin1(elements[at + 1]!), Number(first) || Number(first.replace('inf', 'Infinity')), at)
    else onItem('', type === 'string' && strictness === 'observable' ? withoutCount(first) : first, at)
  }
}

function streamItemOf(item: Bytes, strictness: Strictness): [name: string, value: string] {
  const words: string[] = []
  for (const walk = new PackedWalk(item); walk.next(); ) {
    words.push(latin1Of(item, walk.from, walk.to))
    if (words.length === 2 && words[0] === 'entry')
      return [JSON.stringify(words), latin1Of(item, walk.to, item.length)]
  }
  const [count, ...times] = streamItems[words[0]!]!
  for (const i of times)
    words[i] = strictness === 'exact' ? String(Math.floor(Number(words[i]) / timeStepMs)) : ''
  return [JSON.stringify(words.slice(0, count)), JSON.stringify(words.slice(count))]
}

/** PFCOUNT stores its result in bytes 8 to 15 of a HyperLogLog. */
const withoutCount = (text: string) =>
  text.length >= 16 && hyperLogLogs.includes(text.slice(0, 8))
    ? text.slice(0, 8) + '\0'.repeat(8) + text.slice(16)
    : text
