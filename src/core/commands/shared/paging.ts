import { RoundhouseError } from '../../../base/errors.ts'
import { featureLevels } from '../../../base/feature-levels.ts'
import { type Bytes, toLatin1 } from '../../../base/lib/bytes.ts'
import type { ValueType } from '../../keyspace/keys.ts'
import type { Keyspace } from '../../keyspace/keyspace.ts'
import { limits } from '../../keyspace/limits.ts'
import { type Element, type PageLimits, type ScannedType, scanElements } from '../../keyspace/scan.ts'
import { type Command, type ListItem, read } from '../command.ts'
import { readElementCursor, scanEnd, writeElementCursor } from './cursor.ts'
import { flatElementsMax, isFlat } from './encoding.ts'
import { rejectSyntax } from './errors.ts'
import { Glob } from './glob.ts'
import { parseAmount } from './integer.ts'
import { scoreBytes } from './score.ts'

/** The options that all four scan commands share. */
export interface ScanOptions {
  /** null matches everything. */
  readonly glob: Glob | null
  /** A hint for the number of rows to visit, whether they match or not. It is at most 10,000. */
  readonly count: number
  readonly type: ValueType | 'none' | null
  readonly isWithoutValues: boolean
}

const countDefault = 10

type OptionName = 'MATCH' | 'COUNT' | 'TYPE' | 'NOVALUES'

/** The options start at index `from`. Throws SYNTAX, NOT_INTEGER, TOO_LARGE. */
export function parseScanOptions(
  args: readonly Bytes[],
  from: number,
  known: readonly OptionName[],
  countWithoutOption = countDefault,
): ScanOptions {
  let glob: Glob | null = null
  let count = countWithoutOption
  let type: ValueType | 'none' | null = null
  let isWithoutValues = false
  for (let i = from; i < args.length; i++) {
    const name = known.find(name => name === toLatin1(args[i]!).toUpperCase())
    if (name === 'NOVALUES') {
      isWithoutValues = true
      continue
    }
    const value = args[i + 1]
    if (name === undefined || value === undefined) rejectSyntax(`the scan options are ${known.join(', ')}`)
    if (name === 'MATCH') glob = globOf(value)
    else if (name === 'COUNT') count = countOf(value)
    else type = typeOf(value)
    i++
  }
  return { glob, count, type, isWithoutValues }
}

/** Throws TOO_LARGE. */
export function checkPattern({ length }: Bytes): void {
  if (length > limits.patternBytesMax)
    throw new RoundhouseError('TOO_LARGE', {
      what: 'pattern',
      bytes: length,
      max: limits.patternBytesMax,
    })
}

function globOf(pattern: Bytes): Glob | null {
  checkPattern(pattern)
  const text = toLatin1(pattern)
  return text === '*' ? null : new Glob(text)
}

function countOf(text: Bytes): number {
  const count = parseAmount(text)
  if (count < 1n) rejectSyntax('COUNT must be a positive integer')
  return Number(count > limits.rowsVisitedMax ? limits.rowsVisitedMax : count)
}

/** As in Redis, an unknown type matches no key. */
function typeOf(text: Bytes): ValueType | 'none' {
  const name = toLatin1(text).toLowerCase()
  const types: readonly ValueType[] = ['string', 'hash', 'list', 'set', 'zset', 'stream']
  return types.find(type => type === name) ?? 'none'
}

export function pageLimits({ glob, count }: Pick<ScanOptions, 'glob' | 'count'>): PageLimits {
  return { rowsMax: count, isExhausted: () => glob !== null && glob.steps > limits.scanStepsMax }
}

/** Defines HSCAN, SSCAN and ZSCAN. */
export function elementScan(
  name: string,
  type: ScannedType,
  words: string,
  known: readonly OptionName[],
): Command {
  return read({
    name,
    summary: `Returns the next cursor and a page of ${words}`,
    usage: `key cursor ${known.map(option => (option === 'NOVALUES' ? '[NOVALUES]' : `[${option} ${option === 'MATCH' ? 'pattern' : 'count'}]`)).join(' ')}`,
    redis: { since: '2.8.0', group: type === 'zset' ? 'sorted-set' : type, reply: 'page' },
    check(args) {
      readElementCursor(args[1]!)
      parseScanOptions(args, 2, known)
    },
    run(keyspace, args) {
      // Without COUNT, pages are larger than in Redis, because each one costs a round among the replicas.
      const options = parseScanOptions(args, 2, known, Math.max(countDefault, keyspace.limits.listedMax))
      const { glob, isWithoutValues } = options
      const after = readElementCursor(args[1]!)
      const page = scanElements(
        keyspace.keys,
        args[0]!,
        type,
        after,
        pageLimits({ glob, count: rowsToVisit(keyspace, args[0]!, type, after, options.count) }),
        name => glob === null || glob.matches(name),
      )
      const items = page.items.map(element =>
        isWithoutValues ? { key: element.name } : itemOf(element, keyspace.level),
      )
      return { kind: 'list', items, cursor: page.after === null ? scanEnd : writeElementCursor(page.after) }
    },
  })
}

function rowsToVisit(
  keyspace: Keyspace,
  key: Bytes,
  type: ScannedType,
  after: Bytes | null,
  count: number,
): number {
  if (keyspace.level < featureLevels.scanCount) return Math.max(count, keyspace.limits.listedMax)
  const isWhole =
    after === null && count < flatElementsMax && keyspace.type(key) === type && isFlat(keyspace, key)
  return isWhole ? flatElementsMax : count
}

function itemOf({ name, value }: Element, level: number): ListItem {
  if (value === undefined) return { key: name }
  return { key: name, value: typeof value === 'number' ? scoreBytes(value, level) : value }
}
