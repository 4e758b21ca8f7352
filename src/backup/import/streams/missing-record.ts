/** A restore aborts the Kafka transactions that were open in its backup. This finds those that the source committed later. */
import type { Record } from '../../../base/gen/log/v1/log.ts'
import { inKeyPasses } from './key-passes.ts'
import type { Search, StreamReader } from './ports.ts'
import { isTombstone, readerOf, tombstoneMsMin } from './reads.ts'

/**
 * Returns the offset of a record in the range that the copy wrongly lacks. It reads the copy, and the source only at the
 * copy's gaps. Both must have a record at or after `to - 1`.
 */
export function missingRecord(
  search: Search,
  { from, to, isCompacted }: { from: number; to: number; isCompacted: boolean },
): Promise<number | undefined> {
  // The copy may have compacted a record that a later one supersedes, so a key's state is the offset of a missing record.
  return inKeyPasses<number, number>(async (update, missing) => {
    const [ours, theirs] = [cursorOf(readerOf(search.target), search), cursorOf(search.from, search)]
    for (let offset = from; offset < to; offset++) {
      const kept = await ours(offset)
      const other = kept.offset > offset ? await theirs(offset) : kept
      const record = other.offset < kept.offset ? other : kept
      const key = isCompacted ? record.key : undefined
      offset = Number(record.offset)
      if (key !== undefined)
        update(key, () => (record === kept || isOldTombstone(record) ? undefined : offset))
      else if (record !== kept) return offset
    }
    return missing()[0]
  })
}

const isOldTombstone = (record: Record): boolean =>
  isTombstone(record) && record.timestampMs <= Date.now() - tombstoneMsMin

/** The cursor returns the first record at or after an offset. Its offsets must not decrease. */
function cursorOf(
  reader: StreamReader,
  { stream, partition, signal }: Search,
): (offset: number) => Promise<Record> {
  let descending: Record[] = []
  return async offset => {
    while (descending.length > 0 && descending.at(-1)!.offset < offset) descending.pop()
    if (descending.length === 0) {
      signal.throwIfAborted()
      descending = [...(await reader.read({ stream, partition, offset })).records()].reverse()
    }
    return descending.at(-1)!
  }
}
