/**
 * Reads a partition of one replica from every offset, in each way and with limits that end inside batches. All must agree with
 * one read of everything, which the clients have checked (batches.ts).
 */

import type { Bytes } from '../../src/base/lib/bytes.ts'
import type { Prng } from '../../src/base/lib/prng.ts'
import { Slices } from '../../src/base/lib/slices.ts'
import { Keyspace } from '../../src/core/keyspace/keyspace.ts'
import type { RowStore } from '../../src/core/keyspace/rows/row-store.ts'
import { keepAll } from '../../src/core/keyspace/streams/compacted.ts'
import { expandRun } from '../../src/core/keyspace/streams/expand.ts'
import type { PartitionId, Partitions, Records } from '../../src/core/keyspace/streams/partitions.ts'

const all = Number.POSITIVE_INFINITY
/** The first offsets, which are next to trimmed records. */
const offsetsMax = 40

export function expanded(stored: readonly Bytes[]): Bytes[] {
  return expandRun({ from: 0, to: all, items: Slices.of(stored) }, 0, all, all).views()
}

/** The partition must have no keys. Returns what is wrong, or null. */
export function wrongReadOf(rows: RowStore, id: PartitionId, random: Prng): string | null {
  const { partitions } = new Keyspace(rows)
  const { start = 0, end = 0 } = partitions.find(id) ?? {}
  const records = recordsOf(partitions, id, start, Math.min(end, start + 2 * offsetsMax))
  const differs = (record: Bytes, offset: number) =>
    offset < start ||
    (offset - start < records.length && Buffer.compare(record, records[offset - start]!) !== 0)
  for (let from = start; from < Math.min(end, start + offsetsMax); from++) {
    const [countMax, bytesMax] = [1 + random.below(20), random.below(2_000)]
    const what = `of ${countMax} records and ${bytesMax} bytes at ${from} of [${start}, ${end})`
    const read = partitions.read(id, from, countMax, bytesMax)
    const { length, bytes } = read.records
    if (length === 0 || length > countMax || (length > 1 && bytes > bytesMax))
      return `a read ${what} returns ${length} records and ${bytes} bytes`
    for (const [kind, found] of [
      ['read', read],
      ['fetch', partitions.read(id, from, countMax, bytesMax, true)],
    ] as const) {
      const numbered = withOffsets(found, from)
      const wrong = numbered.find(([offset, record]) => differs(record, offset))
      if (wrong !== undefined) return `a ${kind} ${what} returns a wrong or trimmed record at ${wrong[0]}`
      if (!numbered.some(([offset]) => offset === from)) return `a ${kind} ${what} lacks its first record`
    }
  }
  const step = partitions.nextStep(id, { ...keepAll, supersededMs: Number.MAX_SAFE_INTEGER })
  const isWrong = step.records.some((record, i) => differs(record, step.offsets[i]!))
  return isWrong || step.to > end || step.records.length !== step.to - step.from
    ? `a compaction of [${step.from}, ${step.to}) would store other records than it removes`
    : null
}

function recordsOf(partitions: Partitions, id: PartitionId, from: number, to: number): Bytes[] {
  const records: Bytes[] = []
  for (let next = from; next < to; next = from + records.length)
    records.push(...partitions.read(id, next, all, all).records.views())
  return records
}

function withOffsets(
  { records, offsets }: Records,
  from: number,
): (readonly [offset: number, record: Bytes])[] {
  return records
    .views()
    .flatMap((item, i) =>
      expanded([item]).map((record, at) => [(offsets?.[i] ?? from + i) + at, record] as const),
    )
}
