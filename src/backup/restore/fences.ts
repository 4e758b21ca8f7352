import { bytesOfJson } from '../../base/api/json/bytes.ts'
import { MemoryRows } from '../../core/keyspace/rows/memory-rows.ts'
import { prefixes, readCount, systemRows } from '../../core/keyspace/rows/rows.ts'
import { dump } from '../dump/dump.ts'
import type { FenceLine } from '../format/lines.ts'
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
