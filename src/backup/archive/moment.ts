/** Chooses the archive, the backup and the exact time for `--at`. It never substitutes an earlier time for the one requested. */

import { RoundhouseError } from '../../base/errors.ts'
import type { Manifest } from '../format/manifest.ts'
import { StorageError } from '../objects/ports.ts'
import { backupName } from './backup-list.ts'
import type { BackupBase } from './bases.ts'
import type { ClusterArchive } from './catalog.ts'
import { periodsOf, type Range, rangeAt } from './ranges.ts'

export interface MomentRequest {
  readonly directory: string
  /** In ms since 1970. */
  readonly at: number | 'latest'
  /** The cluster that is restored into, if any. */
  readonly destinationId?: string | undefined
}

export interface Moment {
  readonly atMs: number
  readonly archive: ClusterArchive
  readonly range: Range<BackupBase>
}

export const timeText = (ms: number) => new Date(ms).toISOString()

export const isEmpty = ({ streams, shards }: Manifest) =>
  streams.length === 0 && shards.every(({ keys, places }) => keys + places === 0)

/** Throws BACKUP. */
export function chooseMoment(archives: readonly ClusterArchive[], request: MomentRequest): Moment {
  const { directory, at } = request
  const archive = chooseArchive(archives, request)
  const { ranges, chains, problems } = archive
  const rejection = (why: string, atMs: number) =>
    new RoundhouseError('BACKUP', {
      directory,
      why: [why, ...problems, nearestText(ranges, atMs)].join('; '),
    })
  const atMs = at === 'latest' ? (chains.at(-1)?.throughMs ?? 0) : at
  const range = rangeAt(ranges, atMs)
  if (at !== 'latest') {
    if (range !== undefined) return { atMs, archive, range }
    throw rejection(`${timeText(at)} cannot be restored, because it is ${positionOf(archive, at)}`, at)
  }
  const newest = archive.backups.at(-1)
  if (range === undefined || !archive.hasEnd) {
    const why = archive.hasEnd
      ? 'no backup was completed after the last gap'
      : 'the end of the archive cannot be read'
    throw rejection(`the latest state cannot be restored, because ${why}`, Number.POSITIVE_INFINITY)
  }
  if (
    newest?.manifest.shards.some(({ time }) => Date.parse(time) > atMs) &&
    newest.manifest.archive?.run !== range.base.run
  )
    throw rejection(`the backup ${newest.path} is later than the archive; restore it without --at`, atMs + 1)
  const later = archive.unreadable.find(
    ({ name, error }) => error instanceof StorageError && name > backupName(atMs),
  )
  if (later !== undefined)
    throw rejection(`the backup ${later.path} is later than the archive, and cannot be read`, atMs + 1)
  return { atMs, archive, range }
}

function chooseArchive(archives: readonly ClusterArchive[], { directory, at, destinationId }: MomentRequest) {
  if (archives.length === 0)
    throw new RoundhouseError('BACKUP', {
      directory,
      why: 'it has no archive; --at needs the directory of --backup-continuous or of "backup --follow"',
    })
  // A cluster that replaces a lost one may already archive its empty self in the same directory. The backups inside an
  // archive's folder are those of an empty cluster, although they may have its audit stream.
  const isPlaceholder = ({ clusterId, backups, storage }: ClusterArchive) =>
    clusterId === destinationId &&
    backups.every(({ manifest, name, path }) => isEmpty(manifest) || path === storage.pathOf(name))
  const isAround = ({ ranges }: ClusterArchive) =>
    at !== 'latest' &&
    ranges.some(({ fromMs }) => fromMs <= at) &&
    ranges.some(({ throughMs }) => at <= throughMs)
  const preferred = archives.filter(archive =>
    at === 'latest' ? !isPlaceholder(archive) : isAround(archive),
  )
  const candidates = preferred.length > 0 ? preferred : archives
  if (candidates.length === 1) return candidates[0]!
  const listed = candidates.map(({ clusterId, ranges }) => `${clusterId} (${periodsText(ranges)})`)
  throw new RoundhouseError('BACKUP', {
    directory,
    why: `it has the archives of several clusters: ${listed.join(', ')}; choose one with --cluster ID, or by a time that only one has`,
  })
}

function positionOf({ ranges }: ClusterArchive, atMs: number): string {
  if (ranges.length === 0) return 'not after any backup of the archive'
  if (atMs < ranges[0]!.fromMs) return 'before the oldest backup that can be rolled forward'
  return ranges.some(({ throughMs }) => throughMs > atMs)
    ? 'in a gap of the archive'
    : 'after the end of the archive'
}

function nearestText(ranges: readonly Range<BackupBase>[], atMs: number): string {
  const periods = periodsOf(ranges)
  const before = periods.findLast(({ throughMs }) => throughMs < atMs)?.throughMs
  const after = periods.find(({ fromMs }) => fromMs > atMs)?.fromMs
  const times = [before, after].flatMap(ms => (ms === undefined ? [] : [timeText(ms)]))
  if (times.length === 0) return 'no time can be restored'
  return times.length === 1
    ? `the nearest time that can be restored is ${times[0]}`
    : `the nearest times that can be restored are ${times.join(' and ')}`
}

export function periodsText(ranges: readonly Range<BackupBase>[]): string {
  const periods = periodsOf(ranges).map(
    ({ fromMs, throughMs }) => `${timeText(fromMs)} to ${timeText(throughMs)}`,
  )
  return periods.join(' and ') || 'no time'
}
