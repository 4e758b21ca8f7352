/**
 * Finds what the manifest says about a shard while its blocks pass by, without decoding most of them. Rows are sorted, so a
 * block has rows of only one namespace if the next block starts in the same one. Only a few small namespaces are needed.
 */

import type { Bytes } from '../../base/lib/bytes.ts'
import { sum } from '../../base/lib/lists.ts'
import { Keyspace } from '../../core/keyspace/keyspace.ts'
import { databaseOfRow, rowInDatabase } from '../../core/keyspace/rows/database-rows.ts'
import { MemoryRows } from '../../core/keyspace/rows/memory-rows.ts'
import type { RowStore } from '../../core/keyspace/rows/row-store.ts'
import { prefixes } from '../../core/keyspace/rows/rows.ts'
import { allTransactionRows } from '../../core/keyspace/streams/partition-transactions.ts'
import { recordCount } from '../../core/keyspace/streams/partitions.ts'
import { unpackRows } from '../../storage/state/row-codec.ts'
import { BlockSplitter } from '../format/block-splitter.ts'
import type { ShardEntry } from '../format/manifest.ts'
import { clockOf, revisionOf } from './dump.ts'
import { abortedInLog, decided } from './transactions.ts'

const wanted: readonly string[] = [
  prefixes.clock,
  prefixes.partition,
  prefixes.objects,
  prefixes.prepared,
  allTransactionRows[0],
]

/** The rows of Kafka transactions count as a namespace of their own. */
const namespaceOf = (row: string) =>
  row.startsWith(allTransactionRows[0]) ? allTransactionRows[0] : rowInDatabase(row)[0]!

const isWanted = (row: string) => wanted.includes(namespaceOf(row))

const isSameNamespace = (one: string, other: string) =>
  databaseOfRow(one) === databaseOfRow(other) && namespaceOf(one) === namespaceOf(other)

/** Takes the rows parts of a snapshot in order, in chunks of any size. Its methods throw CORRUPT. */
export class FactRows {
  private readonly splitter: BlockSplitter
  private readonly found = new MemoryRows()
  private last: { readonly firstRow: string; readonly block: Bytes } | null = null

  constructor(where: string) {
    this.splitter = new BlockSplitter(where)
  }

  /** Retains no view of the chunk. */
  add(chunk: Bytes): void {
    const blocks = this.splitter.add(chunk)
    for (const block of blocks) {
      const [first] = unpackRows(block, this.splitter.corrupt)
      const { last } = this
      if (last !== null && (isWanted(last.firstRow) || !isSameNamespace(last.firstRow, first!.key)))
        this.collect(last.block)
      this.last = { firstRow: first!.key, block: block === blocks.at(-1) ? Buffer.from(block) : block }
    }
  }

  endPart(): void {
    this.splitter.endPart()
  }

  /** Returns the rows of the wanted namespaces. */
  end(): RowStore {
    if (this.last !== null) this.collect(this.last.block)
    return this.found
  }

  private collect(block: Bytes): void {
    for (const { key, value } of unpackRows(block, this.splitter.corrupt))
      if (isWanted(key)) this.found.put(key, Uint8Array.from(value))
  }
}

export const positionOf = (rows: RowStore): Pick<ShardEntry, 'revision' | 'time'> => ({
  revision: revisionOf(rows),
  time: new Date(clockOf(rows)).toISOString(),
})

export type ShardCounts = Pick<
  ShardEntry,
  'keys' | 'places' | 'records' | 'groups' | 'databases' | 'has_aborted'
>

/** The shard's own counts, which include expired data that is not removed yet. Only the given streams count. */
export function countsOf(rows: RowStore, streams: ReadonlyMap<number, string>): ShardCounts {
  const keyspace = new Keyspace(rows)
  keyspace.startRead(0, clockOf(rows), null)
  const used = keyspace.everyDatabase().filter(({ keys }) => keys.count > 0)
  const databases = used.map(({ database }) => database).filter(database => database !== 0)
  const partitions = [...keyspace.partitions.all()]
    .filter(({ stream }) => streams.has(stream))
    .map(each => decided(rows, each))
  return {
    keys: sum(used.map(({ keys }) => keys.count)),
    places: sum(keyspace.geoObjects.namespaces().map(({ count }) => count)),
    records: sum(partitions.map(each => recordCount(each) - abortedInLog(each))),
    groups: keyspace.groups.count,
    ...(databases.length === 0 ? {} : { databases }),
    ...(partitions.some(({ aborted }) => aborted.length > 0) && { has_aborted: true }),
  }
}
