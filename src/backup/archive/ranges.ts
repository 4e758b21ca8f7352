/** Finds the times that an archive and its backups can restore, and the files that they need. */
import { inherited, type LogPosition } from '../../cluster/shard/archive/excerpts.ts'
import type { ArchiveFile, Header } from './format.ts'
import type { ImageName, ListedFile } from './names.ts'

/** A backup from which an archive can roll forward. */
export interface Base {
  readonly run: string
  /** By log. */
  readonly positions: readonly LogPosition[]
  /** Its latest timestamp. */
  readonly latestMs: number
}

/** Files that follow each other without a missing entry. */
export interface Chain {
  readonly files: readonly ArchiveFile[]
  readonly throughMs: number
}

export interface Range<Backup extends Base> extends Chain {
  readonly fromMs: number
  readonly base: Backup
}

/** A parent's entries are all before those of its children. */
export const isBefore = (some: readonly LogPosition[], others: readonly LogPosition[]) =>
  some.length <= others.length &&
  inherited(some, others.length).every(({ index }, log) => index <= others[log]!.index)

/** Whether the image's entry follows these positions of its run. */
export function isImageAfter(image: ImageName, start: Pick<Header, 'positions' | 'doublings'>): boolean {
  const { positions, doublings = 0 } = start
  if (image.doublings !== doublings) return image.doublings > doublings
  return image.index > (positions[image.log]?.index ?? Number.POSITIVE_INFINITY)
}

export const startsBefore = ({ run, positions }: Header, base: Omit<Base, 'latestMs'>) =>
  run === base.run && isBefore(positions, base.positions)

/** One range for each backup that can be rolled forward, with the files that it needs. Oldest first. */
export function rangesOf<Backup extends Base>(
  chains: readonly Chain[],
  bases: readonly Backup[],
): Range<Backup>[] {
  const ranges = bases.flatMap(base =>
    chains.flatMap(({ files, throughMs }) => {
      const first = files.findLastIndex(({ header }) => startsBefore(header, base))
      if (first === -1 || throughMs < base.latestMs) return []
      return [{ base, fromMs: base.latestMs, throughMs, files: files.slice(first) }]
    }),
  )
  return ranges.sort((a, b) => a.fromMs - b.fromMs)
}

/** The range with the latest backup before the moment. */
export function rangeAt<Backup extends Base>(ranges: readonly Range<Backup>[], atMs: number) {
  return ranges.findLast(({ fromMs, throughMs }) => fromMs <= atMs && atMs <= throughMs)
}

/** Joins the ranges that overlap. */
export function periodsOf(ranges: readonly Range<Base>[]): { fromMs: number; throughMs: number }[] {
  const periods: { fromMs: number; throughMs: number }[] = []
  for (const { fromMs, throughMs } of ranges) {
    const last = periods.at(-1)
    if (last === undefined || fromMs > last.throughMs) periods.push({ fromMs, throughMs })
    else last.throughMs = Math.max(last.throughMs, throughMs)
  }
  return periods
}

/** The first round that any of the backups needs, or null if they need none. An error stands for a damaged header. */
export function firstNeeded(
  files: readonly ListedFile[],
  headers: ReadonlyMap<string, Header | Error | null>,
  bases: readonly Omit<Base, 'latestMs'>[],
): number | null {
  const needed = bases.flatMap(base => {
    const start = files.findLast(({ name }) => {
      const header = headers.get(name)
      return !(header instanceof Error) && header && startsBefore(header, base)
    })
    // A backup whose first file is damaged or missing keeps all that may be of its run, so that a repaired file is enough.
    const mayBeOfRun = ({ name }: ListedFile) => {
      const header = headers.get(name)
      return header instanceof Error || header?.run === base.run
    }
    return (start ?? files.find(mayBeOfRun))?.sequence ?? []
  })
  return needed.length === 0 ? null : Math.min(...needed)
}
