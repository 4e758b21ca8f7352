import { finalNameOf } from '../objects/directory.ts'
import { StorageError } from '../objects/ports.ts'
import type { Storage } from '../objects/storage.ts'
import type { Header } from './format.ts'
import { filesIn, parseFileName, parseImageName } from './names.ts'
import { type Base, firstNeeded, isImageAfter } from './ranges.ts'
import { readHeaders } from './survey.ts'

/**
 * Deletes the files in front of the first one that a backup needs. `bases` must be all backups of the archive. If none is of
 * `currentRun`, that run is kept too. It deletes nothing if the storage fails to return a header.
 */
export async function prune(
  storage: Storage,
  clusterId: string,
  bases: readonly Base[],
  currentRun: string | null,
): Promise<void> {
  const listing = await storage.list()
  const files = filesIn(listing)
  const headers = await readHeaders(storage, clusterId, files)
  for (const header of headers.values()) if (header instanceof StorageError) throw header
  const awaited = currentRun === null || bases.some(({ run }) => run === currentRun) ? [] : [currentRun]
  const needed = firstNeeded(files, headers, [...bases, ...awaited.map(run => ({ run, positions: [] }))])
  // The writer may be in a run that this process does not know.
  const first = needed ?? (currentRun === null ? Number.POSITIVE_INFINITY : 0)
  const kept = files.filter(({ sequence }) => sequence >= first).map(({ name }) => headers.get(name))
  const isIntact = !kept.some(header => header instanceof Error)
  const isOld = (name: string) => {
    const image = parseImageName(name)
    if (image === null) return (parseFileName(name)?.last ?? first) < first
    const start = (kept as (Header | null)[]).find(header => header?.run === image.run)
    return isIntact && !(start && isImageAfter(image, start))
  }
  // The oldest go first, so an interruption leaves no hole.
  await storage.remove(listing.objects.flatMap(({ name }) => (isOld(finalNameOf(name)) ? [name] : [])).sort())
}
