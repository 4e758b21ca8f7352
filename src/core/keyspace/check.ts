/** Finds damage (damage.ts) by comparing the rows of each generation with the header of its owner. */

import { Malformed } from '../../base/lib/byte-reader.ts'
import { type Bytes, toLatin1 } from '../../base/lib/bytes.ts'
import { crc32 } from '../../base/lib/crc.ts'
import { asPacked } from '../../base/lib/packed.ts'
import { countText, undecodableText } from './damage.ts'
import { decodeGroup, groupKeys, isOffsetKey } from './groups/rows.ts'
import type { Keys } from './keys.ts'
import type { Keyspace } from './keyspace.ts'
import { nodeSizeOf } from './rows/counted-tree.ts'
import { databaseMax } from './rows/database-rows.ts'
import { isMemberRow } from './rows/element-names.ts'
import type { RowStore } from './rows/row-store.ts'
import {
  decodeHeader,
  endOf,
  type Header,
  hasRows,
  isField,
  numberKey,
  prefixes,
  type RowsHeader,
  readNumber,
  readNumberKey,
} from './rows/rows.ts'
import { isSound } from './rows/sound-header.ts'
import { abortedPrefixOf, openPrefixOf, transactionGenerationOf } from './streams/partition-transactions.ts'
import { decodePartition, partitionIdOf } from './streams/partitions.ts'

/** What a generation belongs to. Names and generations are latin1 strings. */
export interface Owner {
  readonly kind: 'key' | 'group' | 'partition'
  readonly database: number
  readonly name: string
  /** Null for a header that cannot be decoded. */
  readonly generation: string | null
  /** The revision of a key's last change. */
  readonly revision: number
  readonly damage: string | null
}

export interface CheckPage {
  /** The collections in rows, the headers that cannot be decoded, and the groups and partitions with rows whose check ended on this page. */
  readonly owners: readonly Owner[]
  readonly revision: number
  readonly next: CheckCursor | null
}

export interface CheckCursor {
  /** The position in `sections`. */
  readonly section: number
  /** The name of the next owner. */
  readonly name: string
  /** Set if the page ended within that owner. `sum` is the checksum of its header when its check started. */
  readonly within?: Progress & { readonly sum: number }
}

/** A range of rows whose weights must add up to `expected`. */
export interface Tally {
  readonly what: string
  readonly prefix: string
  readonly bounds?: readonly [from: string, to: string]
  readonly expected: number
  /** Returns null for a row that cannot be decoded. The default is 1. */
  readonly weigh?: (name: string, value: Bytes) => number | null
}

interface Progress {
  tally: number
  /** The name of the next row. */
  from: string
  found: number
}

type Found = Pick<Owner, 'name' | 'generation' | 'revision'> & { readonly tallies: readonly Tally[] }

/** A page visits this many rows, of which a large one counts as several. */
const checkLimits = { pageRows: 2_000, rowBytes: 512 } as const
const costOf = (value: Bytes) => 1 + Math.floor(value.length / checkLimits.rowBytes)

const keySection = (database: number) =>
  ({ kind: 'key', database, prefix: prefixes.header, read: keyIn }) as const
const sections = [
  ...Array.from({ length: databaseMax + 1 }, (_, database) => keySection(database)),
  { kind: 'group', database: 0, prefix: groupKeys.groups, read: groupIn },
  { kind: 'partition', database: 0, prefix: prefixes.partition, read: partitionIn },
] as const

/** Returns what is wrong with a key, or null. It reads all of the key's rows. */
export function damageOf(rows: RowStore, header: Header): string | null {
  if (!hasRows(header)) return isSound(header) ? null : undecodableText
  return runTallies(rows, talliesOf(header), { tally: 0, from: '', found: 0 }, () => true, true)
}

/** Checks the next part of a shard. The counts of an owner that changes between pages are not compared. */
export function checkPage(
  root: Keyspace,
  cursor: CheckCursor,
  rowsMax: number = checkLimits.pageRows,
): CheckPage {
  const owners: Owner[] = []
  const page = (next: CheckCursor | null) => ({ owners, revision: root.revision, next })
  let rowsLeft = rowsMax
  for (let section = cursor.section; section < sections.length; section++) {
    const { kind, database, prefix, read } = sections[section]!
    const { rows, keys } = root.inDatabase(database)
    const spend = (value: Bytes) => {
      rowsLeft -= costOf(value)
      // A group's row does not change with every change of its offsets, so they must be counted on one page.
      return rowsLeft > 0 || kind === 'group'
    }
    const first = section === cursor.section ? cursor.name : ''
    for (const [row, bytes] of rows.range(prefix + first, endOf(prefix))) {
      const name = row.slice(prefix.length)
      if (rowsLeft <= 0) return page({ section, name })
      spend(bytes)
      const found = read(name, bytes, keys)
      if (found === null) continue
      const { tallies, ...owner } = found
      const sum = crc32(bytes)
      const resumed = section === cursor.section && name === first ? cursor.within : undefined
      const progress = { tally: 0, from: '', found: 0, sum, ...resumed }
      const damage =
        owner.generation === null
          ? undecodableText
          : runTallies(rows, tallies, progress, spend, progress.sum === sum)
      if (damage === null && progress.tally < tallies.length) return page({ section, name, within: progress })
      owners.push({ kind, database, ...owner, damage })
    }
  }
  return page(null)
}

