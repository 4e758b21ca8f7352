import { type DumpChoice, dump } from '../dump/dump.ts'
import { type CopyOfShard, type Puller, type ReadCopy, temporaryPuller } from '../dump/pull.ts'
import type { ShardEntry } from '../format/manifest.ts'
import { isOutOfSpace } from '../format/new-file.ts'
import { readPart } from '../format/snapshot-file.ts'
import { ChunkReader } from '../objects/chunk-reader.ts'
import type { Storage } from '../objects/storage.ts'
import { createTemporaryDirectory, noTemporarySpace } from '../temporary-directory.ts'

/** Reads the shards of a physical backup without a cluster. They are installed into a temporary state store. */
export class BackupReader {
  private readonly storage: Storage
  private readonly signal: AbortSignal
  private puller: Promise<Puller> | null = null

  constructor(storage: Storage, signal: AbortSignal) {
    this.storage = storage
    this.signal = signal
  }

  /** Provides the shard's lines, as `dump` returns them, for the duration of `use`. Throws CORRUPT, and BACKUP if there is no temporary space. */
  async withLines(
    shard: ShardEntry,
    streams: ReadonlyMap<number, string>,
    choice: DumpChoice,
    use: (lines: Iterable<string>) => Promise<void>,
  ): Promise<void> {
    const read = readerOf(this.storage, shard, this.signal)
    let isOpen = false
    try {
      this.puller ??= createTemporaryDirectory('unpack').then(directory => temporaryPuller(directory))
      await (await this.puller).with(shard.shard, copyIn(shard), read, rows => {
        isOpen = true
        const counts = { keys: 0, places: 0, records: 0, groups: 0 }
        return use(dump(rows, streams, counts, choice))
      })
    } catch (error) {
      if (isOpen || !isOutOfSpace(error)) throw error
      throw noTemporarySpace(`unpack shard ${shard.shard} (${(error as Error).message})`)
    }
  }

  async close(): Promise<void> {
    const puller = await this.puller?.catch(() => null)
    await puller?.close()
  }
}

export function copyIn({ snapshot, sha256, index }: ShardEntry): CopyOfShard {
  return { node: 'the backup', id: sha256.slice(0, 32), index, ...snapshot! }
}

/** A state store reads each part once, from start to end. */
export function readerOf(storage: Storage, shard: ShardEntry, signal: AbortSignal): ReadCopy {
  const parts = new Map(
    shard.snapshot!.parts.map(part => [part.name, new ChunkReader(readPart(storage, shard, part))]),
  )
  return async (_copy, name, _position, length) => {
    signal.throwIfAborted()
    // The frames of a part that has pieces do not end where the requested chunks do.
    return await parts.get(name)!.take(length)
  }
}
