/** Finds out whether the source has removed a tombstone that the copy of a partition needs. */
import { hasCode, RoundhouseError } from '../../../base/errors.ts'
import type { Record } from '../../../base/gen/log/v1/log.ts'
import type { StreamReader, StreamSides } from './ports.ts'
import { firstRecord, isTombstone, type Range, readerOf, recordsOf } from './reads.ts'

interface Search extends StreamSides {
  readonly stream: string
  readonly partition: number
  readonly signal: AbortSignal
}

/**
 * A record that supersedes another can itself be superseded while the source is read. So its new records are read this often,
 * and until that takes little time.
 */
const rounds = { countMin: 3, countMax: 20, lastMsMax: 1_000 }

const keyOf = ({ key }: Record) => key?.toString('latin1')

/**
 * Compaction keeps the latest record of each key, unless that is an old tombstone. So each value that only the copy has must be
 * followed by a record with its key. Only the keys of such values are held in memory.
 */
export async function lacksTombstone(
  search: Search,
  copy: Range,
  describeSource: () => Promise<Range>,
): Promise<boolean> {
  const { stream, partition, signal } = search
  const ours = readerOf(search.target)
  const read = (reader: StreamReader, offset: number, end: number) =>
    recordsOf(reader, { stream, partition, offset }, end)
  const offsets = new Map<string | undefined, number>()
  // This comes after the copy was described, or the copy's latest records would look as if the source had removed them.
  const source = await describeSource()
  const start = Math.max(copy.start, source.start)
  const theirs = read(search.from, start, Math.min(copy.end, source.end))
  let other = (await theirs.next()).value
  for await (const record of read(ours, start, copy.end)) {
    signal.throwIfAborted()
    while (other !== undefined && other.offset < record.offset) other = (await theirs.next()).value
    if (record.key !== undefined && !isTombstone(record) && other?.offset !== record.offset)
      offsets.set(keyOf(record), Number(record.offset))
    else offsets.delete(keyOf(record))
  }
  for (let round = 1, from = copy.end; offsets.size > 0; round++) {
    signal.throwIfAborted()
    if (round > rounds.countMax)
      throw new RoundhouseError('NOT_READY', {
        why: `${stream}/${partition} grows faster than it can be read`,
      })
    const { end } = await describeSource()
    const startedMs = performance.now()
    for await (const record of read(search.from, from, end)) {
      signal.throwIfAborted()
      if (offsets.delete(keyOf(record)) && offsets.size === 0) break
    }
    from = Math.max(from, end)
    if (round >= rounds.countMin && performance.now() - startedMs <= rounds.lastMsMax) break
  }
  // The copy's own compaction can have removed a value and its tombstone while it was read.
  for (const offset of offsets.values()) {
    const value = await firstRecord(ours, { stream, partition, offset }, offset + 1).catch(error =>
      hasCode(error, 'OFFSET_OUT_OF_RANGE') ? undefined : Promise.reject(error),
    )
    if (value !== undefined) return true
  }
  return false
}
