/**
 * The arguments of KEY.LIST. Its cursor holds a name and no shard, so it stays valid on every node and under every shard count.
 *
 * ```
 *   0                the start; in a reply, the end
 *   .dXNlcjox        behind the key user:1, in the direction of the list   (base64url, as in cursor.ts)
 *   .dXNlcjox~5f0c…  the same, with a bookmark (list-plan.ts)
 * ```
 */
import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import { limits } from '../../keyspace/limits.ts'
import { endOfPrefix, type KeyRange, overlapOf, rangeBehind } from '../../keyspace/list.ts'
import { readElementCursor } from '../shared/cursor.ts'
import { rejectSyntax } from '../shared/errors.ts'
import { parseAmount } from '../shared/integer.ts'

export const listLimits = {
  keysDefault: 100,
  /** A page of this many keys takes a few milliseconds. */
  keysMax: 1_000,
} as const

export interface ListQuery {
  readonly prefix: string
  /** The names that the prefix, the bounds and the cursor all allow. */
  readonly range: KeyRange
  readonly isReversed: boolean
  readonly hasValues: boolean
  readonly keysMax: number
  /** Null without the BYTES option. */
  readonly bytesMax: number | null
  /** The cursor without its bookmark. */
  readonly cursor: string
  readonly bookmark: string | null
}

const withValue = ['PREFIX', 'FROM', 'TO', 'LIMIT', 'BYTES', 'CURSOR']
const flags = ['REV', 'NOVALUES']

/** Throws SYNTAX, NOT_INTEGER, TOO_LARGE and INVALID_ARGUMENT. */
export function readListQuery(args: readonly Bytes[]): ListQuery {
  const options = new Map<string, Bytes>()
  for (let i = 0; i < args.length; i++) {
    const name = toLatin1(args[i]!).toUpperCase()
    const value = withValue.includes(name) ? args[++i] : flags.includes(name) ? args[i] : undefined
    if (value === undefined || options.has(name))
      rejectSyntax(
        `KEY.LIST takes ${withValue.join(', ')} with a value, and ${flags.join(' and ')}, each once`,
      )
    // A bound just above the longest key is one byte longer than that key, and a cursor holds a name in base64.
    const max = name === 'CURSOR' ? 2 * limits.keyBytesMax : limits.keyBytesMax + 1
    if (value.length > max) throw new RoundhouseError('TOO_LARGE', { what: name, bytes: value.length, max })
    options.set(name, value)
  }
  const text = (name: string) => (options.has(name) ? toLatin1(options.get(name)!) : null)
  const count = (name: string, max: number) => {
    if (!options.has(name)) return null
    const amount = parseAmount(options.get(name)!)
    if (amount < 1n) rejectSyntax(`${name} must be a positive integer`)
    return Math.min(Number(amount), max)
  }
  const prefix = text('PREFIX') ?? ''
  const isReversed = options.has('REV')
  const [cursor, bookmark = null] = (text('CURSOR') ?? '0').split(/~(?=[0-9a-f]{24}$)/) as [string, string?]
  const last = readElementCursor(fromLatin1(cursor))
  const end = endOfPrefix(prefix)
  const range = overlapOf({ from: prefix, to: end }, { from: text('FROM') ?? '', to: text('TO') ?? end })
  return {
    prefix,
    range: last === null ? range : rangeBehind(range, toLatin1(last), isReversed),
    isReversed,
    hasValues: !options.has('NOVALUES'),
    keysMax: count('LIMIT', listLimits.keysMax) ?? listLimits.keysDefault,
    bytesMax: count('BYTES', limits.pageBytesMax),
    cursor,
    bookmark,
  }
}
