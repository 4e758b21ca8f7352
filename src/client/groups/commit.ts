/** The argument of `consumer.commit`. */
import type { Offsets } from './member.ts'

interface RecordPosition {
  readonly partition: number
  readonly offset: number
}

/** Processed records, or the next offset to read by partition. Committing a record also commits all records before it. */
export type Committable = RecordPosition | readonly RecordPosition[] | Readonly<Record<number, number>>

const isIndex = (value: unknown): value is number => Number.isSafeInteger(value) && (value as number) >= 0

/** `deliveredTo` returns the position that the consumer has reached in a partition. Throws TypeError and RangeError. */
export function offsetsToCommit(through: Committable, deliveredTo: (partition: number) => number): Offsets {
  const offsets = new Map<number, number>()
  for (const [partition, next] of positionsIn(through)) {
    if (!isIndex(partition) || !isIndex(next))
      throw new TypeError('commit: expected a record, an array of records, or offsets by partition')
    // The group would skip the records in between without a trace.
    if (next > deliveredTo(partition))
      throw new RangeError(
        `commit: this consumer has not delivered offset ${next - 1} of partition ${partition}`,
      )
    offsets.set(partition, Math.max(next, offsets.get(partition) ?? 0))
  }
  return offsets
}

function positionsIn(through: unknown): (readonly [partition: unknown, next: unknown])[] {
  const after = (record: Partial<RecordPosition> | null) =>
    [record?.partition, isIndex(record?.offset) ? record.offset + 1 : null] as const
  if (Array.isArray(through)) return through.map(after)
  if (typeof through !== 'object' || through === null || through instanceof Map) return [[null, null]]
  if ('offset' in through) return [after(through as RecordPosition)]
  return Object.entries(through).map(([partition, next]) => [Number(partition), next])
}
