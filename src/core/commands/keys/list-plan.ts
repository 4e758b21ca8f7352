/**
 * Merges the sorted keys of all shards into one page of KEY.LIST.
 *
 * Each shard is queried for a little more than its share of the page, and returns the key at which it has stopped. A key is *settled* once
 * every shard has been read beyond it. The page takes settled keys in order, and further steps read only the shards that lag behind.
 *
 * A caller that may read only some keys gets the same page as if the hidden keys did not exist, as in server/filtered-scan.ts. Its cursor
 * names only a key that the caller has received. If a call ends within a long run of hidden keys, the cursor also has a *bookmark*: a
 * random token for which the node remembers how far it has read. A node that does not know the bookmark reads the run again.
 */
import { shardOfSlot, slotOf } from '../../../base/api/slot.ts'
import { assert } from '../../../base/lib/assert.ts'
import { type Bytes, emptyBytes, fromLatin1, latin1Of, toLatin1 } from '../../../base/lib/bytes.ts'
import type { Random } from '../../../base/lib/prng.ts'
import { limits } from '../../keyspace/limits.ts'
import {
  endOfPrefix,
  type KeyRange,
  type ListedRows,
  noEnd,
  overlapOf,
  rangeFrom,
} from '../../keyspace/list.ts'
import {
  expiryOfHeader,
  readNumber,
  revisionOfHeader,
  typeBytes,
  typeOfHeader,
  valueOfHeader,
  writeNumber,
} from '../../keyspace/rows/rows.ts'
import type { ListItem, Plan, Reply } from '../command.ts'
import type { KeyFilter } from '../server/filtered-scan.ts'
import { scanEnd, writeElementCursor } from '../shared/cursor.ts'
import type { ListReply } from '../shared/encoded-list.ts'
import { integerBytes } from '../shared/integer.ts'
import { threadCursors } from '../shared/numeric-cursors.ts'
import { type ListQuery, listLimits, readListQuery } from './list-query.ts'

const stepsMax = 32
/** The bytes that a key adds to a page besides its name and value. They cover its other fields in any protocol. */
const itemBytes = 64
/** A shard may always return this much, so that many shards do not make the pages short. */
const shardBytesMin = 16 * 1024
const revisionBytes = 8

/** A shard was read at `revision`, from the name `from` up to that of its next read. */
export interface ShardRead {
  readonly from: string
  readonly revision: number
}

export interface KeyPage extends ListReply {
  /** A forward list has passed all keys before this name. */
  readonly end: string
  /** The reads of each shard. If only one shard can have keys of the list, only that shard is included. */
  readonly reads: readonly (readonly ShardRead[])[]
}

/** The cursor is the shard's revision (8 bytes), followed by the name at which it has stopped, if any. No name is empty. */
export function shardReply({ items, next }: ListedRows, revision: number): Reply {
  const cursor = new Uint8Array(revisionBytes + (next?.length ?? 0))
  writeNumber(cursor, 0, revision)
  cursor.set(next ?? emptyBytes, revisionBytes)
  return { kind: 'list', items, cursor }
}

export function planList(
  args: readonly Bytes[],
  shardCount: number,
  random: Random,
  filter?: KeyFilter,
): Plan {
  return new Merge(readListQuery(args), shardCount, random, filter).start()
}

interface Source {
  readonly shard: number
  /** The name at which the shard has stopped. */
  readonly next: string
  /** Whether the shard made no progress, because its next key is larger than its share of the bytes. */
  readonly isStuck: boolean
}

class Merge {
  private readonly query: ListQuery
  private readonly shards: readonly number[]
  private readonly random: Random
  private readonly filter: KeyFilter | undefined
  /** The ranges that are left, in the order of the list. The first is being read. */
  private readonly ranges: KeyRange[]
  /** The shards that have further keys in that range. */
  private sources: Source[] = []
  /** The keys that have been read and are not in the page yet, in order. */
  private found: { readonly name: string; readonly key: Bytes; readonly row: Bytes }[] = []
  private readonly items: ListItem[] = []
  private readonly reads: Map<number, ShardRead[]>
  private bytesLeft: number
  private steps = 0
  private hasHiddenKeys = false

