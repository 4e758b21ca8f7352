import { jsonOf } from '../../base/api/json/bytes.ts'
import { nullIndexesOf, storedJson } from '../../base/api/json/record.ts'
import { type Bytes, fromLatin1 } from '../../base/lib/bytes.ts'
import { scoreText } from '../../core/commands/shared/score.ts'
import { damageOf } from '../../core/keyspace/check.ts'
import { damagedKey } from '../../core/keyspace/damage.ts'
import { shapeWords } from '../../core/keyspace/geo/fences.ts'
import { Keys } from '../../core/keyspace/keys.ts'
import { Keyspace } from '../../core/keyspace/keyspace.ts'
import { itemsOf } from '../../core/keyspace/redis-streams/items.ts'
import { Stream } from '../../core/keyspace/redis-streams/stream.ts'
import { nameOf } from '../../core/keyspace/rows/element-names.ts'
import type { RowStore } from '../../core/keyspace/rows/row-store.ts'
import {
  decodeField,
  decodeHeader,
  decodeScore,
  endOf,
  type Header,
  isPacked,
  numberKey,
  type PackedHeader,
  prefixes,
  readCount,
  readNumber,
  systemRows,
} from '../../core/keyspace/rows/rows.ts'
import { packedElements } from '../../core/keyspace/scan.ts'
import type { PartitionId } from '../../core/keyspace/streams/partitions.ts'
import { decodeStored, type StoredRecord } from '../../core/keyspace/streams/record.ts'
import type { Element, FenceLine, GeoObjectLine, GroupLine, KeyLine, PartitionLine } from '../format/lines.ts'
import type { RangeEntry } from '../format/manifest.ts'
import { committedEndOf, type Decided, decided } from './transactions.ts'

/**
 * Converts a shard's rows to backup lines (format/lines.ts), which hold the users' data and nothing about its storage. Raw
 * rows cannot be restored elsewhere: elements belong to a generation, a Raft index that has no meaning in another shard.
 */
export interface DumpCounts {
  keys: number
  places: number
  records: number
  groups: number
  /** The databases other than 0 that had keys. */
  databases?: number[]
}

/** The approximate share of a collection per line, small enough for one command to restore it. */
const lineBytesMax = 512 * 1024
const lineElementsMax = 1_000
const recordReadBytes = 1024 * 1024
const recordReadCount = 10_000

/** The time of the last entry applied to these rows, in ms since 1970. */
export function clockOf(rows: RowStore): number {
  return readCount(rows, systemRows.clock)
}

/** An upper bound for the revisions of these keys. */
export function revisionOf(rows: RowStore): number {
  const clock = rows.get(systemRows.clock)
  return clock === undefined ? 0 : readNumber(clock, 8) + readCount(rows, systemRows.raised)
}

/** Whether the key is neither flushed nor expired. */
function isDumped({ revision, expiresAtMs }: Header, nowMs: number, flushedBefore: number): boolean {
  return revision >= flushedBefore && (expiresAtMs === null || expiresAtMs > nowMs)
}

/** Selects the data of a partial export. */
export interface DumpChoice {
  readonly hasKey: (name: Bytes, database: number) => boolean
  /** Every chosen key starts with this, in Latin-1, so the others need not be read. */
  readonly keyStart?: string
  readonly hasOthers: boolean
  /** Receives the error of each damaged key, which is then skipped. Without it, the dump throws DAMAGED_KEY. */
  readonly onDamaged?: (error: Error) => void
}

export const everything: DumpChoice = { hasKey: () => true, hasOthers: true }

/**
 * `streams` maps IDs to names; a partition of any other stream has been deleted. `ranges` are records stored in separate
 * files, each of which is represented by one line.
 */
