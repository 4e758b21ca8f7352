/**
 * Stores a partition's records in separate files, by offset range. Records never change, so the next backup reuses these
 * files and writes only the records appended since. A short remainder stays in the shard's file until it has grown.
 */

import { sha256Hex } from '../../base/lib/digest.ts'
import type { DumpedPartition, DumpedRecord } from '../dump/dump.ts'
import type { Pace } from '../dump/pace.ts'
import type { Storage } from '../objects/storage.ts'
import { takeOver } from './checks.ts'
import type { RangeEntry } from './manifest.ts'
import { writeLines } from './shard-file.ts'

/** The size of the lines in one file. If retention has deleted part of a range, the rest is written again. */
export const rangeChars = { min: 256 * 1024, max: 16 * 1024 * 1024 }

export interface RangeRun {
  readonly storage: Storage
  readonly signal: AbortSignal
  readonly pace: Pace
  /** The ranges of the same shard in an earlier backup. */
  readonly earlier: { readonly storage: Storage; readonly ranges: readonly RangeEntry[] } | null
}

/** Returns the ranges in offset order. Records between them belong in the shard's file. */
export async function writeRanges(partition: DumpedPartition, run: RangeRun): Promise<RangeEntry[]> {
  const ranges: RangeEntry[] = []
  let next = partition.start
  const writeUpTo = async (end: number) => {
    while (isLong(partition.lines(next, end))) {
      ranges.push(await writeRange(partition, next, end, run))
      next = ranges.at(-1)!.to
    }
  }
  for (const old of run.earlier?.ranges ?? []) {
    if (!isOf(old, partition) || !(await takeOver(run.earlier!.storage, old, run.storage, run.signal)))
      continue
    await writeUpTo(old.from)
    ranges.push(old)
    next = old.to
    await run.pace(0)
  }
  await writeUpTo(partition.end)
  return ranges
}

function isOf(range: RangeEntry, { streamId, partition, start, end, lines }: DumpedPartition): boolean {
  if (range.stream_id !== streamId || range.partition !== partition) return false
  if (range.from < start || range.to > end) return false
  // `recover --unsafe` can lose records. Their offsets are then reused, with later timestamps.
  const [last] = lines(range.to - 1, range.to)
  return last !== undefined && digestOf(last.line) === range.last
}

function isLong(lines: Iterable<DumpedRecord>): boolean {
  let chars = 0
  for (const { line } of lines) {
    chars += line.length
    if (chars >= rangeChars.min) return true
  }
  return false
}

async function writeRange(
  { streamId, partition, lines }: DumpedPartition,
  from: number,
  end: number,
  { storage, signal, pace }: RangeRun,
): Promise<RangeEntry> {
  let [to, aborted, chars, last] = [from, 0, 0, '']
  function* some(): Generator<string> {
    for (const { offset, line } of lines(from, end)) {
      yield line
      last = line
      aborted += offset - to
      to = offset + 1
      chars += last.length
      if (chars >= rangeChars.max) return
    }
  }
  const file = `records-${streamId}-${partition}-${from}.jsonl.gz`
  const written = await writeLines(storage, file, some(), signal, pace)
  return {
    ...written,
    stream_id: streamId,
    partition,
    from,
    to,
    ...(aborted > 0 && { aborted }),
    last: digestOf(last),
  }
}

const digestOf = (line: string) => sha256Hex(line, 16)
