/**
 * Records of a partition in files of their own, by ranges of offsets. A record never changes, so the next backup takes these files
 * as they are, and writes only what was appended since. A short rest stays in its shard's file until it has grown.
 */
import { createHash } from 'node:crypto'
import type { DumpedPartition } from '../dump/dump.ts'
import type { Pace } from '../dump/pace.ts'
import type { RangeEntry } from './manifest.ts'
import { takeOver, writeLines } from './shard-file.ts'

/** Of the lines of one file. Where retention has cut into a range, what is left of it is written anew. */
export const rangeChars = { min: 256 * 1024, max: 16 * 1024 * 1024 }

export interface RangeRun {
  readonly directory: string
  readonly signal: AbortSignal
  readonly pace: Pace
  /** Those of the same shard in an earlier backup. */
  readonly earlier: { readonly directory: string; readonly ranges: readonly RangeEntry[] } | null
}

/** In the order of their offsets; there may be records between them. */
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
    if (!isOf(old, partition) || !(await takeOver(run.earlier!.directory, old, run.directory, run.signal)))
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
  // `recover --unsafe` may lose records, and their offsets are then given out again, with later times.
  const [last] = lines(range.to - 1, range.to)
  return digestOf(last!) === range.last
}

function isLong(lines: Iterable<string>): boolean {
  let chars = 0
  for (const { length } of lines) {
    chars += length
    if (chars >= rangeChars.min) return true
  }
  return false
}

async function writeRange(
  { streamId, partition, lines }: DumpedPartition,
  from: number,
  end: number,
  { directory, signal, pace }: RangeRun,
): Promise<RangeEntry> {
  let [to, chars, last] = [from, 0, '']
  function* some(): Generator<string> {
    for (last of lines(from, end)) {
      yield last
      to++
      chars += last.length
      if (chars >= rangeChars.max) return
    }
  }
  const file = `records-${streamId}-${partition}-${from}.jsonl.gz`
  const written = await writeLines(directory, file, some(), signal, pace)
  return { file, ...written, stream_id: streamId, partition, from, to, last: digestOf(last) }
}

const digestOf = (line: string) => createHash('sha256').update(line).digest('hex').slice(0, 16)