export function* dump(
  rows: RowStore,
  streams: ReadonlyMap<number, string>,
  counts: DumpCounts,
  choice = everything,
  ranges: readonly RangeEntry[] = [],
): Generator<string> {
  const nowMs = clockOf(rows)
  const keyspace = new Keyspace(rows)
  keyspace.startRead(0, nowMs, null)
  const isLive = (expiresAtMs: number | null) => expiresAtMs === null || expiresAtMs > nowMs
  const firstRow = prefixes.header + (choice.keyStart ?? '')

  for (const { database, rows: own, keys } of keyspace.everyDatabase()) {
    const before = counts.keys
    const { flushedBefore } = keys
    for (const [row, bytes] of own.range(firstRow, endOf(firstRow))) {
      const header = decodeHeader(bytes)
      const name = fromLatin1(row.slice(prefixes.header.length))
      if (!isDumped(header, nowMs, flushedBefore) || !choice.hasKey(name, database)) continue
      const damage = damageOf(own, header)
      if (damage !== null) {
        const error = damagedKey(row.slice(prefixes.header.length), damage)
        if (choice.onDamaged === undefined) throw error
        choice.onDamaged(error)
        continue
      }
      counts.keys++
      yield* keyLines(own, database, name, header, nowMs)
    }
    if (database !== 0 && counts.keys > before) counts.databases = [...(counts.databases ?? []), database]
  }
  for (const { namespace, id, position, expiresAtMs } of choice.hasOthers ? keyspace.geoObjects.all() : []) {
    if (!isLive(expiresAtMs)) continue
    counts.places++
    yield JSON.stringify({
      namespace: jsonOf(fromLatin1(namespace)),
      place: jsonOf(fromLatin1(id)),
      ...position,
      ...(expiresAtMs === null ? {} : { expires_at_ms: expiresAtMs }),
    } satisfies GeoObjectLine)
  }
  for (const partition of keyspace.partitions.all()) {
    const stream = streams.get(partition.stream)
    if (stream === undefined) continue
    counts.records += yield* partitionLines(keyspace, stream, decided(rows, partition), ranges)
  }
  for (const { name, namespace, events, shape, detect } of choice.hasOthers ? keyspace.fences.all() : []) {
    const stream = streams.get(events.stream)
    if (stream === undefined) continue
    const facts = { area: shapeWords(shape), detect, events: stream }
    yield JSON.stringify({
      fence: name,
      namespace: jsonOf(fromLatin1(namespace)),
      ...facts,
    } satisfies FenceLine)
  }
  for (const { name } of choice.hasOthers ? keyspace.groups.list(null) : []) {
    counts.groups++
    const offsets = keyspace.groups
      .offsets(name, null)
      .flatMap(({ stream, partition, offset, metadata, leaderEpoch }) => {
        const named = streams.get(stream)
        return named === undefined
          ? []
          : [{ stream: named, partition, offset, metadata, leader_epoch: leaderEpoch }]
      })
    yield JSON.stringify({ group: jsonOf(name), offsets } satisfies GroupLine)
  }
}

function* keyLines(
  rows: RowStore,
  database: number,
  key: Bytes,
  header: Header,
  nowMs: number,
): Generator<string> {
  const { type, expiresAtMs } = header
  const line = (value: KeyLine['value'], hasMore: boolean) =>
    // JSON.stringify omits undefined fields.
    JSON.stringify({
      database: database === 0 ? undefined : database,
      [database === 0 ? 'key' : 'database_key']: jsonOf(key),
      type,
      value,
      expires_at_ms: expiresAtMs ?? undefined,
      more: hasMore || undefined,
    })
  if (header.type === 'string') {
    yield line(jsonOf(header.value), false)
    return
  }
  let some: Element[] = []
  let bytes = 0
  for (const [element, size] of elementsOf(rows, header, nowMs)) {
    if (some.length >= lineElementsMax || (some.length > 0 && bytes + size > lineBytesMax)) {
      yield line(some, true)
      some = []
      bytes = 0
    }
    some.push(element)
    bytes += size
  }
  if (some.length > 0) yield line(some, false)
}

/** Yields each element with its approximate size. */
function* elementsOf(
  rows: RowStore,
  header: Exclude<Header, { type: 'string' }>,
  nowMs: number,
): Generator<readonly [Element, number]> {
  if (isPacked(header)) {
    // All of them fit into one line.
    for (const element of packedJson(header)) yield [element, 0]
    return
  }
  if (header.type === 'stream') {
    for (const item of itemsOf(new Stream(new Keys(rows), '', header)))
      yield [item.map(jsonOf), item.reduce((sum, { length }) => sum + length + 4, 0)]
    return
  }
  if (header.type === 'list') {
    const prefix = prefixes.element + header.generation
    // Rows outside the head and tail were trimmed and are waiting for the sweeper.
    for (const [, value] of rows.range(prefix + numberKey(header.head), prefix + numberKey(header.tail)))
      yield [jsonOf(value), value.length]
    return
  }
  const prefix = prefixes.field + header.generation
  for (const [row, stored] of rows.range(prefix, endOf(prefix))) {
    const rowName = row.slice(prefix.length)
    if (header.type === 'set') {
      const member = nameOf(rowName, stored)
      yield [jsonOf(member), member.length]
    } else if (header.type === 'zset') {
      const member = nameOf(rowName, stored.subarray(8))
      yield [[jsonOf(member), scoreText(decodeScore(stored))], member.length + 8]
    } else {
      const { name, value, expiresAtMs } = decodeField(stored)
      if (expiresAtMs !== null && expiresAtMs <= nowMs) continue
      const field = name ?? fromLatin1(rowName)
      const pair = [jsonOf(field), jsonOf(value)] as const
      yield [expiresAtMs === null ? pair : [...pair, expiresAtMs], field.length + value.length]
    }
  }
}

