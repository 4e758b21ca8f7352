/**
 * Finds the newest records of a stream. Timestamps never decrease within a partition, so each partition is read backward from
 * its end, and only while its next record could still be among the newest.
 */
import type { ShownRecord } from './seek.ts'

export const tailRecords = 100
/** A browser has six connections to a node, and the cluster view takes one. */
const readsAtOnce = 5
const firstOffsetsMin = 10
/** Each read of a partition doubles in size. This ends the search in one that compaction has left nearly empty. */
const offsetsAtOnceMax = 4_096

/** The offsets of a partition that have not been read. */
export interface Unread {
  readonly partition: number
  readonly start: number
  readonly end: number
  /** Upper bounds for the number of their records, and for their timestamps. */
  readonly records: number
  readonly lastMs: number
}

/** It may return fewer than `max` records, but returns none only at the end of the partition. */
export type Read = (partition: number, from: number, max: number) => Promise<readonly ShownRecord[]>

/** Returns the newest among `known` and the unread records, newest first, and the ranges that it has left unread. */
export async function newestRecords(
  known: readonly ShownRecord[],
  unread: readonly Unread[],
  read: Read,
): Promise<{ readonly records: readonly ShownRecord[]; readonly left: readonly Unread[] }> {
  const active = unread.filter(({ start, end }) => start < end)
  const step = Math.max(firstOffsetsMin, Math.ceil(tailRecords / active.length))
  const ranges = active.map(range => ({ ...range, step }))
  let records = known
  const readEnd = async (range: (typeof ranges)[number]) => {
    const from = range.records <= range.step ? range.start : Math.max(range.start, range.end - range.step)
    const found = await readRange(read, range.partition, from, range.end, range.step)
    range.end = from
    range.step *= 2
    range.records -= found.length
    if (found.length > 0) range.lastMs = Date.parse(found[0]!.timestamp)
    records = [...records, ...found].sort((a, b) => newestFirst(rankOf(a), rankOf(b))).slice(0, tailRecords)
  }
  for (;;) {
    const last = records[tailRecords - 1]
    const next = ranges
      .filter(({ start, end, step }) => start < end && step <= offsetsAtOnceMax)
      .filter(range => last === undefined || newestFirst(bestRankOf(range), rankOf(last)) < 0)
      .sort((a, b) => newestFirst(bestRankOf(a), bestRankOf(b)))
    if (next.length === 0) return { records, left: ranges }
    await Promise.all(next.slice(0, readsAtOnce).map(readEnd))
  }
}

async function readRange(read: Read, partition: number, from: number, end: number, max: number) {
  const found: ShownRecord[] = []
  for (let at = from; at < end; ) {
    const page = await read(partition, at, Math.min(max, end - at))
    found.push(...page.filter(({ offset }) => offset < end))
    at = (page.at(-1)?.offset ?? end) + 1
  }
  return found
}

type Rank = readonly [timeMs: number, offset: number, partition: number]

const rankOf = (record: ShownRecord): Rank => [Date.parse(record.timestamp), record.offset, record.partition]
const bestRankOf = ({ lastMs, end, partition }: Unread): Rank => [lastMs, end - 1, partition]
const newestFirst = (a: Rank, b: Rank) => b[0] - a[0] || b[1] - a[1] || b[2] - a[2]
