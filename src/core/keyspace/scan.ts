import { featureLevels } from '../../base/feature-levels.ts'
import { type Bytes, fromLatin1, toLatin1 } from '../../base/lib/bytes.ts'
import { Prng, type Random } from '../../base/lib/prng.ts'
import { type Keys, sizeOf } from './keys.ts'
import { limits } from './limits.ts'
import { isLongName, isMemberRow } from './rows/element-names.ts'
import { sampledKeys } from './rows/lots.ts'
import {
  decodeHeader,
  decodeScore,
  endOf,
  type Header,
  isPacked,
  type PackedHeader,
  parseDueKey,
  prefixes,
  scoreBytes,
} from './rows/rows.ts'
import { RandomIndexes } from './types/choice.ts'
import { neighborsMax, randomPosition } from './types/descent.ts'

/**
 * Paginated scans over keys or over the elements of one key. The cursor is the last name visited. Rows are ordered by
 * name, so anything that exists throughout the scan is returned exactly once, regardless of concurrent changes. No
 * state is held between pages, so any replica can serve the next one.
 */
export interface PageLimits {
  /** The most rows to visit, whether they match or not. */
  readonly rowsMax: number
  /** Called after each row. Returns true when the pattern matching budget is spent. */
  readonly isExhausted: () => boolean
}

/** `after` is the cursor for the next page, or null on the last page. */
export interface Page<Item> {
  readonly items: readonly Item[]
  readonly after: Bytes | null
}

/** Returns the live keys after `after` that start with `prefix` and satisfy `wanted`. */
export function scanKeys(
  keys: Keys,
  after: Bytes | null,
  prefix: string,
  page: PageLimits,
  wanted: (name: string, header: Header) => boolean,
): Page<Bytes> {
  const first = prefixes.header + prefix
  const behind = after === null ? first : `${prefixes.header}${toLatin1(after)}\0`
  const items: Bytes[] = []
  const budget = new PageBudget(page, keys.level)
  const last = endOf(first)
  const { flushedBefore } = keys
  if (behind >= last || (flushedBefore > 0 && keys.count === 0)) return { items, after: null }
  for (const [row, bytes] of keys.rows.range(behind > first ? behind : first, last)) {
    const name = row.slice(prefixes.header.length)
    if (budget.endsBefore(name, bytes)) return { items, after: budget.last }
    budget.visit(name, bytes)
    const header = decodeHeader(bytes)
    if (header.revision >= flushedBefore && wanted(name, header) && keys.isLive(header))
      items.push(budget.last!)
  }
  return { items, after: null }
}

export type ScannedType = 'hash' | 'set' | 'zset'

export interface Element {
  readonly name: Bytes
  /** A hash field's value or a sorted set member's score. Undefined for a set member. */
  readonly value: Bytes | number | undefined
}

/** The elements of a packed collection in the order in which they are stored. Those of a list are names. */
export function packedElements({ type, items }: PackedHeader): Element[] {
  return items.cursor(0, items.count, type === 'hash' ? 2 : 1).map(row => {
    if (type !== 'zset') return { name: row.name, value: type === 'hash' ? row.value : undefined }
    row.keyAt += scoreBytes
    return { name: row.name, value: decodeScore(row.valueBytes, row.valueAt) }
  })
}

/**
 * Returns the live elements after `after` in name order, or none if the key is missing. A packed collection takes one page,
 * whatever its limits. Throws WRONG_TYPE.
 */
export function scanElements(
  keys: Keys,
  key: Bytes,
  type: ScannedType,
  after: Bytes | null,
  page: PageLimits,
  wanted: (name: string) => boolean,
): Page<Element> {
  const items: Element[] = []
  const owner = toLatin1(key)
  const header = keys.findTyped(owner, type)
  if (header === undefined) return { items, after: null }
  if (isPacked(header)) {
    // The cursor may come from an earlier key of this name, whose elements were in rows.
    const first = after === null ? '' : `${toLatin1(after)}\0`
    const named = packedElements(header).map(element => [toLatin1(element.name), element] as const)
    if (type === 'zset') named.sort(([a], [b]) => (a < b ? -1 : 1))
    return {
      items: named.filter(([name]) => name >= first && wanted(name)).map(([, each]) => each),
      after: null,
    }
  }
  const prefix = prefixes.field + header.generation
  const budget = new PageBudget(page, keys.level)
  const from = after === null ? prefix : `${prefix}${toLatin1(after)}\0`
  for (const [row, bytes] of keys.rows.range(from, endOf(prefix))) {
    const rowName = row.slice(prefix.length)
    if (budget.endsBefore(rowName, bytes)) return { items, after: budget.last }
    budget.visit(rowName, bytes)
    const field = type === 'hash' ? keys.fieldOf(owner, bytes) : null
    if (field === null && !isMemberRow(rowName.length, bytes.length, type === 'set' ? 0 : 8))
      keys.rejectDamage(owner, 'one of its members cannot be decoded')
    // A long name is stored in the row's value (rows/element-names.ts), but the cursor uses the row key.
    const name = !isLongName(rowName)
      ? budget.last!
      : (field?.name ?? (type === 'zset' ? bytes.subarray(8) : bytes))
    if (!wanted(isLongName(rowName) ? toLatin1(name) : rowName)) continue
    if (field !== null && keys.isExpired(field.expiresAtMs)) continue
    items.push({ name, value: field?.value ?? (type === 'zset' ? decodeScore(bytes) : undefined) })
  }
  if (after === null) keys.checkCount(owner, budget.visited, sizeOf(header), 'elements')
  return { items, after: null }
}

