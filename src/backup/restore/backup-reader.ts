import { tmpdir } from 'node:os'
import { RoundhouseError } from '../../base/errors.ts'
import type { RowStore } from '../../core/keyspace/rows/row-store.ts'
import { type DumpChoice, dump } from '../dump/dump.ts'
import { type CopyOfShard, Puller, type ReadCopy } from '../dump/pull.ts'
import type { ShardEntry } from '../format/manifest.ts'
import { isOutOfSpace } from '../format/new-file.ts'
import { readLines } from '../format/shard-file.ts'
import { readPart } from '../format/snapshot-file.ts'
import { ChunkReader } from '../objects/chunk-reader.ts'
import type { Storage } from '../objects/storage.ts'
import { createTemporaryDirectory } from '../temporary-directory.ts'

/** Reads the shards of a backup without a cluster. Those of a physical backup are installed into a temporary state store. */
export class BackupReader {
  private readonly storage: Storage
  private readonly signal: AbortSignal
  private puller: Promise<Puller> | null = null

  constructor(storage: Storage, signal: AbortSignal) {
    this.storage = storage
    this.signal = signal
  }

  /**
   * Provides the shard's lines for the duration of `use`. `streams` and `choice` are as for `dump`, and only save work: a
   * backup in JSON lines yields all lines. Throws CORRUPT, and BACKUP if there is no temporary space.
   */
  withLines(
    shard: ShardEntry,
    streams: ReadonlyMap<number, string>,
    choice: DumpChoice,
    use: (lines: AsyncIterable<string>) => Promise<void>,
  ): Promise<void> {
    if (shard.snapshot === undefined) return use(this.interruptible(readLines(this.storage, shard.file)))
    const counts = { keys: 0, places: 0, records: 0, groups: 0 }
    return this.withRows(shard, rows => use(this.interruptible(dump(rows, streams, counts, choice))))
  }

  private async *interruptible(lines: AsyncIterable<string> | Iterable<string>): AsyncGenerator<string> {
    for await (const line of lines) {
      this.signal.throwIfAborted()
      yield line
    }
  }

  private async withRows<Result>(
    shard: ShardEntry,
    use: (rows: RowStore) => Promise<Result>,
  ): Promise<Result> {
    const read = readerOf(this.storage, shard, this.signal)
    let isOpen = false
    try {
      this.puller ??= openPuller()
      return await (await this.puller).with(shard.shard, copyIn(shard), read, rows => {
        isOpen = true
        return use(rows)
      })
    } catch (error) {
      if (isOpen || !isOutOfSpace(error)) throw error
      const why = `there is no space to unpack shard ${shard.shard} (${(error as Error).message}); set TMPDIR to a larger disk`
      throw new RoundhouseError('BACKUP', { directory: tmpdir(), why })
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

async function openPuller(): Promise<Puller> {
  // LMDB is loaded on demand, because most restores do not need it.
  const { LmdbStateStore } = await import('../../storage/state/lmdb/lmdb-state.ts')
  const directory = await createTemporaryDirectory('unpack')
  return new Puller(new LmdbStateStore({ directory, isTemporary: true }), directory)
}
