/** Finds out whether the source has removed a tombstone that the copy of a partition needs. */
import { notReady } from '../../../base/errors.ts'
import { Fingerprints } from '../follow/fingerprints.ts'
import type { Search, StreamReader } from './ports.ts'
import { isTombstone, type Range, readerOf, recordsOf } from './reads.ts'

/**
 * A record that supersedes another can itself be superseded while the source is read. So its new records are read this often,
 * and until that takes little time.
 */
const rounds = { countMin: 3, countMax: 20, lastMsMax: 1_000 }
/** The keys of one pass, which take 8 MiB. */
const passKeysMax = 750_000

/**
 * Compaction keeps the latest record of each key, unless that is an old tombstone. So each value that only the copy has must be
 * followed by a record with its key. One pass looks for the keys of at most `keysMax` such values, and the next one continues.
 */
export async function lacksTombstone(
  { stream, partition, signal, from, target }: Search,
  copy: Range,
  describeSource: () => Promise<Range>,
  keysMax = passKeysMax,
): Promise<boolean> {
  const ours = readerOf(target)
  async function* read(reader: StreamReader, offset: number, end: number) {
    for await (const record of recordsOf(reader, { stream, partition, offset }, end)) {
      signal.throwIfAborted()
      if (record.key !== undefined)
        yield { key: record.key, offset: Number(record.offset), isValue: !isTombstone(record) }
    }
  }
  for (let next = copy.start; next < copy.end; ) {
    // This comes after the copy was described, or the copy's latest records would look as if the source had removed them.
    const source = await describeSource()
    const start = Math.max(next, source.start)
    const keys = new Fingerprints()
    const theirs = read(from, start, Math.min(copy.end, source.end))
    let other = (await theirs.next()).value
    next = copy.end
    for await (const { key, offset, isValue } of read(ours, start, copy.end)) {
      while (other && other.offset < offset && offset < next) other = (await theirs.next()).value
      keys.delete(key)
      if (!isValue || other?.offset === offset || offset >= next) continue
      if (keys.size < keysMax) keys.add(key)
      else next = offset
    }
    for (let round = 1, offset = copy.end; keys.size > 0; round++) {
      if (round > rounds.countMax) throw notReady(`${stream}/${partition} grows faster than it can be read`)
      const { end } = await describeSource()
      const startedMs = performance.now()
      for await (const { key } of read(from, offset, end)) {
        keys.delete(key)
        if (keys.size === 0) break
      }
      offset = Math.max(offset, end)
      if (round >= rounds.countMin && performance.now() - startedMs <= rounds.lastMsMax) break
    }
    // The copy's own compaction can have removed a value and its tombstone while it was read.
    for await (const { key } of keys.size > 0 ? read(ours, start, next) : []) if (keys.has(key)) return true
  }
  return false
}