  constructor(query: ListQuery, shardCount: number, random: Random, filter: KeyFilter | undefined) {
    this.query = query
    this.random = random
    this.filter = filter
    this.shards = shardsOf(query, shardCount)
    this.reads = new Map(this.shards.map(shard => [shard, []]))
    this.bytesLeft = query.bytesMax ?? limits.pageBytesMax
    const reached = query.bookmark === null ? null : threadCursors.get(this.idOf(query.bookmark))
    const range = reached === null ? query.range : rangeFrom(query.range, reached, query.isReversed)
    this.ranges = filter?.prefixes === undefined ? [range] : permittedIn(range, filter.prefixes)
    if (query.isReversed) this.ranges.reverse()
  }

  private readonly compare = (a: string, b: string): number =>
    a === b ? 0 : a < b === this.query.isReversed ? 1 : -1

  start(): Plan {
    const [range] = this.ranges
    if (range === undefined) return { request: [], next: () => this.page(scanEnd) }
    const next = this.query.isReversed ? range.to : range.from
    this.sources = this.shards.map(shard => ({ shard, next, isStuck: false }))
    return this.read(this.sources)
  }

  private read(sources: readonly Source[]): Plan {
    const { isReversed, hasValues, keysMax } = this.query
    // A fixed number would let a caller count the hidden keys between two names, and so search for them.
    const wanted = this.hasHiddenKeys
      ? listLimits.keysMax - this.random.below(listLimits.keysMax / 2)
      : keysMax - this.items.length
    // Keys are spread by a hash, so a shard rarely has more than two standard deviations above the mean.
    const mean = wanted / sources.length
    const count = integerBytes(Math.min(wanted, Math.ceil(mean + 2 * Math.sqrt(mean))))
    const bytes = integerBytes(Math.max(shardBytesMin, Math.ceil((2 * this.bytesLeft) / sources.length)))
    const request = sources.map(({ shard, next, isStuck }) => {
      const { from, to } = rangeFrom(this.ranges[0]!, next, isReversed)
      const args = [words.from, fromLatin1(from)]
      if (to !== noEnd) args.push(words.to, fromLatin1(to))
      if (isReversed) args.push(words.reversed)
      if (!hasValues) args.push(words.noValues)
      args.push(words.limit, ...(isStuck ? [integerBytes(1)] : [count, words.bytes, bytes]))
      return { shard, args }
    })
    return {
      request,
      next: replies => {
        const asked = new Set(sources)
        this.sources = this.sources.filter(each => !asked.has(each))
        for (const [i, reply] of replies.entries()) this.take(sources[i]!, reply)
        this.sources.sort((a, b) => this.compare(a.next, b.next))
        this.found.sort((a, b) => this.compare(a.name, b.name))
        return this.settle() ?? this.proceed()
      },
    }
  }

  private take({ shard, next: from }: Source, reply: Reply): void {
    assert(reply.kind === 'list' && reply.cursor !== undefined, 'a page has a cursor')
    const { items, cursor } = reply
    this.reads.get(shard)!.push({ from, revision: readNumber(cursor, 0) })
    for (const { key, value } of items)
      if (this.filter?.isVisible(key!) === false) this.hasHiddenKeys = true
      else this.found.push({ name: toLatin1(key!), key: key!, row: value! })
    const next = latin1Of(cursor, revisionBytes, cursor.length)
    if (next !== '') this.sources.push({ shard, next, isStuck: next === from })
  }

