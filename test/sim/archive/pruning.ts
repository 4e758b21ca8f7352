import { parseImageName } from '../../../src/backup/archive/names.ts'
import { prune } from '../../../src/backup/archive/pruning.ts'
import { type Base, type Range, rangesOf } from '../../../src/backup/archive/ranges.ts'
import { survey } from '../../../src/backup/archive/survey.ts'
import { Storage } from '../../../src/backup/objects/storage.ts'
import type { MemoryStore } from '../../backup/objects/memory-store.ts'

const textOf = (ranges: readonly Range<Base>[]) =>
  ranges.map(({ fromMs, throughMs, files }) => `${fromMs} to ${throughMs} from ${files[0]!.name}`).join(', ')

/** Drops the backups of a copy of an archive, oldest first. The others must restore the same times. Returns what is wrong, or null. */
export async function wrongPruning(
  original: Storage,
  clusterId: string,
  ranges: readonly Range<Base>[],
  run: string | null,
): Promise<string | null> {
  const store = (original.store as MemoryStore).copy()
  const storage = new Storage(store)
  const imageCount = () => store.names.filter(name => parseImageName(name) !== null).length
  for (let kept = ranges; kept.length > 0; kept = kept.slice(1)) {
    const [bases, images] = [kept.map(({ base }) => base), imageCount()]
    await prune(storage, clusterId, bases, run)
    // Only a thorough survey finds that an image is missing.
    const { chains, problems } = await survey(storage, clusterId, {
      isThorough: imageCount() < images,
      bases,
    })
    if (problems.length > 0) return `pruning damages the archive: ${problems.join('; ')}`
    const left = textOf(rangesOf(chains, bases))
    if (left !== textOf(kept)) return `pruning leaves ${left || 'no time'} instead of ${textOf(kept)}`
  }
  return null
}
