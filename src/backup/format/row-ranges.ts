/** Finds rows in a shard of a physical backup. Rows are sorted, so the first row of a part or block bounds the one before. */

import type { Bytes } from '../../base/lib/bytes.ts'
import { endOf } from '../../core/keyspace/rows/rows.ts'
import { isRowsPart } from '../../storage/state/snapshots/snapshot-format.ts'
import type { Storage } from '../objects/storage.ts'
import type { PartEntry, ShardEntry } from './manifest.ts'
import { RowCursor } from './row-cursor.ts'
import { readRowBlocks } from './snapshot-file.ts'

export type RowRange = readonly [from: string, to: string]

const afterAll = '\uffff'

export const rangeOf = (prefix: string): RowRange => [prefix, endOf(prefix)]

/** Yields the rows in the ranges, which must be ascending and disjoint, a block at a time. Throws CORRUPT. */
export async function* readRowsIn(
  storage: Storage,
  shard: ShardEntry,
  ranges: readonly RowRange[],
  signal: AbortSignal,
) {
  let next = 0
  for await (const block of readRowBlocksIn(storage, shard, ranges)) {
    signal.throwIfAborted()
    const rows: (readonly [row: string, value: Bytes])[] = []
    for (const cursor = new RowCursor(block, storage.pathOf(shard.file)); cursor.next(); ) {
      const { row } = cursor
      while (next < ranges.length && ranges[next]![1] <= row) next++
      if (next < ranges.length && ranges[next]![0] <= row) rows.push([row, cursor.value])
    }
    yield rows
  }
}

/** Yields the blocks that can have rows in the ranges, which must be ascending and disjoint. Throws CORRUPT. */
export async function* readRowBlocksIn(
  storage: Storage,
  shard: ShardEntry,
  ranges: readonly RowRange[],
): AsyncGenerator<Buffer> {
  const parts = shard.snapshot!.parts.filter(({ name }) => isRowsPart(name))
  const blocksOf = (part: PartEntry) =>
    readRowBlocks(storage, { ...shard, snapshot: { term: 0, parts: [part] } })
  const firstOf = (block: Buffer) => {
    const cursor = new RowCursor(block, storage.pathOf(shard.file))
    return cursor.next() ? cursor.row : afterAll
  }
  let next = 0
  /** Whether a range meets the rows [first, end). Calls must not go backward. */
  const isWanted = (first: string, end: string) => {
    while (next < ranges.length && ranges[next]![1] <= first) next++
    return next < ranges.length && ranges[next]![0] < end
  }
  for (let i = 0, first = ''; i < parts.length && next < ranges.length; i++) {
    const following = i + 1 < parts.length ? await blocksOf(parts[i + 1]!).next() : null
    const end = following === null || following.done === true ? afterAll : firstOf(following.value)
    let last: Buffer | null = null
    for await (const block of isWanted(first, end) ? blocksOf(parts[i]!) : []) {
      const blockFirst = firstOf(block)
      if (last !== null && isWanted(first, blockFirst)) yield last
      last = block
      first = blockFirst
      if (!isWanted(first, end)) break
    }
    if (last !== null && isWanted(first, end)) yield last
    first = end
  }
}
