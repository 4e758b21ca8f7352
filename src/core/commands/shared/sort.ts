import { slotOf } from '../../../base/api/slot.ts'
import { RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, emptyBytes, fromLatin1, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { checkSortedBytes } from '../../keyspace/rows/write-size.ts'
import { rejectOptions, rejectSyntax } from './errors.ts'
import { parseIndex } from './lists.ts'
import { valueList } from './replies.ts'
import { parseScore } from './score.ts'

/**
 * The options of SORT and SORT_RO. Elements are compared as numbers or as strings, either by their own value or by a
 * key derived from each (`BY weight_*`, `BY user_*->age`). The result holds the elements, or the values that the GET
 * patterns select. In database 0, derived keys must be in the slot of the sorted key, so a pattern must contain its
 * hash tag.
 */
export interface SortQuery {
  readonly by: string | null
  readonly isSorted: boolean
  readonly isDescending: boolean
  readonly isText: boolean
  readonly limit: { readonly offset: number; readonly count: number } | null
  readonly get: readonly string[]
  readonly destination: Bytes | undefined
}

/** Throws SYNTAX, NOT_INTEGER. */
export function parseSort([, ...options]: readonly Bytes[], mayStore: boolean): SortQuery {
  let by: string | null = null
  let isDescending = false
  let isText = false
  let limit: SortQuery['limit'] = null
  let destination: Bytes | undefined
  const get: string[] = []
  for (let i = 0; i < options.length; i++) {
    const option = toLatin1(options[i]!).toUpperCase()
    const value = options[i + 1]
    if (option === 'ASC' || option === 'DESC') isDescending = option === 'DESC'
    else if (option === 'ALPHA') isText = true
    else if (option === 'LIMIT' && i + 2 < options.length)
      limit = { offset: parseIndex(options[++i]!), count: parseIndex(options[++i]!) }
    else if (value === undefined) rejectSyntax(`unexpected argument ${option.slice(0, 32)}`)
    else if (option === 'STORE' && mayStore) destination = options[++i]
    else if (option === 'BY') by = toLatin1(options[++i]!)
    else if (option === 'GET') get.push(toLatin1(options[++i]!))
    else rejectSyntax(`unexpected argument ${option.slice(0, 32)}`)
  }
  const isSorted = by === null || by.includes('*')
  return { by: isSorted ? by : null, isSorted, isDescending, isText, limit, get, destination }
}

/** Throws SYNTAX, NOT_INTEGER. */
export function checkSort(args: readonly Bytes[], mayStore: boolean, database: number): void {
  const { by, get } = parseSort(args, mayStore)
  if (database !== 0) return
  if (by !== null) checkPattern(args[0]!, by, 'BY')
  for (const pattern of get) checkPattern(args[0]!, pattern, 'GET')
}

function checkPattern(key: Bytes, pattern: string, option: string): void {
  if (!pattern.includes('*')) return
  // A hash tag before the * applies to every key that the pattern produces.
  const isTagged = /^[^*{]*\{[^}*]+\}/.test(pattern)
  if (!isTagged || slotOf(fromLatin1(pattern)) !== slotOf(key)) throw new SortPatternError(option)
}

export class SortPatternError extends RoundhouseError<'SYNTAX'> {
  /** Every replica runs a script of level 4, which can store this text, so it must not change. */
  readonly frozenText: string

  constructor(option: string) {
    super('SYNTAX', {
      words: `${option} pattern of SORT must have the hash tag of the sorted key before its *, except in databases 1 to 15`,
    })
    this.frozenText = `ERR ${option} option of SORT denied in cluster mode`
  }
}

/** Counts a value that stays in memory until the sort ends, and returns it. Throws what `checkSortedBytes` throws. */
type Hold = <Value extends Bytes | undefined>(value: Value) => Value

/** In a transaction across shards, every replica sorts, and nothing else limits its memory. */
function holderOf({ keys }: Keyspace): Hold {
  let bytes = 0
  return value => {
    bytes += value?.length ?? 0
    checkSortedBytes(bytes, keys.limits.movedBytesMax, keys)
    return value
  }
}

/** Returns the result, with undefined where a GET pattern finds nothing. Throws WRONG_TYPE, SYNTAX, INVALID_ARGUMENT. */
export function sorted(keyspace: Keyspace, key: Bytes, query: SortQuery): (Bytes | undefined)[] {
  const from = Math.max(0, query.limit?.offset ?? 0)
  const count = query.limit?.count ?? -1
  const to = count < 0 ? Number.POSITIVE_INFINITY : from + count
  const hold = holderOf(keyspace)
  let chosen = unsortedPart(keyspace, key, query, from, to, hold)
  if (chosen === null) {
    const elements = elementsOf(keyspace, key, query, hold)
    chosen = (query.isSorted ? inOrder(keyspace, elements, query, hold) : elements).slice(from, to)
  }
  if (query.get.length === 0) return chosen
  return chosen.flatMap(element =>
    query.get.map(pattern => (pattern === '#' ? element : hold(found(keyspace, pattern, element)))),
  )
}

/** Reads only [from, to) of a list or sorted set that keeps its own order. Returns null if all elements are needed. */
function unsortedPart(
  keyspace: Keyspace,
  key: Bytes,
  query: SortQuery,
  from: number,
  to: number,
  hold: Hold,
): Bytes[] | null {
  if (query.isSorted || keyspace.level < featureLevels.proportionalCosts) return null
  const { lists, sortedSets } = keyspace
  const type = keyspace.type(key)
  if (type !== 'list' && type !== 'zset') return null
  const size = (type === 'list' ? lists : sortedSets).count(key)
  const end = Math.min(to, size)
  if (from >= end) return []
  const [first, last] = query.isDescending ? [size - end, size - from] : [from, end]
  const elements =
    type === 'list'
      ? lists.range(key, first, last - 1).map(row => hold(row.value))
      : [...sortedSets.range(key, first, last, hold).members]
  return query.isDescending ? elements.reverse() : elements
}

function elementsOf(
  keyspace: Keyspace,
  key: Bytes,
  { isSorted, isDescending }: SortQuery,
  hold: Hold,
): Bytes[] {
  // Without sorting, lists and sorted sets keep their own order, which DESC reverses.
  const turned = (elements: Bytes[]) => (!isSorted && isDescending ? elements.reverse() : elements)
  const type = keyspace.type(key)
  if (type === 'set') return keyspace.sets.all(key).map(row => hold(row.name))
  if (type === 'zset') {
    const { sortedSets } = keyspace
    return turned([...sortedSets.range(key, 0, sortedSets.count(key), hold).members])
  }
  if (type === 'hash' || type === 'string')
    throw new RoundhouseError('WRONG_TYPE', { actual: type, wanted: 'list, set or zset' })
  return turned(keyspace.lists.range(key, 0, -1).map(row => hold(row.value)))
}

function inOrder(
  keyspace: Keyspace,
  elements: readonly Bytes[],
  { by, isText, isDescending }: SortQuery,
  hold: Hold,
): Bytes[] {
  const rows = elements.map(element => {
    const weight = by === null ? element : hold(found(keyspace, by, element))
    return {
      element,
      name: toLatin1(element),
      weight: isText ? weight && toLatin1(weight) : numberOf(weight),
    }
  })
  const compare = (a: string | number | undefined, b: string | number | undefined) =>
    a === b ? 0 : a === undefined || (b !== undefined && a < b) ? -1 : 1
  // Equal weights are ordered by element, except when strings are compared through a BY pattern.
  const isStable = isText && by !== null
  const order = isDescending ? -1 : 1
  rows.sort((a, b) => order * (compare(a.weight, b.weight) || (isStable ? 0 : compare(a.name, b.name))))
  return rows.map(({ element }) => element)
}

function numberOf(weight: Bytes | undefined): number {
  if (weight === undefined || weight.length === 0) return 0
  return parseScore(weight) ?? rejectOptions("One or more scores can't be converted into double")
}

/** Looks up the key that `pattern` derives from the element: a string, or a hash field named after `->`. */
function found(keyspace: Keyspace, pattern: string, element: Bytes): Bytes | undefined {
  const star = pattern.indexOf('*')
  if (star === -1) return undefined
  const arrow = pattern.indexOf('->', star)
  const isField = arrow !== -1 && arrow + 2 < pattern.length
  const end = isField ? arrow : pattern.length
  const key = fromLatin1(pattern.slice(0, star) + toLatin1(element) + pattern.slice(star + 1, end))
  if (!isField) return keyspace.getIfString(key)
  return keyspace.type(key) === 'hash'
    ? keyspace.hashes.get(key, [fromLatin1(pattern.slice(arrow + 2))])[0]
    : undefined
}

export const storedOf = (values: readonly (Bytes | undefined)[]) => values.map(value => value ?? emptyBytes)

/** Throws REPLY_TOO_LARGE. */
export const sortReply = (values: readonly (Bytes | undefined)[]) =>
  valueList(values, 'store it, and ask for ranges')
