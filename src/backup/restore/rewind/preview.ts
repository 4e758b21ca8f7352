/** What a rewind would delete, replace and bring back. */

import { inParallel } from '../../../base/lib/in-parallel.ts'
import { sum } from '../../../base/lib/lists.ts'
import { databasesOf } from '../../format/manifest.ts'
import type { Filter } from '../filter.ts'
import type { RestoreOptions } from '../restore.ts'
import type { StreamsSource } from '../streams/ports.ts'
import { type Comparison, survey } from '../survey.ts'
import type { RewindTarget } from './ports.ts'

export interface Preview {
  readonly databases: readonly Comparison[]
  /** Null if they are not selected. */
  readonly geoObjects: Pick<Comparison, 'onlySaved' | 'both' | 'onlyCurrent'> | null
  /** The numbers of records, or null where the stream does not exist. */
  readonly streams: readonly { name: string; saved: number | null; current: number | null }[]
  /** What the backup has, but the rewind cannot restore. */
  readonly skipped: readonly string[]
}

const streamsAtOnce = 8

export async function previewRewind(
  source: StreamsSource,
  target: RewindTarget,
  options: RestoreOptions,
  filter: Filter,
): Promise<Preview> {
  const { manifest } = source
  const existing = await target.streams()
  const all = new Set([0, ...databasesOf(manifest.shards), ...(await target.databases())])
  const selected = [...all].filter(each => filter.hasKeysIn(each)).sort((a, b) => a - b)
  const { report, databases } = await survey(
    source,
    target,
    { ...options, rewind: 'preview' },
    filter,
    selected,
  )
  const bothGeo = report.replaced - sum(databases.map(({ both }) => both))
  const names = new Set([...manifest.streams.map(({ name }) => name), ...existing.keys()])
  const streams = [...names].filter(name => filter.stream(name) !== null).sort()
  return {
    databases,
    geoObjects: filter.hasAllKeys
      ? {
          onlySaved: report.places - bothGeo,
          both: bothGeo,
          onlyCurrent: Math.max(0, (await target.geoObjectCount()) - bothGeo),
        }
      : null,
    streams: await inParallel(streams, streamsAtOnce, async name => ({
      name,
      saved: report.recordsByStream.get(name) ?? null,
      current: existing.has(name) ? await target.recordCount(name) : null,
    })),
    skipped: report.skipped.map(({ what, why }) => `${what}: ${why}`),
  }
}
