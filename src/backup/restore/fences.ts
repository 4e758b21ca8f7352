import { bytesOfJson } from '../../base/api/json/bytes.ts'
import { featureLevels } from '../../base/feature-levels.ts'
import { MemoryRows } from '../../core/keyspace/rows/memory-rows.ts'
import { prefixes, readCount, systemRows } from '../../core/keyspace/rows/rows.ts'
import {
  type CopiedStream,
  hasRanges,
  keepsPartitions,
  markedSlots,
  rangeCountOf,
  reorderText,
} from '../../core/metadata/fence-ranges.ts'
import { type PlacedStream, slotsOfStream } from '../../core/metadata/partition-slots.ts'
import { dump } from '../dump/dump.ts'
import type { FenceLine, StreamLine } from '../format/lines.ts'
import type { ShardEntry } from '../format/manifest.ts'
import { type RowRange, rangeOf, readRowsIn } from '../format/row-ranges.ts'
import type { Skipped } from './report.ts'
import type { StreamsSource } from './streams/ports.ts'
import type { WriteTarget } from './write-back.ts'

/** Every shard has all fences, as of the moment at which it was copied. This returns the latest of those lists. */
export async function fencesIn(
  { storage, manifest }: StreamsSource,
  signal: AbortSignal,
): Promise<FenceLine[]> {
  const read = async (shard: ShardEntry, ranges: readonly RowRange[]) => {
    const copy = new MemoryRows()
    for await (const found of readRowsIn(storage, shard, ranges, signal))
      for (const [row, value] of found) copy.put(row, Uint8Array.from(value))
    return copy
  }
  const versionRow: RowRange = [systemRows.fences, `${systemRows.fences}\0`]
  let rows = new MemoryRows()
  for (const shard of manifest.streams.length === 0 ? [] : manifest.shards) {
    const version = readCount(await read(shard, [versionRow]), systemRows.fences)
    if (version > readCount(rows, systemRows.fences))
      rows = await read(shard, [versionRow, rangeOf(prefixes.fence)])
  }
  const names = new Map(manifest.streams.map(({ id, name }) => [id, name]))
  return Array.from(dump(rows, names, { keys: 0, places: 0, records: 0, groups: 0 }), line =>
    JSON.parse(line),
  )
}

/** The slots that a copy of the stream must have for the sake of fences (metadata/fence-ranges.ts), if any. */
export function slotsToKeep(
  stream: PlacedStream,
  fences: readonly FenceLine[],
  shardCount: number,
): number[] | undefined {
  const slots = slotsOfStream(stream)
  if (fences.some(({ events }) => events === stream.name)) return markedSlots(slots, shardCount)
  return hasRanges(slots) ? [...slots] : undefined
}

/** Returns why a restore into this cluster would change the order of a fence's events, or null. */
export function reorderingIn(
  { streams, shard_count }: { readonly streams: readonly PlacedStream[]; readonly shard_count: number },
  fences: readonly FenceLine[],
  cluster: Omit<CopiedStream, 'slots'>,
): string | null {
  for (const stream of streams) {
    const fence = fences.find(({ events }) => events === stream.name)
    if (fence === undefined) continue
    const slots = markedSlots(slotsOfStream(stream), shard_count)
    if (keepsPartitions(slots, { ...cluster, slots })) continue
    const count = `${cluster.level < featureLevels.fenceRanges ? '' : 'at most '}${rangeCountOf(slots, 1)}`
    return `${reorderTextOf(fence)}; use a cluster that was created with a --shard-count of ${count}, ${reorderAdvice}`
  }
  return null
}

/**
 * Like `reorderingIn`, for the streams that an export defines. An export of release 0.15.0 or earlier has no slots, which is safe only for
 * a stream with one partition.
 */
export function reorderingOfLines(
  lines: readonly StreamLine[],
  fences: readonly FenceLine[],
  cluster: Omit<CopiedStream, 'slots'>,
): string | null {
  const unplaced = new Set(lines.filter(each => each.partitions > 1 && !each.slots).map(each => each.stream))
  const fence = fences.find(({ events }) => unplaced.has(events))
  if (fence !== undefined)
    return `${reorderTextOf(fence)}; export the data again with this release, ${reorderAdvice}`
  const streams = lines.map(({ stream: name, partitions, slots = [] }) => ({ name, partitions, slots }))
  return reorderingIn({ streams, shard_count: 1 }, fences, cluster)
}

export const reorderTextOf = ({ fence, events }: FenceLine): string =>
  reorderText({ name: fence, stream: events })
const reorderAdvice = 'or pass --reorder-events'

/**
 * Runs after the geo objects are restored, so that a fence reports only later events. `onExisting` decides about an
 * existing fence with the same name and another definition. Returns the fences that are left out for that reason.
 */
export async function restoreFences(
  fences: readonly FenceLine[],
  target: Pick<WriteTarget, 'run'>,
  onExisting: 'replace' | 'keep' | 'fail',
): Promise<Skipped[]> {
  const skipped: Skipped[] = []
  const distinct = new Map(fences.map(each => [JSON.stringify([each.namespace, each.fence]), each]))
  for (const { fence, namespace, events, area, detect } of distinct.values()) {
    const args = [bytesOfJson(namespace)!, fence, events, ...area, 'DETECT', detect.join(','), 'SPREAD']
    await target.run('GEO.FENCE.CREATE', args).catch(async (error: { readonly code?: string }) => {
      if (onExisting === 'fail' || error.code !== 'FENCE_EXISTS') throw error
      if (onExisting === 'keep')
        skipped.push({ what: `fence ${fence}`, why: 'it exists with another definition' })
      else {
        await target.run('GEO.FENCE.DELETE', args.slice(0, 2))
        await target.run('GEO.FENCE.CREATE', args)
      }
    })
  }
  return skipped
}
