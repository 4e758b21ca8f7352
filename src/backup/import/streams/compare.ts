/** Finds the differences between the streams and groups of a source and their copies. */
import { isDeepStrictEqual } from 'node:util'
import { parsePartitioner } from '../../../base/api/streams/partitioner.ts'
import { type Stream, StreamPartition } from '../../../base/gen/roundhouse/v1/streams.ts'
import type { Difference, Retry } from '../source.ts'
import { inKeyPasses } from './key-passes.ts'
import type { StreamSides } from './ports.ts'
import {
  catalogOf,
  describe,
  firstRecord,
  groupsOf,
  isTombstone,
  rangeOf,
  readerOf,
  recordsOf,
  retrying,
} from './reads.ts'
import { isSameRecord } from './same-record.ts'

export interface Comparison extends StreamSides {
  readonly retry: Retry
  isSelected(stream: string): boolean
  /** Whether a fence of the destination writes to the stream. */
  isFenced?(stream: string): boolean
  /** Runs for each record that is compared. */
  onRecord?(): void
}

export const howOf = (theirs: unknown, ours: unknown) =>
  ours === undefined ? 'missing' : theirs === undefined ? 'extra' : 'different'

export function paired<Item>(theirs: ReadonlyMap<string, Item>, ours: ReadonlyMap<string, Item>) {
  const names = new Set([...theirs.keys(), ...ours.keys()])
  return Array.from(names, name => [name, theirs.get(name), ours.get(name)] as const)
}

export async function* streamDifferences(given: Comparison): AsyncGenerator<Difference> {
  const sides = { ...given, from: retrying(given.from, given.retry) }
  const { from, target, isSelected } = sides
  const catalog = await catalogOf(target)
  const isCopied = ({ name }: Stream) => name !== catalog.auditStream && isSelected(name)
  const theirs = (await from.list()).filter(isCopied)
  const ours = catalog.streams.filter(isCopied)
  const byName = (streams: readonly Stream[]) => new Map(streams.map(each => [each.name, each]))
  for (const [name, one, other] of paired(byName(theirs), byName(ours))) {
    const about = { kind: 'stream', name: Buffer.from(name), how: howOf(one, other) } as const
    if (one === undefined || other === undefined) yield about
    else for await (const detail of streamDetails(sides, one, other)) yield { ...about, detail }
  }
  for (const [group, one, other] of paired(await from.groups(theirs), await groupsOf(target, ours))) {
    const about = { kind: 'group', name: Buffer.from(group, 'latin1'), how: howOf(one, other) } as const
    if (one === undefined || other === undefined) yield about
    else
      for (const [at, their, our] of paired(one, other))
        if (!isDeepStrictEqual(their, our)) yield { ...about, detail: `its offset in ${at}` }
  }
}

async function* streamDetails(sides: Comparison, theirs: Stream, ours: Stream) {
  const isFenced = sides.isFenced?.(ours.name) ?? false
  const settingsOf = (stream: Stream) => ({
    // A fence adds partitions until its stream has one in every shard.
    'number of partitions': isFenced ? Math.min(stream.partitions, theirs.partitions) : stream.partitions,
    partitioner: parsePartitioner(stream.partitioner),
    'Kafka configs': stream.kafkaConfigs,
    'retention or compaction': [stream.retentionMs, stream.retentionBytes, stream.compactAfterMs],
  })
  const settings = (stream: Stream) => new Map(Object.entries(settingsOf(stream)))
  for (const [name, one, other] of paired(settings(theirs), settings(ours)))
    if (!isDeepStrictEqual(one, other)) yield `its ${name}`
  const { partitions: ranges } = await sides.from.describe(ours.name)
  for (const copy of (await describe(sides.target, ours.name)).partitions) {
    const range = ranges[copy.partition] ?? StreamPartition.fromPartial({ partition: copy.partition })
    const [theirText, ourText] = [range, copy].map(rangeOf).map(({ start, end }) => `${start} to ${end}`)
    const { stable, logEnd } = rangeOf(range)
    if (stable < logEnd)
      yield `partition ${copy.partition} has an open Kafka transaction at offset ${stable} of the source`
    // Retention moves the end past aborted records.
    const isEmptied =
      [range, copy].some(({ startOffset }) => Number(startOffset) === stable) &&
      rangeOf(copy).stable === stable
    // The end that Kafka reports follows its aborted records and markers.
    const endsAlike = copy.endOffset === range.endOffset || rangeOf(copy).stable === Number(range.endOffset)
    const isAlike = (endsAlike || isEmptied) && (await startsAlike(sides, theirs, range, copy))
    if (!isAlike) yield `partition ${copy.partition} has offsets ${ourText} instead of ${theirText}`
    // The records of producers that have moved follow the copied ones, which are still compared.
    if (!isAlike && copy.endOffset <= range.endOffset) continue
    const offset = await differingRecord(
      sides,
      theirs,
      range,
      isAlike ? copy : { ...copy, endOffset: range.endOffset },
    )
    if (offset !== undefined) yield `record ${offset} of partition ${copy.partition}`
  }
}