  /** Moves the settled keys to the page. Returns the reply if the page is full. */
  private settle(): Reply | null {
    const { found, items, query } = this
    const [first] = this.sources
    let taken = 0
    for (const { name, key, row } of found) {
      if (first !== undefined && this.compare(name, first.next) >= 0) break
      const value = query.hasValues && row[0] === typeBytes.string ? valueOfHeader(row) : undefined
      this.bytesLeft -= itemBytes + key.length + (value?.length ?? 0)
      if (this.bytesLeft < 0 && items.length > 0) return this.page(this.cursor())
      const facts = {
        type: typeOfHeader(row),
        revision: revisionOfHeader(row),
        expiresAtMs: expiryOfHeader(row),
      }
      items.push(value === undefined ? { key, facts } : { key, value, facts })
      taken++
      if (items.length < query.keysMax && this.bytesLeft > 0) continue
      // With a filter, the cursor must not tell whether hidden keys follow.
      const isLast = taken === found.length && first === undefined && this.filter === undefined
      return this.page(isLast ? scanEnd : this.cursor())
    }
    this.found = found.slice(taken)
    return null
  }

  private proceed(): Plan | Reply {
    const { sources, ranges, found, items } = this
    const [first] = sources
    if (first === undefined) {
      ranges.shift()
      // The access rules bound the number of ranges, so these steps need no other limit.
      return ranges.length === 0 ? this.page(scanEnd) : this.start()
    }
    if (++this.steps >= stepsMax) return this.page(this.cursorAt(first.next), first.next)
    // Only one key of unknown size is requested at a time, which bounds the memory of a call.
    if (first.isStuck) return this.read([first])
    const last = found[this.query.keysMax - items.length - 1]?.name
    const isNeeded = ({ next }: Source) => last === undefined || this.compare(next, last) <= 0
    // Once a page's worth of bytes is waiting, only the shard that is furthest behind is read.
    const isLight = found.reduce((bytes, { row }) => bytes + row.length, 0) < this.bytesLeft
    return this.read(isLight ? sources.filter(each => !each.isStuck && isNeeded(each)) : [first])
  }

  private cursor(): Bytes {
    const last = this.items.at(-1)
    return last === undefined ? fromLatin1(this.query.cursor) : writeElementCursor(last.key!)
  }

  /** The cursor of a page that has ended early. No key before `reached` is left. */
  private cursorAt(reached: string): Bytes {
    const { query, random } = this
    // Keeping the bookmark lets each node continue where it stopped if the calls of a list go to several nodes in turn.
    const kept = this.items.length === 0 ? query.bookmark : null
    const bookmark = kept ?? [...random.bytes(12)].map(byte => byte.toString(16).padStart(2, '0')).join('')
    threadCursors.remember([[this.idOf(bookmark), reached]])
    return fromLatin1(`${toLatin1(this.cursor())}~${bookmark}`)
  }

  private idOf(bookmark: string): string {
    return `list ${bookmark} ${this.filter?.id ?? ''}`
  }

  private page(cursor: Bytes, reached?: string): KeyPage {
    const { items } = this
    const end = reached ?? (cursor === scanEnd ? noEnd : `${toLatin1(items.at(-1)!.key!)}\0`)
    return { kind: 'list', items, cursor, end, reads: [...this.reads.values()] }
  }
}

const words = {
  from: fromLatin1('FROM'),
  to: fromLatin1('TO'),
  reversed: fromLatin1('REV'),
  noValues: fromLatin1('NOVALUES'),
  limit: fromLatin1('LIMIT'),
  bytes: fromLatin1('BYTES'),
}

/** The shards to read. One suffices if the prefix has a complete hash tag, or if the range is a single name. */
function shardsOf({ prefix, range }: ListQuery, shardCount: number): number[] {
  const name = range.to === `${range.from}\0` ? range.from : /^[^{]*\{[^}]+\}/.test(prefix) ? prefix : null
  return name === null ? [...Array(shardCount).keys()] : [shardOfSlot(slotOf(fromLatin1(name)), shardCount)]
}

/** The disjoint parts of the range that have one of the prefixes, in order. */
function permittedIn(range: KeyRange, prefixes: readonly string[]): KeyRange[] {
  const outermost: string[] = []
  for (const prefix of prefixes.toSorted())
    if (outermost.length === 0 || !prefix.startsWith(outermost.at(-1)!)) outermost.push(prefix)
  return outermost
    .map(prefix => overlapOf(range, { from: prefix, to: endOfPrefix(prefix) }))
    .filter(({ from, to }) => from < to)
}
