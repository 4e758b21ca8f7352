/**
 * A restore reads parts of its files several times and out of order. A backup that is in a bucket or encrypted is therefore
 * downloaded once, while it is verified. A failure of the storage then cannot interrupt a restore that has started to write.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { isError, RoundhouseError } from '../../errors.ts'
import { bytesText } from '../../lib/units.ts'
import { directoryStorage, type Storage } from '../../objects/storage.ts'
import { type CheckOptions, checkShards } from '../format/checks.ts'
import { bytesOf, type ShardEntry } from '../format/manifest.ts'
import { isOutOfSpace } from '../format/new-file.ts'

/**
 * Provides a directory with the plain files of the shards. `damaged` has the error of each shard that it lacks, and is null if the
 * directory is the backup itself, which was not checked.
 */
export async function withLocalCopy<Result>(
  storage: Storage,
  shards: readonly ShardEntry[],
  options: CheckOptions,
  use: (directory: string, damaged: ReadonlyMap<number, string> | null) => Promise<Result>,
): Promise<Result> {
  if (!storage.store.isRemote && storage.keys.all.length === 0) return await use(storage.path, null)
  const directory = await mkdtemp(join(tmpdir(), 'roundhouse-download-'))
  const copyTo = directoryStorage(directory)
  const noSpace = () =>
    new RoundhouseError('BACKUP', {
      directory: tmpdir(),
      why: `there is no space for a copy of the backup, which has ${bytesText(bytesOf(shards))}; set TMPDIR to a larger disk`,
    })
  try {
    if ((await copyTo.store.freeBytes!()) < bytesOf(shards)) throw noSpace()
    const damaged = await checkShards(storage, shards, { ...options, copyTo }).catch((error: unknown) => {
      throw isOutOfSpace(error) ? noSpace() : error
    })
    return await use(directory, damaged)
  } catch (error) {
    throw named(error, directory, storage.path)
  } finally {
    await rm(directory, { recursive: true, force: true })
  }
}

/** Replaces a temporary directory in an error with the name that the user gave. */
export function named(error: unknown, directory: string, name: string): unknown {
  if (!isError(error) || !error.message.includes(directory)) return error
  const facts = Object.entries(error.facts).map(([key, fact]) => [
    key,
    typeof fact === 'string' ? fact.replaceAll(directory, () => name) : fact,
  ])
  return new RoundhouseError(error.code, Object.fromEntries(facts))
}
