/** Reads the partitions and consumer groups of a physical backup, and passes over the other rows without decoding them. */

import { type Bytes, fromLatin1 } from '../../../base/lib/bytes.ts'
import {
  decodeGroup,
  decodeOffset,
  groupKeys,
  isOffsetRow,
  readPartitionKey,
} from '../../../core/keyspace/groups/rows.ts'
import { MemoryRows } from '../../../core/keyspace/rows/memory-rows.ts'
import { endOf, numberKey, prefixes } from '../../../core/keyspace/rows/rows.ts'
import { itemHeadBytes } from '../../../core/keyspace/streams/partition-loads.ts'
import { allTransactionRows } from '../../../core/keyspace/streams/partition-transactions.ts'
import {
  decodePartition,
  logStart,
  type PartitionId,
  partitionIdOf,
  partitionLog,
} from '../../../core/keyspace/streams/partitions.ts'
import { allTimesRows, timesPrefixOf } from '../../../core/keyspace/streams/producer-times.ts'
import { filesByLog } from '../../../storage/images/image-partitions.ts'
import { type Decided, decided } from '../../dump/transactions.ts'
import type { PartEntry, ShardEntry } from '../../format/manifest.ts'
import { type RowRange, rangeOf, readRowsIn } from '../../format/row-ranges.ts'
import type { Storage } from '../../objects/storage.ts'
import type { StreamsOptions } from './ports.ts'

type Reading = { readonly storage: Storage } & Pick<StreamsOptions, 'signal'>

export interface SavedPartition extends Decided {
  readonly shard: ShardEntry
  readonly files: readonly (PartEntry & { readonly baseOffset: number })[]
  /** The items (keyspace/streams/partition-loads.ts) of its index of producer timestamps. */
  readonly times: readonly Bytes[]
}

export interface SavedOffset extends PartitionId {
  /** In latin1. */
  readonly group: string
  readonly offset: number
  readonly metadata?: string | undefined
  readonly leaderEpoch?: number | undefined
}

/** Returns the shard's partitions that ever had a record, and its committed offsets, for the streams with these IDs. */
export async function catalogOf(
  { storage, signal }: Reading,
  shard: ShardEntry,
  streams: { has(id: number): boolean },
) {
  const partitions: SavedPartition[] = []
  const groups = new Map<string, string>()
  const times = new Map<string, Bytes[]>()
  const files = filesByLog(shard.snapshot!.parts)
  const transactionRows = new MemoryRows()
  const ranges = [allTimesRows, allTransactionRows, rangeOf(groupKeys.groups), rangeOf(prefixes.partition)]
  for await (const rows of readRowsIn(storage, shard, ranges, signal))
    for (const [row, value] of rows)
      if (row.startsWith(groupKeys.groups))
        groups.set(groupKeys.offsets(decodeGroup(value).incarnation), row.slice(groupKeys.groups.length))
      else if (row.startsWith(allTransactionRows[0])) transactionRows.put(row, Uint8Array.from(value))
      else if (row.startsWith(prefixes.node)) {
        const prefix = row.slice(0, -itemHeadBytes)
        if (!times.has(prefix)) times.set(prefix, [])
        times.get(prefix)!.push(itemOf(row, value))
      } else {
        const stored = { ...partitionIdOf(row), ...decodePartition(Uint8Array.from(value)) }
        const found = decided(transactionRows, stored)
        if (!streams.has(found.stream) || found.end === 0) continue
        const all = (files.get(partitionLog(found, found.birth)) ?? []).sort(
          (a, b) => a.baseOffset - b.baseOffset,
        )
        // A snapshot can have files with records that were truncated before its checkpoint, or appended after it.
        const needed = all.filter(({ baseOffset }, i) => {
          const to = Math.min(found.end, all[i + 1]?.baseOffset ?? found.end)
          return Math.max(baseOffset, logStart(found)) < to
        })
        partitions.push({ ...found, shard, files: needed, times: times.get(timesPrefixOf(found)) ?? [] })
      }
  const offsets: SavedOffset[] = []
  for await (const rows of readRowsIn(storage, shard, [...groups.keys()].sort().map(rangeOf), signal))
    for (const [row, value] of rows) {
      // The others belong to a damaged key that shares the group's rows (keyspace/damage.ts).
      if (!isOffsetRow(row)) continue
      const at = row.length - 2 * itemHeadBytes
      const saved = {
        group: groups.get(row.slice(0, at))!,
        ...readPartitionKey(row, at),
        ...decodeOffset(value),
      }
      // A negative offset means the same as none.
      if (streams.has(saved.stream) && saved.offset >= 0) offsets.push(saved)
    }
  return { partitions, offsets }
}

/** Yields the compacted records of some partitions of one shard as items, in offset order and without truncated ones. */
export async function* compactedOf<Saved extends SavedPartition>(
  { storage, signal }: Reading,
  shard: ShardEntry,
  partitions: readonly Saved[],
): AsyncGenerator<(readonly [Saved, Bytes])[]> {
  const byPrefix = new Map(
    partitions.flatMap(each =>
      each.compacted ? [[prefixes.element + each.compacted.generation, each]] : [],
    ),
  )
  const ranges = [...byPrefix.keys()]
    .sort()
    .map((prefix): RowRange => [prefix + numberKey(byPrefix.get(prefix)!.start), endOf(prefix)])
  for await (const rows of readRowsIn(storage, shard, ranges, signal))
    yield rows.map(([row, value]) => [byPrefix.get(row.slice(0, -itemHeadBytes))!, itemOf(row, value)])
}

const itemOf = (row: string, value: Bytes) => Buffer.concat([fromLatin1(row.slice(-itemHeadBytes)), value])
