import { type Bytes, emptyBytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { type ListItem, type Reply, read } from '../command.ts'
import type { RedisValue } from '../redis/value.ts'
import { rejectOptions, rejectOverLimit, rejectSyntax } from '../shared/errors.ts'
import { integerBytes, parseSafeInteger } from '../shared/integer.ts'
import { parseIndex } from '../shared/lists.ts'
import { count } from '../shared/replies.ts'
import { announceLoop } from '../shared/work.ts'

/** The algorithm fills one cell per pair of bytes. This allows 4,000 by 4,000 bytes. */
const cellsMax = 16_000_000

/**
 * With IDX, the reply lists the matches, last first. A match is an item such as `4-7 5-8` with the value 4, its length.
 * The last item is `len`.
 */
export const lcs = read({
  name: 'LCS',
  summary: 'Returns the longest common subsequence of two strings; LEN returns its length, IDX its positions',
  usage: 'key1 key2 [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]',
  returns: { default: 'data', LEN: 'integer', 'IDX WITHMATCHLEN': 'matches' },
  keys: 'pair',
  redis: {
    since: '7.0.0',
    group: 'string',
    reply: args => (parse(args).kind === 'length' ? 'integer' : 'bulk'),
    value: redisValueOf,
  },
  across: 'read',
  check: args => void parse(args),
  run(keyspace, args) {
    const { kind, partMin } = parse(args)
    const [a, b] = [stringOf(keyspace, args[0]!), stringOf(keyspace, args[1]!)]
    if (a.length * b.length <= cellsMax) announceLoop(keyspace, 8 * a.length * b.length)
    const { length, parts, text } = commonOf(a, b)
    if (kind === 'length') return count(length)
    if (kind === 'text') return { kind: 'value', value: text }
    const items: ListItem[] = parts
      .filter(part => part.length >= partMin)
      .map(part => ({
        key: fromLatin1(`${rangeOf(part.a, part.length)} ${rangeOf(part.b, part.length)}`),
        value: integerBytes(part.length),
      }))
    return { kind: 'list', items: [...items, { key: fromLatin1('len'), value: integerBytes(length) }] }
  },
})

const rangeOf = (from: number, length: number) => `${from}-${from + length - 1}`

/** Throws SYNTAX, NOT_INTEGER. */
function parse(args: readonly Bytes[]) {
  const given = new Set<string>()
  let partMin = 0
  for (let i = 2; i < args.length; i++) {
    const option = toLatin1(args[i]!).toUpperCase()
    if (option === 'MINMATCHLEN' && i + 1 < args.length) partMin = parseIndex(args[++i]!)
    else if (['LEN', 'IDX', 'WITHMATCHLEN'].includes(option)) given.add(option)
    else rejectSyntax('the options are LEN, IDX, MINMATCHLEN and WITHMATCHLEN')
  }
  if (given.has('LEN') && given.has('IDX'))
    rejectOptions('If you want both the length and indexes, please just use IDX.')
  const kind = given.has('LEN') ? 'length' : given.has('IDX') ? 'places' : 'text'
  return { kind, partMin, withLengths: given.has('WITHMATCHLEN') } as const
}

function stringOf(keyspace: Keyspace, key: Bytes): Bytes {
  if ((keyspace.type(key) ?? 'string') !== 'string')
    rejectOptions('The specified keys must contain string values')
  return keyspace.getString(key) ?? emptyBytes
}

interface Part {
  /** The start offsets in the first and in the second value. */
  readonly a: number
  readonly b: number
  readonly length: number
}

/** Fills the table of subsequence lengths row by row, and then traces the result back from its last cell. */
function commonOf(a: Bytes, b: Bytes): { length: number; parts: readonly Part[]; text: Bytes } {
  const width = b.length + 1
  if ((a.length + 1) * width > cellsMax)
    rejectOverLimit('Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len')
  const lengths = new Uint32Array((a.length + 1) * width)
  for (let i = 1; i <= a.length; i++)
    for (let j = 1; j < width; j++) {
      const at = i * width + j
      lengths[at] =
        a[i - 1] === b[j - 1]
          ? lengths[at - width - 1]! + 1
          : Math.max(lengths[at - width]!, lengths[at - 1]!)
    }
  const length = lengths[lengths.length - 1]!
  const text = new Uint8Array(length)
  const parts: Part[] = []
  let left = length
  let part: Part | null = null
  for (let i = a.length, j = b.length; i > 0 && j > 0; ) {
    const at = i * width + j
    if (a[i - 1] === b[j - 1]) {
      text[--left] = a[--i]!
      j--
      if (part !== null && part.a === i + 1 && part.b === j + 1)
        part = { a: i, b: j, length: part.length + 1 }
      else {
        if (part !== null) parts.push(part)
        part = { a: i, b: j, length: 1 }
      }
    } else if (lengths[at - width]! > lengths[at - 1]!) i--
    else j--
  }
  if (part !== null) parts.push(part)
  return { length, parts, text }
}

/** Converts the flat list into the nested reply of Redis. */
function redisValueOf(reply: Reply, args: readonly Bytes[]): RedisValue | null {
  if (reply.kind !== 'list') return null
  const { withLengths } = parse(args)
  const array = (items: readonly RedisValue[]): RedisValue => ({ kind: 'array', items })
  const name = (text: string): RedisValue => ({ kind: 'bulk', value: fromLatin1(text) })
  const integer = (value: number): RedisValue => ({ kind: 'integer', value })
  const lengthOf = ({ value }: ListItem) => integer(parseSafeInteger(value!)!)
  const parts = reply.items.slice(0, -1).map(item => {
    const ranges = toLatin1(item.key!)
      .split(' ')
      .map(range => array(range.split('-').map(position => integer(Number(position)))))
    return array(withLengths ? [...ranges, lengthOf(item)] : ranges)
  })
  return { kind: 'map', items: [name('matches'), array(parts), name('len'), lengthOf(reply.items.at(-1)!)] }
}
