/** The argument of `consumer.commit` and of a transaction's `commitOffsets`. */
import { isIndex, isPlainObject, type Positions, parsePositionKey } from '../streams/consume-options.ts'
import type { Source } from '../streams/source.ts'
import type { GroupOffset } from './member.ts'

export interface RecordPosition {
  /** A consumer of one stream does not need it. */
  readonly stream?: string | undefined
  readonly partition: number
  readonly offset: number
}

/** Processed records, or the next offsets to read. Committing a record also commits all records before it. */
export type Committable = RecordPosition | readonly RecordPosition[] | Positions

export interface CommittedRange extends GroupOffset {
  /** The lowest offset among the given records. */
  readonly first: number
}

type Given = readonly [stream: unknown, partition: unknown, next: unknown]

/** `isList` says whether the keys of positions name their streams. Throws TypeError and RangeError. */
export function offsetsToCommit(
  through: unknown,
  sources: ReadonlyMap<string, Source>,
  isList: boolean,
): CommittedRange[] {
  const ranges = new Map<string, CommittedRange>()
  const [only] = sources.size === 1 ? sources.keys() : []
  for (const [stream = only, partition, next] of positionsIn(through, isList)) {
    if (typeof stream !== 'string' || !isIndex(partition) || !isIndex(next))
      throw new TypeError("commit: expected a record, an array of records, or a consumer's positions")
    const source = sources.get(stream)
    // The group would skip the records in between without a trace.
    if (source === undefined || next > source.deliveredTo(partition))
      throw new RangeError(
        `commit: this consumer has not delivered offset ${next - 1} of partition ${partition} of ${stream}`,
      )
    const key = `${source.id} ${partition}`
    const { first = next - 1, offset = next } = ranges.get(key) ?? {}
    ranges.set(key, {
      streamId: source.id,
      partition,
      first: Math.min(first, next - 1),
      offset: Math.max(offset, next),
    })
  }
  return [...ranges.values()]
}

export const isRecords = (given: unknown): boolean =>
  Array.isArray(given) || (isPlainObject(given) && typeof given.offset === 'number')

function positionsIn(through: unknown, isList: boolean): Given[] {
  const after = (record: Partial<RecordPosition> | null): Given => [
    record?.stream,
    record?.partition,
    isIndex(record?.offset) ? record.offset + 1 : null,
  ]
  if (isRecords(through)) return ([through].flat() as RecordPosition[]).map(after)
  if (!isPlainObject(through)) return [after(null)]
  return Object.entries(through).map(([key, next]) => {
    const [stream, partition] = parsePositionKey(key, isList) ?? []
    return [stream, partition, next]
  })
}
