/** Compares the files of a backup with its manifest, and copies those that are intact. */
import { createHash } from 'node:crypto'
import { disposable, dispose } from '../../base/lib/disposable.ts'
import { inParallel } from '../../base/lib/in-parallel.ts'
import { isUnreadable } from '../objects/encryption.ts'
import { isLostFile, StorageError, type Write } from '../objects/ports.ts'
import type { Storage } from '../objects/storage.ts'
import { filesOf, type ShardEntry } from './manifest.ts'
import { type FileEntry, TakenOver } from './new-file.ts'

export interface CheckOptions {
  readonly signal: AbortSignal
  readonly onRead?: ((bytes: number) => void) | undefined
}

/** A bucket is slow to respond, so it gets more requests if the files are too small to use the memory of reading ahead. */
function filesAtOnce({ store }: Storage, files: readonly FileEntry[]): number {
  const largestBytes = files.reduce((max, { bytes }) => Math.max(max, bytes), 1)
  return store.isRemote ? Math.min(32, Math.max(8, Math.floor(2 ** 25 / largestBytes))) : 2
}

/** Returns an error message for each shard that has a missing or unreadable file. Throws if the storage fails. */
export async function checkShards(
  storage: Storage,
  shards: readonly ShardEntry[],
  options: CheckOptions,
): Promise<ReadonlyMap<number, string>> {
  const files = shards.flatMap(entry => filesOf(entry).map(file => ({ shard: entry.shard, file })))
  const found = await inParallel(files, filesAtOnce(storage, shards.flatMap(filesOf)), ({ shard, file }) =>
    checkFile(storage, file, options).then(
      () => [],
      (error: unknown) => {
        const isDamage = isUnreadable(error) || isLostFile(error, storage.pathOf(file.file))
        if (options.signal.aborted || !isDamage) throw error
        return [[shard, error.message] as const]
      },
    ),
  )
  return new Map(found.flat())
}

/** Throws CORRUPT, with the file name, if the file differs from what was written. It is then not copied. */
async function checkFile(
  storage: Storage,
  entry: FileEntry,
  { signal, onRead }: CheckOptions,
  copyTo?: Storage,
) {
  const check = async (write?: Write) => {
    const sum = createHash('sha256')
    let bytes = 0
    for await (const chunk of storage.read(entry.file)) {
      signal.throwIfAborted()
      sum.update(chunk)
      bytes += chunk.length
      onRead?.(chunk.length)
      await write?.(chunk)
      dispose(disposable(chunk))
    }
    if (bytes !== entry.bytes)
      throw storage.corrupt(entry.file, `it has ${bytes} bytes, but ${entry.bytes} were written`)
    if (sum.digest('hex') !== entry.sha256) throw storage.corrupt(entry.file, 'checksum mismatch')
  }
  if (copyTo === undefined) await check()
  else if (!(await copyTo.create(entry.file, check))) throw new TakenOver(copyTo)
}

/**
 * Puts a file of an earlier backup into a new one, as a hard link where possible. Either backup can then be deleted. Returns false
 * if the file cannot be read. Throws TakenOver.
 */
export async function takeOver(
  from: Storage,
  entry: FileEntry,
  to: Storage,
  signal: AbortSignal,
): Promise<boolean> {
  let isLinked = false
  try {
    isLinked = await to.link(entry.file, from)
    await checkFile(from, entry, { signal }, isLinked ? undefined : to)
    return true
  } catch (error) {
    signal.throwIfAborted()
    if (error instanceof TakenOver) throw error
    // After a failure of the storage, the copy may exist. Any other file of this name is that of another backup.
    if (isLinked || error instanceof StorageError) await to.remove([entry.file])
    return false
  }
}
