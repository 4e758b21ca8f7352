import type { Manifest, RecordedLimit } from '../../../backup/format/manifest.ts'
import type { Filter } from '../../../backup/restore/filter.ts'
import type { Restored } from '../../../backup/restore/restore.ts'
import { jsonOf } from '../../../base/api/json/bytes.ts'
import { quote } from '../../../base/lib/bytes.ts'
import { formatDuration, formatSize } from '../../../base/lib/units.ts'
import { countText } from '../core/print.ts'

interface Outcome {
  readonly report: Restored
  readonly manifest: Manifest
  readonly filter: Filter
  readonly isDryRun: boolean
  /** The limits that the cluster's databases have now. */
  readonly currentLimits: readonly RecordedLimit[]
  /** Those of them that the restore has set. */
  readonly addedLimits: readonly RecordedLimit[]
}

const namesPerLineMax = 10

export function reportJson({ report, isDryRun }: Outcome): object {
  const {
    places,
    loaded,
    merged,
    replacedStreams,
    keptStreams,
    keptKeys,
    skippedDatabases,
    deleted: _,
    recordsByStream: __,
    retentionOf: ___,
    ...counts
  } = report
  return {
    ...counts,
    skipped: report.skipped.map(({ what, why }) => ({ what, why })),
    geo_objects: places,
    replaced_streams: replacedStreams,
    kept_streams: keptStreams,
    kept_keys: [...keptKeys.byType].flatMap(([type, keys]) =>
      keys.map(({ database, name }) => ({ database, key: jsonOf(name), type })),
    ),
    skipped_databases: skippedDatabases,
    shards_loaded: loaded,
    shards_merged: merged,
    checked: !isDryRun,
    dry_run: isDryRun,
  }
}

export function reportText(outcome: Outcome): string {
  const { report, isDryRun } = outcome
  const { keys, places, records, streams, groups, expired, kept, replaced, deleted } = report
  const ifAny = (count: number, text: string) => (count === 0 ? [] : [text])
  const data = [
    countText(keys, 'key'),
    ...ifAny(places, countText(places, 'geo object')),
    countText(records, 'record'),
  ]
  const lines = [
    [
      `${isDryRun ? 'would restore' : 'restored'}: ${data.join(', ')}`,
      ...ifAny(kept, `${isDryRun ? 'would keep' : 'kept'} ${kept} that already existed`),
      ...ifAny(replaced, `${isDryRun ? 'would replace' : 'replaced'} ${replaced} that already existed`),
      ...ifAny(deleted, `deleted ${deleted} that the backup lacks`),
      ...ifAny(expired, `${expired} had expired`),
    ].join('; '),
    ...keptLines(outcome),
    ...ifAny(streams, `streams: ${streams}, with the offsets of ${countText(groups, 'group')}`),
    ...report.replacedStreams.map(
      name => `${isDryRun ? 'would replace' : 'replaced'} the existing stream ${name}`,
    ),
    ...report.keptStreams.map(name => `${isDryRun ? 'would keep' : 'kept'} the existing stream ${name}`),
    ...report.skipped.map(({ what, why }) => `not as in the backup: ${what}: ${why}`),
  ]
  if (isDryRun) return lines.join('\n')
  lines.push('checked: counts and checksums match the backup')
  return [...lines, ...retentionLines(outcome), ...limitLines(outcome)].join('\n')
}

function keptLines({ report: { keptKeys, kept }, isDryRun }: Outcome): string[] {
  if (keptKeys.byType.size === 0) return []
  let unnamed = kept
  const lines = [...keptKeys.byType].map(([type, keys]) => {
    const names = keys
      .toSorted((a, b) => a.database - b.database || a.name.compare(b.name))
      .slice(0, namesPerLineMax)
      .map(({ database, name }) => quote(name) + (database === 0 ? '' : ` in database ${database}`))
    unnamed -= names.length
    return `  ${type}: ${names.join(', ')}`
  })
  return [
    `left out: what the backup has in these keys, which ${isDryRun ? 'would keep' : 'have kept'} their current contents`,
    ...lines.sort(),
    ...(unnamed > 0 ? [`  and ${unnamed} more; --output json names up to 1,000 keys of each type`] : []),
  ]
}

function retentionLines({ report, manifest, filter }: Outcome): string[] {
  const commands = manifest.streams.flatMap(stream => {
    const name = filter.stream(stream.name)
    const { retentionMs } = report.retentionOf(stream)
    if (name === null || retentionMs === stream.retention_ms || report.keptStreams.includes(name)) return []
    return [`  roundhouse stream change ${name} --retention ${formatDuration(stream.retention_ms!)}`]
  })
  const text =
    'The retention of these streams is longer by the age of the backup, to keep their records. To undo that:'
  return commands.length === 0 ? [] : [text, ...commands]
}

function limitLines({ manifest, filter, report, currentLimits, addedLimits }: Outcome): string[] {
  const commands = (manifest.database_limits ?? []).flatMap(({ database, max_bytes, eviction }) => {
    if (!filter.hasKeysIn(database) || report.skippedDatabases.includes(database)) return []
    const target = filter.databaseFor(database)
    const current = currentLimits.find(each => each.database === target)
    if (current?.eviction === eviction && Number(current.maxBytes) === max_bytes) return []
    return [
      `  roundhouse database change ${target} --max-size ${formatSize(max_bytes)} --eviction ${eviction}`,
    ]
  })
  const added = addedLimits.map(
    ({ database, maxBytes, eviction }) =>
      `database ${database}: limited to ${formatSize(Number(maxBytes))} with ${eviction}`,
  )
  const text = 'These databases have other size limits than in the backup. To set those:'
  return commands.length === 0 ? added : [...added, text, ...commands]
}
