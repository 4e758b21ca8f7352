/** A restore aborts the Kafka transactions that were open in its backup. This finds those that the source committed later. */
import type { Record } from '../../../base/gen/log/v1/log.ts'
import type { StreamReader, StreamSides } from './ports.ts'
import { isTombstone, readerOf, tombstoneMsMin } from './reads.ts'

interface Search extends StreamSides {
  readonly stream: string
  readonly partition: number
  readonly signal: AbortSignal
}

/**
 * Returns the offset of a record in the range that the copy wrongly lacks. It reads the copy, and the source only at the
 * copy's gaps. Both must have a record at or after `to - 1`.
 */
export async function missingRecord(
  search: Search,
  { from, to, isCompacted }: { from: number; to: number; isCompacted: boolean },
): Promise<number | undefined> {
  const [ours, theirs] = [cursorOf(readerOf(search.target), search), cursorOf(search.from, search)]
  /** By key. The copy may have compacted a record that a later one supersedes. */
  const missing = new Map<string | undefined, number>()
  for (let offset = from; offset < to; offset++) {
    const kept = await ours(offset)
    const other = kept.offset > offset ? await theirs(offset) : kept
    const record = other.offset < kept.offset ? other : kept
    const key = isCompacted ? record.key?.toString('latin1') : undefined
    offset = Number(record.offset)
    if (record !== kept && key === undefined) return offset
    if (record === kept || isOldTombstone(record)) missing.delete(key)
    else missing.set(key, offset)
  }
  return missing.values().next().value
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
