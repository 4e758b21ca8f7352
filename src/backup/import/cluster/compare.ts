/** Finds the differences between two clusters in everything other than keys. */
import { isDeepStrictEqual } from 'node:util'
import { parsePartitioner } from '../../../base/api/streams/partitioner.ts'
import type { Record } from '../../../base/gen/log/v1/log.ts'
import { type Stream, StreamPartition } from '../../../base/gen/roundhouse/v1/streams.ts'
import type { FenceLine } from '../../format/lines.ts'
import type { Filter } from '../../restore/filter.ts'
import type { Difference } from '../source.ts'
import type { Cluster, Sides } from '../streams/ports.ts'
import { consume, describe, rangeOf } from '../streams/reads.ts'
import { catalogOf, fencesOf, groupsOf, idsOf, namespacesOf, objectsOf } from './reads.ts'
import { deletionSettings } from './streams.ts'

const howOf = (theirs: unknown, ours: unknown) =>
  ours === undefined ? 'missing' : theirs === undefined ? 'extra' : 'different'

export async function* differences(sides: Sides, filter: Filter): AsyncGenerator<Difference> {
  const { source, target } = sides
  const catalog = await catalogOf(target)
  const isCopied = ({ name }: Stream) => name !== catalog.auditStream && filter.stream(name) !== null
  const theirs = (await catalogOf(source)).streams.filter(isCopied)
  const ours = catalog.streams.filter(isCopied)
  const fences = await fencesOf(target)
  const byName = (streams: readonly Stream[]) => new Map(streams.map(each => [each.name, each]))
  for (const [name, one, other] of paired(byName(theirs), byName(ours))) {
    const about = { kind: 'stream', name: Buffer.from(name), how: howOf(one, other) } as const
    const isFenced = fences.some(({ events }) => events === name)
    if (one === undefined || other === undefined) yield about
    else for await (const detail of streamDetails(sides, one, other, isFenced)) yield { ...about, detail }
  }
  for (const [group, one, other] of paired(await groupsOf(source, theirs), await groupsOf(target, ours))) {
    const about = { kind: 'group', name: Buffer.from(group, 'latin1'), how: howOf(one, other) } as const
    if (one === undefined || other === undefined) yield about
    else
      for (const [at, their, our] of paired(one, other))
        if (!isDeepStrictEqual(their, our)) yield { ...about, detail: `its offset in ${at}` }
  }
  for (const name of filter.hasAllKeys ? await namespacesOf(source, target) : []) {
    const namespace = Buffer.from(name, 'latin1')
    for await (const page of differingObjects(sides, namespace))
      for (const { id, how } of page) yield { kind: 'geo object', name: id, how, detail: `in ${namespace}` }
  }
  if (!filter.isAll) return
  const byFence = (lines: readonly FenceLine[]) =>
    new Map(lines.map(each => [JSON.stringify([each.namespace, each.fence]), each]))
  for (const [, one, other] of paired(byFence(await fencesOf(source)), byFence(fences)))
    if (!isDeepStrictEqual(one, other))
      yield { kind: 'fence', name: Buffer.from((one ?? other)!.fence), how: howOf(one, other) }
}

function paired<Item>(theirs: ReadonlyMap<string, Item>, ours: ReadonlyMap<string, Item>) {
  const names = new Set([...theirs.keys(), ...ours.keys()])
  return Array.from(names, name => [name, theirs.get(name), ours.get(name)] as const)
}

export async function* differingObjects({ source, target }: Sides, namespace: Buffer) {
  for (const side of [source, target])
    for await (const ids of idsOf(side, namespace)) {
      const [theirs, ours] = await Promise.all([source, target].map(each => objectsOf(each, namespace, ids)))
      const page = ids.map((id, i) => ({ id, how: howOf(theirs![i], ours![i]) }) as const)
      yield page.filter(({ how }, i) => theirs![i] !== ours![i] && (how === 'extra') === (side === target))
    }
}