class PageBudget {
  last: Bytes | null = null
  visited = 0
  private readonly limits: PageLimits
  private readonly level: number
  private bytes = 0

  constructor(limits: PageLimits, level: number) {
    this.level = level
    this.limits = limits
  }

  visit(name: string, value: Bytes): void {
    this.last = fromLatin1(name)
    this.visited++
    this.bytes += name.length + value.length
  }

  endsBefore(name: string, value: Bytes): boolean {
    const isFull =
      this.level < featureLevels.smallPages
        ? this.bytes > limits.scanBytesMax
        : this.visited > 0 && this.bytes + name.length + value.length > limits.pageBytesMax
    return (
      this.visited >= Math.min(this.limits.rowsMax, limits.rowsVisitedMax) ||
      isFull ||
      (this.visited > 0 && this.limits.isExhausted())
    )
  }
}

/**
 * Counts the keys that have an expiry, including expired ones not yet swept. Returns null beyond `rowsMax` index rows, or if
 * the index may have rows of flushed keys.
 */
export function countExpiring(keys: Keys, rowsMax: number): number | null {
  if (keys.flushedBefore > 0) return keys.count === 0 ? 0 : null
  let visited = 0
  let found = 0
  for (const [row] of keys.rows.range(prefixes.due, endOf(prefixes.due), true)) {
    if (++visited > rowsMax) return null
    if (parseDueKey(row).kind === 'key') found++
  }
  return found
}

/** The most rows that a random choice visits. */
const probesMax = 500

/**
 * Returns a random live key, or undefined if none was found. If nearly all keys have expired or were flushed and await
 * a sweep, the choice is not uniform.
 */
export function randomKey(keys: Keys, seed: number): Bytes | undefined {
  const random: Random = new Prng(seed)
  if (keys.drawMethod.kind === 'sample') {
    const key = sampleKey(keys, random)
    if (key !== undefined) return key
  } else if (keys.level >= featureLevels.proportionalCosts && keys.flushedBefore === 0) {
    const { count } = keys
    const ranks = new RandomIndexes(count, false, random)
    for (let left = Math.min(count, probesMax); left > 0; left--) {
      const row = keys.rows.rowAt?.(prefixes.header, count, ranks.next())
      if (row != null && keys.isLive(decodeHeader(row[1], false)))
        return fromLatin1(row[0].slice(prefixes.header.length))
    }
  }
  const cursor =
    keys.count <= neighborsMax ? prefixes.header : randomPosition(keys.rows, prefixes.header, random)
  const found = neighbors(keys, cursor)
  if (found.length === 0 && cursor !== prefixes.header) found.push(...neighbors(keys, prefixes.header))
  return found.length === 0 ? undefined : found[random.below(found.length)]
}

/**
 * Returns the first live key behind a random position, however many dead ones precede it. This is for the case that `randomKey`
 * finds none.
 */
export function anyLiveKey(keys: Keys, seed: number): Bytes | undefined {
  if (keys.count === 0) return undefined
  const { rows, flushedBefore } = keys
  const start = randomPosition(rows, prefixes.header, new Prng(seed))
  for (const [from, to] of [
    [start, endOf(prefixes.header)],
    [prefixes.header, start],
  ] as const)
    for (const [row, value] of rows.range(from, to)) {
      const header = decodeHeader(value, false)
      if (header.revision >= flushedBefore && keys.isLive(header))
        return fromLatin1(row.slice(prefixes.header.length))
    }
  return undefined
}

function sampleKey(keys: Keys, random: Random): Bytes | undefined {
  const { rows, flushedBefore } = keys
  if (keys.count === 0) return undefined
  let visited = 0
  for (const row of sampledKeys(() => rows.lots?.(prefixes.header, endOf(prefixes.header)), random)) {
    const value = rows.get(row, true)
    if (value === undefined) continue
    const header = decodeHeader(value, false)
    if (header.revision >= flushedBefore && keys.isLive(header))
      return fromLatin1(row.slice(prefixes.header.length))
    if (++visited === probesMax) break
  }
  return undefined
}

/** Returns the live keys among the first rows at or after a position. */
function neighbors(keys: Keys, cursor: string): Bytes[] {
  const { flushedBefore } = keys
  const found: Bytes[] = []
  let visited = 0
  let bytes = 0
  for (const [row, value] of keys.rows.range(cursor, endOf(prefixes.header))) {
    bytes += value.length
    const header = decodeHeader(value)
    if (header.revision >= flushedBefore && keys.isLive(header))
      found.push(fromLatin1(row.slice(prefixes.header.length)))
    if (found.length >= neighborsMax || ++visited >= probesMax || bytes > limits.scanBytesMax) break
  }
  return found
}