/** Advances `progress` until `spend` returns false for a row, and returns the first damage. */
function runTallies(
  rows: RowStore,
  tallies: readonly Tally[],
  progress: Progress,
  spend: (value: Bytes) => boolean,
  comparesCounts: boolean,
): string | null {
  for (; progress.tally < tallies.length; progress.tally++) {
    const { what, prefix, bounds, expected, weigh } = tallies[progress.tally]!
    const from = prefix + (progress.from || (bounds?.[0] ?? ''))
    const to = bounds === undefined ? endOf(prefix) : prefix + bounds[1]
    for (const [row, value] of from < to ? rows.range(from, to) : []) {
      const name = row.slice(prefix.length)
      const weight = weigh === undefined ? 1 : weigh(name, value)
      if (weight === null) return `one of its ${what} cannot be decoded`
      progress.found += weight
      if (spend(value)) continue
      progress.from = `${name}\0`
      return null
    }
    if (comparesCounts && progress.found !== expected) return countText(progress.found, expected, what)
    progress.from = ''
    progress.found = 0
  }
  return null
}

function keyIn(name: string, bytes: Bytes, keys: Keys): Found | null {
  const header = decodeHeader(bytes)
  const { revision, expiresAtMs } = header
  if (revision < keys.flushedBefore || (expiresAtMs !== null && expiresAtMs <= keys.logNowMs)) return null
  if (hasRows(header)) return { name, generation: header.generation, revision, tallies: talliesOf(header) }
  return isSound(header) ? null : { name, generation: null, revision, tallies: [] }
}

function groupIn(name: string, bytes: Bytes): Found {
  const { incarnation, offsets } = decodeGroup(bytes)
  const weigh = (key: string) => (isOffsetKey(key) ? 1 : null)
  const tallies = [{ what: 'offsets', prefix: groupKeys.offsets(incarnation), expected: offsets, weigh }]
  return { name, generation: incarnation, revision: 0, tallies }
}

function partitionIn(name: string, bytes: Bytes): Found | null {
  const { compacted, transactions, key } = decodePartition(bytes)
  const id = partitionIdOf(prefixes.partition + name)
  const generation = compacted?.generation ?? transactionGenerationOf(id)
  const tallies: Tally[] = []
  if (compacted !== null)
    tallies.push({
      what: 'compacted records',
      prefix: prefixes.element + generation,
      expected: compacted.records,
    })
  if (transactions !== null)
    tallies.push(
      { what: 'open transactions', prefix: openPrefixOf(id), expected: transactions.open },
      {
        what: 'aborted records',
        prefix: abortedPrefixOf(id),
        expected: transactions.abortedRecords,
        weigh: (to, from) => (from.length === 8 ? readNumberKey(to, 0) - readNumber(from, 0) : null),
      },
    )
  if (tallies.length === 0) return null
  return { name: toLatin1(key), generation, revision: 0, tallies }
}

/** What a row adds to the tallies of its key. It is NaN if the row cannot be decoded. */
export function weightOf(tallies: readonly Tally[], row: string, value: Bytes): number {
  let sum = 0
  for (const { prefix, weigh } of tallies)
    if (row.startsWith(prefix))
      sum += weigh === undefined ? 1 : (weigh(row.slice(prefix.length), value) ?? Number.NaN)
  return sum
}

export function talliesOf(header: RowsHeader): Tally[] {
  const { generation } = header
  const prefix = prefixes.field + generation
  const members = (expected: number, scoreBytes: 0 | 8): Tally => ({
    what: 'members',
    prefix,
    expected,
    weigh: (name, value) => (isMemberRow(name.length, value.length, scoreBytes) ? 1 : null),
  })
  switch (header.type) {
    case 'hash':
      return [
        { what: 'fields', prefix, expected: header.fields, weigh: (_, value) => (isField(value) ? 1 : null) },
        { what: 'field expiries', prefix: prefixes.fieldDue + generation, expected: header.expiringFields },
      ]
    case 'set':
      return [members(header.members, 0)]
    case 'zset':
      return [members(header.members, 8), ...treeTallies(header, header.members)]
    case 'list': {
      const { head, tail } = header
      const bounds = [numberKey(head), numberKey(tail)] as const
      return [{ what: 'elements', prefix: prefixes.element + generation, bounds, expected: tail - head }]
    }
    case 'stream': {
      const { entries, groups } = header
      const expected = header.length + header.trimmed
      return [
        { what: 'entries', prefix: prefixes.streamEntry + entries.generation, expected, weigh: weighPacked },
        ...treeTallies(entries, expected),
        { what: 'groups', prefix: prefixes.streamGroup + generation + numberKey(0), expected: groups },
      ]
    }
  }
}

function treeTallies({ generation, root }: { generation: string; root: number }, entries: number): Tally[] {
  const prefix = prefixes.node + generation
  const weighRoots = (_: string, node: Bytes) => {
    const size = nodeSizeOf(node)
    // Every node but the root is the child of one other.
    return size && 1 - size.children
  }
  return [
    {
      what: 'index entries',
      prefix,
      expected: entries,
      weigh: (_, node) => nodeSizeOf(node)?.entries ?? null,
    },
    { what: 'index roots', prefix, expected: root === 0 ? 0 : 1, weigh: weighRoots },
  ]
}

function weighPacked(_: string, value: Bytes): number | null {
  try {
    asPacked(value)
    return 1
  } catch (error) {
    if (error instanceof Malformed) return null
    throw error
  }
}
