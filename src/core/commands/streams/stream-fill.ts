/**
 * Copies a partition whose gaps are aborted records. A log cannot have gaps, and STREAM.PLACE would move all of it into rows,
 * so each missing offset gets a *filler*: an empty record that is aborted in the entry that appends it.
 */
import { invalid, RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, emptyBytes, fromUtf8 } from '../../../base/lib/bytes.ts'
import { type Packed, pack } from '../../../base/lib/packed.ts'
import type { OffsetRange } from '../../keyspace/streams/offset-ranges.ts'
import { encodeRecord } from '../../keyspace/streams/record.ts'
import { write } from '../command.ts'
import { count } from '../shared/replies.ts'
import { amountOf, partitionOf, partitionUsage } from '../shared/stream-arguments.ts'
import { packedOf } from './stream-batch.ts'
import { checkCopiedRun } from './stream-copy.ts'

/** The most fillers of one entry. */
export const fillersPerEntry = 50_000
/** The most of one copy, which bounds the disk space that a small request can take. */
const fillersPerCopy = 100_000_000

const usage = `${partitionUsage} offset fillers time records [fillers time records …]`
const filler = encodeRecord({ value: emptyBytes, key: null, headers: [], type: 0 })

export const streamFill = write({
  name: 'STREAM.FILL',
  summary: 'Like STREAM.COPY.COMPRESSED, with aborted records in front of each run',
  usage,
  isInternal: true,
  isRouted: true,
  mayBeAtomic: false,
  bundles: 'values',
  check(args) {
    if (args.length % 3 !== 1) throw new RoundhouseError('WRONG_ARITY', { command: 'STREAM.FILL', usage })
    partitionOf(args)
    amountOf(args[3]!, 'offset')
    let total = 0
    for (const { fillers, run } of stepsOf(args)) {
      total += fillers
      if (run.length > 0) checkCopiedRun(run)
    }
    if (total > fillersPerEntry) throw invalid(`${total} fillers`, `at most ${fillersPerEntry}`)
  },
  run({ partitions }, args) {
    const [id, at] = [partitionOf(args), amountOf(args[3]!, 'offset')]
    const [timesMs, runs, gaps] = [[] as number[], [] as Packed[], [] as OffsetRange[]]
    let end = at
    const add = (timeMs: number, run: Packed) => {
      timesMs.push(timeMs)
      runs.push(run)
      end += run.count
    }
    for (const { fillers, timeMs, run } of stepsOf(args)) {
      if (fillers > 0) {
        gaps.push({ from: end, to: end + fillers })
        add(timeMs, pack(new Array<Bytes>(fillers).fill(filler)))
      }
      if (run.length > 0) add(timeMs, packedOf(run))
    }
    partitions.copy(id, args[0]!, at, timesMs, runs)
    for (const gap of gaps) partitions.hide(id, gap)
    return count(end)
  },
})

function* stepsOf(args: readonly Bytes[]): Generator<{ fillers: number; timeMs: number; run: Bytes }> {
  for (let i = 4; i < args.length; i += 3)
    yield {
      fillers: amountOf(args[i]!, 'fillers'),
      timeMs: amountOf(args[i + 1]!, 'time'),
      run: args[i + 2]!,
    }
}

/** The committed records among the offsets [from, to). */
export interface SparseCopy extends OffsetRange {
  readonly offsets: readonly number[]
  readonly timesMs: readonly number[]
  readonly records: readonly Bytes[]
}

/** Consecutive records with one timestamp. */
export interface CopiedRun {
  readonly offset: number
  readonly count: number
  readonly timeMs: number
  /** Packed records and compressed batches. */
  readonly packed: Bytes
}

/** The committed runs among the offsets [from, to). */
export interface RunsCopy extends OffsetRange {
  readonly runs: readonly CopiedRun[]
}

export function inRuns(
  { from, to, offsets, timesMs, records }: SparseCopy,
  packRun: (records: readonly Bytes[]) => Bytes,
): RunsCopy {
  // A compressed batch must not span a gap, and its records share a timestamp.
  const starts = [...offsets.keys()].filter(
    i => timesMs[i] !== timesMs[i - 1] || offsets[i] !== offsets[i - 1]! + 1,
  )
  const runs = starts.map((first, i) => {
    const run = records.slice(first, starts[i + 1])
    return { offset: offsets[first]!, count: run.length, timeMs: timesMs[first]!, packed: packRun(run) }
  })
  return { from, to, runs }
}

/** Returns what follows the partition in each STREAM.FILL that the copy needs. Throws INVALID_ARGUMENT. */
export function fillArguments({ from, to, runs }: RunsCopy): Bytes[][] {
  const missing = runs.reduce((left, run) => left - run.count, to - from)
  if (missing > fillersPerCopy)
    throw invalid(`copy with ${missing} aborted records`, `at most ${fillersPerCopy}`)
  const text = (number: number) => fromUtf8(String(number))
  const calls = [[text(from)]]
  let [next, left] = [from, fillersPerEntry]
  // The last run fills the offsets after the last record. With a time of 0, these fillers take the timestamp of that record, so
  // they do not raise the timestamp of the record that is copied next.
  for (const { offset, count, timeMs, packed } of [
    ...runs,
    { offset: to, count: 0, timeMs: 0, packed: emptyBytes },
  ]) {
    if (offset < next || offset + count > to)
      throw invalid(`offset ${offset}`, `ascending offsets from ${from}, and below the end offset ${to}`)
    for (; offset - next > left; left = fillersPerEntry) {
      calls.at(-1)!.push(text(left), text(timeMs), emptyBytes)
      next += left
      calls.push([text(next)])
    }
    calls.at(-1)!.push(text(offset - next), text(timeMs), packed)
    left -= offset - next
    next = offset + count
  }
  return calls
}