async function* streamDetails(sides: Sides, theirs: Stream, ours: Stream, isFenced: boolean) {
  const settingsOf = (stream: Stream) => ({
    // A fence adds partitions until its stream has one in every shard.
    'number of partitions': isFenced ? Math.min(stream.partitions, theirs.partitions) : stream.partitions,
    partitioner: parsePartitioner(stream.partitioner),
    'Kafka configs': stream.kafkaConfigs,
    'retention or compaction': deletionSettings(stream),
  })
  const settings = (stream: Stream) => new Map(Object.entries(settingsOf(stream)))
  for (const [name, one, other] of paired(settings(theirs), settings(ours)))
    if (!isDeepStrictEqual(one, other)) yield `its ${name}`
  const { partitions: ranges } = await describe(sides.source, ours.name)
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
    if (
      (copy.endOffset !== range.endOffset && !isEmptied) ||
      !(await startsAlike(sides, theirs, range, copy))
    ) {
      yield `partition ${copy.partition} has offsets ${ourText} instead of ${theirText}`
      continue
    }
    const offset = await differingRecord(sides, theirs, copy.startOffset > range.startOffset ? copy : range)
    if (offset !== undefined) yield `record ${offset} of partition ${copy.partition}`
  }
}

/** Each cluster applies the retention at its own moments, but the copy may lack only records that are due. */
async function startsAlike(
  { source }: Sides,
  stream: Stream,
  range: StreamPartition,
  { startOffset }: StreamPartition,
) {
  const { name, retentionMs, retentionBytes } = stream
  if (startOffset === range.startOffset || retentionBytes !== undefined) return true
  if (retentionMs === undefined || startOffset < range.startOffset) return retentionMs !== undefined
  const lacking = startOffset < range.endOffset ? startOffset : range.endOffset
  if (lacking === range.startOffset) return true
  const { value: last } = await recordsOf(source, name, { ...range, startOffset: lacking - 1n }).next()
  return last !== undefined && last.timestampMs + retentionMs <= Date.now()
}

/** Each cluster compacts at its own moments, so a compacted partition must only end with the same record for each key. */
async function differingRecord(sides: Sides, { name, compactAfterMs }: Stream, range: StreamPartition) {
  const isCompacted = compactAfterMs !== undefined
  const [theirs, ours] = [recordsOf(sides.source, name, range), recordsOf(sides.target, name, range)]
  /** By key: the offset of its value in the source and in the copy, or undefined if it has none. */
  const latest = new Map<string, (bigint | undefined)[]>()
  let [one, other] = [(await theirs.next()).value, (await ours.next()).value]
  while (one !== undefined || other !== undefined) {
    const record = other === undefined || (one !== undefined && one.offset < other.offset) ? one! : other
    const [inSource, inCopy] = [one?.offset === record.offset, other?.offset === record.offset]
    const key = record.key?.toString('latin1')
    // A source that is no longer compacted can still have gaps where the copy has records.
    if (inSource && inCopy ? one!.crc !== other!.crc : key === undefined || (inSource && !isCompacted))
      return record.offset
    if (key !== undefined && (isCompacted || !inSource || latest.has(key))) {
      const offset = (record.isNull ?? record.value.length === 0) ? undefined : record.offset
      const [their, our] = latest.get(key) ?? []
      latest.set(key, [inSource ? offset : their, inCopy ? offset : our])
    }
    if (inSource) one = (await theirs.next()).value
    if (inCopy) other = (await ours.next()).value
  }
  for (const [their, our] of latest.values()) if (their !== our) return their ?? our
  return undefined
}

async function* recordsOf(
  cluster: Cluster,
  stream: string,
  range: StreamPartition,
): AsyncGenerator<Record, undefined> {
  const { partition, startOffset, endOffset } = range
  for (let offset = startOffset; offset < endOffset; ) {
    const records = await consume(cluster, { stream, partition, offset, batches: true })
    yield* records.filter(each => each.offset < endOffset)
    offset = records.at(-1)!.offset + 1n
  }
}