/** Each cluster applies the retention at its own moments, but the copy may lack only records that are due. */
async function startsAlike(
  { from }: Comparison,
  stream: Stream,
  range: StreamPartition,
  { startOffset }: StreamPartition,
) {
  const { name, retentionMs, retentionBytes } = stream
  if (startOffset === range.startOffset || retentionBytes !== undefined) return true
  if (retentionMs === undefined || startOffset < range.startOffset) return retentionMs !== undefined
  const lacking = startOffset < range.endOffset ? startOffset : range.endOffset
  const at = { stream: name, partition: range.partition, offset: Number(range.startOffset) }
  // The offsets of aborted records have no age in the copy if no record precedes them, so its retention removes them at once.
  if ((await firstRecord(from, at, Number(lacking))) === undefined) return true
  const last = await firstRecord(from, { ...at, offset: Number(lacking) - 1 }, Number(range.endOffset))
  // Kafka has no time of the append, and its retention uses the producer's.
  return (
    last !== undefined && (last.timestampMs || (last.producerTimestampMs ?? 0n)) + retentionMs <= Date.now()
  )
}

/** Each cluster compacts at its own moments, so a compacted partition must only end with the same record for each key. */
function differingRecord(
  sides: Comparison,
  { name, compactAfterMs }: Stream,
  range: StreamPartition,
  copy: StreamPartition,
) {
  const isCompacted = compactAfterMs !== undefined
  const offset = Math.max(Number(range.startOffset), Number(copy.startOffset))
  const at = { stream: name, partition: range.partition, offset }
  let passes = 0
  // A key's state is the offset of its value in the source and in the copy, or undefined for a side that has none.
  return inKeyPasses<(bigint | undefined)[], bigint>(async (update, latest) => {
    const isFirstPass = passes++ === 0
    const theirs = recordsOf(sides.from, at, Number(range.endOffset))
    const ours = recordsOf(readerOf(sides.target), at, Number(copy.endOffset))
    let [one, other] = [(await theirs.next()).value, (await ours.next()).value]
    while (one !== undefined || other !== undefined) {
      const record = other === undefined || (one !== undefined && one.offset < other.offset) ? one! : other
      const [inSource, inCopy] = [one?.offset === record.offset, other?.offset === record.offset]
      const { key } = record
      // A source that is no longer compacted can still have gaps where the copy has records.
      if (inSource && inCopy ? !isSameRecord(one!, other!) : key === undefined || (inSource && !isCompacted))
        return record.offset
      const offset = isTombstone(record) ? undefined : record.offset
      if (key !== undefined)
        update(key, ([their, our] = []) =>
          inSource && !isCompacted ? undefined : [inSource ? offset : their, inCopy ? offset : our],
        )
      if (isFirstPass) sides.onRecord?.()
      if (inSource) one = (await theirs.next()).value
      if (inCopy) other = (await ours.next()).value
    }
    const [their, our] = latest().find(([their, our]) => their !== our) ?? []
    return their ?? our
  })
}
