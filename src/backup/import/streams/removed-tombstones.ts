/** Finds out whether the source has removed a tombstone that the copy of a partition still needs. */
import type { Record } from '../../../base/gen/log/v1/log.ts'
import type { StreamReader, StreamSides } from './ports.ts'
import { isTombstone, readerOf, recordsOf } from './reads.ts'

interface Search extends StreamSides {
  readonly stream: string
  readonly partition: number
  readonly signal: AbortSignal
}

interface Offsets {
  /** Both sides have the offsets from here on. */
  readonly start: number
  /** The offset after the copy's last record. */
  readonly copyEnd: number
  sourceEnd(): Promise<number>
}

/** A record that supersedes another can itself be superseded while the source is read, so its end is read this often. */
const roundsMax = 3

/**
 * Compaction keeps the latest record of each key, unless that is an old tombstone. So each value that only the copy has must be
 * followed by a record with its key. Returns null if one is not, and otherwise the offsets of the tombstones among them that are not
 * copied yet.
 *
 * It holds only the keys of such values in memory.
 */
export async function neededOffsets(search: Search, offsets: Offsets): Promise<number[] | null> {
  const { stream, partition, signal } = search
  const read = (reader: StreamReader, offset: number, end: number) =>
    recordsOf(reader, { stream, partition, offset }, end)
  const keyOf = ({ key }: Record) => key?.toString('latin1')
  const superseded = new Set<string | undefined>()
  const theirs = read(search.from, offsets.start, Math.min(offsets.copyEnd, await offsets.sourceEnd()))
  let other = (await theirs.next()).value
  for await (const record of read(readerOf(search.target), offsets.start, offsets.copyEnd)) {
    signal.throwIfAborted()
    while (other !== undefined && other.offset < record.offset) other = (await theirs.next()).value
    const isValue = record.key !== undefined && !isTombstone(record)
    if (isValue && other?.offset !== record.offset) superseded.add(keyOf(record))
    else superseded.delete(keyOf(record))
  }
  const needed: number[] = []
  for (let round = 0, from = offsets.copyEnd; round < roundsMax && superseded.size > 0; round++) {
    const end = await offsets.sourceEnd()
    for await (const record of read(search.from, from, end)) {
      signal.throwIfAborted()
      if (superseded.delete(keyOf(record)) && isTombstone(record)) needed.push(Number(record.offset))
      if (superseded.size === 0) break
    }
    from = Math.max(from, end)
  }
  return superseded.size === 0 ? needed : null
}