/** The elements are in the same order as those of a collection in rows. */
function packedJson(header: PackedHeader): Element[] {
  const elements = packedElements(header)
  if (header.type === 'zset') elements.sort((a, b) => Buffer.compare(a.name, b.name))
  return elements.map(({ name, value }) =>
    value === undefined
      ? jsonOf(name)
      : [jsonOf(name), typeof value === 'number' ? scoreText(value) : jsonOf(value)],
  )
}

/** Returns the number of records. */
function* partitionLines(
  keyspace: Keyspace,
  stream: string,
  found: Decided,
  ranges: readonly RangeEntry[],
): Generator<string, number> {
  const { start, timestampMs, partition, compacted, aborted } = found
  // Aborted records become gaps like those of compaction, which every release can restore. The lines cannot end in one.
  const end = committedEndOf(found)
  const hasAborted = aborted.some(({ from }) => from < end)
  yield JSON.stringify({
    stream,
    stream_id: found.stream,
    partition,
    start,
    end,
    last_ms: timestampMs,
    ...((compacted !== null || hasAborted) && { compacted: true }),
    ...(compacted === null && hasAborted && { aborted: true }),
  } satisfies PartitionLine)
  let count = 0
  let next = start
  function* linesUpTo(to: number): Generator<string> {
    for (const { line } of recordLines(keyspace, stream, found, next, to)) {
      count++
      yield line
    }
  }
  for (const range of ranges) {
    if (range.stream_id !== found.stream || range.partition !== partition) continue
    yield* linesUpTo(range.from)
    yield JSON.stringify({ records_in: range.file })
    count += range.to - range.from - (range.aborted ?? 0)
    next = range.to
  }
  yield* linesUpTo(end)
  return count
}

export interface DumpedRecord {
  readonly offset: number
  readonly line: string
}

export interface DumpedPartition {
  readonly streamId: number
  readonly partition: number
  readonly start: number
  readonly end: number
  /** Yields the committed records. */
  readonly lines: (from: number, to: number) => Iterable<DumpedRecord>
}

/** The partitions that were never compacted, up to their first open transaction. Anywhere else, existing ranges can change. */
export function densePartitions(rows: RowStore, streams: ReadonlyMap<number, string>): DumpedPartition[] {
  const keyspace = new Keyspace(rows)
  keyspace.startRead(0, clockOf(rows), null)
  return [...keyspace.partitions.all()].flatMap(found => {
    const { stream: streamId, partition, start, compacted } = found
    const stream = streams.get(streamId)
    if (stream === undefined || compacted !== null) return []
    return [
      {
        streamId,
        partition,
        start,
        end: keyspace.partitions.rangeOf(found).stable,
        lines: (from, to) => recordLines(keyspace, stream, found, from, to),
      },
    ]
  })
}

function* recordLines(
  { partitions }: Keyspace,
  stream: string,
  id: PartitionId,
  start: number,
  end: number,
): Generator<DumpedRecord> {
  for (let from = start; from < end; ) {
    const count = Math.min(recordReadCount, end - from)
    const { records, offsets, next } = partitions.read(id, from, count, recordReadBytes, false, 'decided')
    for (const [i, stored] of records.views().entries()) {
      const offset = offsets === null ? from + i : offsets[i]!
      if (offset < end) yield { offset, line: recordLine(stream, id.partition, offset, decodeStored(stored)) }
    }
    from = next
  }
}

function recordLine(stream: string, partition: number, offset: number, record: StoredRecord): string {
  const line: Record<string, unknown> = { stream, ...storedJson(partition, offset, record) }
  if (line.header_order === undefined) return JSON.stringify(line)
  const { headers } = record
  const nullHeaders = nullIndexesOf(headers)
  // Every release reads the order from a list.
  return JSON.stringify({
    ...line,
    header_order: undefined,
    headers: headers.map(({ name, value }) => [name, jsonOf(value)]),
    null_headers: nullHeaders.length === 0 ? undefined : nullHeaders,
  })
}
