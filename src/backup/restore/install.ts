import { createHash } from 'node:crypto'
import { shardOfSlot, slotOf } from '../../api/slot.ts'
import { hasCode, RoundhouseError } from '../../errors.ts'
import { imageParts } from '../../keyspace/rows/image.ts'
import { MemoryRows } from '../../keyspace/rows/memory-rows.ts'
import type { RowStore } from '../../keyspace/rows/row-store.ts'
import { endOf, prefixes, systemRows } from '../../keyspace/rows/rows.ts'
import { logStart, partitionLog, recordCount } from '../../keyspace/streams/partitions.ts'
import { disposable, dispose } from '../../lib/disposable.ts'
import { partitionKey, type StreamPlacement } from '../../metadata/partition-slots.ts'
import type { ImageService, InstallOutcome } from '../../node/backup/ports.ts'
import { parseRecordPartName, recordPartName } from '../../storage/records/record-logs.ts'
import { unpackRows } from '../../storage/state/row-codec.ts'
import { dump } from '../dump/dump.ts'
import type { ShardEntry } from '../format/manifest.ts'
import { readPart, readRowBlocks } from '../format/snapshot-file.ts'
import { ImageFilter } from './image-filter.ts'
import { ImageUpload, rowBytesMax } from './image-upload.ts'

export interface InstallTarget {
  /** The shard count and the time of the cluster. If that is unknown, it is 0, and sweeps remove the expired keys later. */
  describe(): Promise<{ readonly shardCount: number; readonly timeMs: number }>
  placementOf(stream: string): Promise<StreamPlacement & { readonly partitions: number }>
  /** The outcome that an image of this restore would have. Null if the cluster does not support images. */
  probe(shard: number, restoreId: string): Promise<InstallOutcome | null>
  /** Chooses the node for an upload. Its calls throw UNREACHABLE at once if the connection fails. */
  nodeFor(shard: number): Promise<ImageService>
  /** Closes the connections of uploads. */
  close(): void
}

export interface InstallOptions {
  readonly directory: string
  readonly shardCount: number
  /** The same in all runs of one restore, and in no other. */
  readonly nonce: string
  /** The streams by their IDs in the backup, with their new IDs. */
  readonly streams: ReadonlyMap<number, { readonly name: string; readonly id: number }>
  readonly signal: AbortSignal
}

export interface InstalledShard {
  readonly counts: { readonly keys: number; readonly records: number; readonly expired: number }
  /** The end offsets, by stream name and partition. */
  readonly ends: ReadonlyMap<string, number>
  /** The geo objects, fences and consumer groups, which are in no image. */
  readonly lines: AsyncIterable<string>
}

/** An upload starts over if its node has restarted or is gone. */
const attemptsMax = 5
const generationEnd = 13

/** Restores the shards of a physical backup into a cluster with as many shards, each as one image (shard/catch-up/images.ts). */
export class Installer {
  private readonly target: InstallTarget
  private readonly options: InstallOptions
  private readonly restoreId: string
  private readonly placements = new Map<string, ReturnType<InstallTarget['placementOf']>>()

  constructor(target: InstallTarget, options: InstallOptions) {
    this.target = target
    this.options = options
    // An image of an earlier run counts only if none of its streams has been created again.
    const identity = JSON.stringify([options.nonce, [...options.streams]])
    this.restoreId = createHash('sha256').update(identity).digest('hex').slice(0, 16)
  }

  /**
   * Returns null if the shard must be restored with commands; it is then unchanged. `onRead` gets the number of bytes that
   * the current attempt has read.
   */
  async install(shard: ShardEntry, onRead: (bytes: number) => void): Promise<InstalledShard | null> {
    if (shard.snapshot === undefined || shard.snapshot.parts.length + 2 > imageParts.countMax) return null
    for (let attempt = 1; ; attempt++)
      try {
        return await this.tryInstall(shard, onRead)
      } catch (error) {
        // Commands need fewer rights, and name the data for which they are missing.
        if (hasCode(error, 'DENIED')) return null
        if (hasCode(error, 'NO_SPACE')) {
          const why = `shard ${shard.shard}: ${error.message}: free some and repeat the command`
          throw new RoundhouseError('BACKUP', { directory: this.options.directory, why })
        }
        if (attempt === attemptsMax || !hasCode(error, 'NO_SUCH_TRANSFER', 'UNREACHABLE')) throw error
      }
  }

  private async tryInstall(
    shard: ShardEntry,
    onRead: (bytes: number) => void,
  ): Promise<InstalledShard | null> {
    const { target, restoreId } = this
    const { directory, streams, signal } = this.options
    const known = await target.probe(shard.shard, restoreId)
    if (known === null || known === 'occupied') return null
    const upload =
      known === 'installed' ? null : new ImageUpload(await target.nodeFor(shard.shard), restoreId)
    const ids = new Map([...streams].map(([old, { id }]) => [old, id]))
    const filter = new ImageFilter(ids, (await target.describe()).timeMs)
    let readBytes = 0
    const noteRead = (bytes: number) => {
      signal.throwIfAborted()
      readBytes += bytes
      onRead(readBytes)
    }
    for await (const block of freeing(readRowBlocks(directory, shard))) {
      const { rows, patch } = filter.add(block)
      // The keys of an unfinished flush are recognized by their revisions, which an image does not keep.
      if (block.length > rowBytesMax || filter.noted.get(systemRows.flushed) !== undefined) return null
      await upload?.add(imageParts.rows, rows)
      await upload?.add(imageParts.patch, patch)
      noteRead(block.length)
    }
    if (upload !== null) {
      if (!(await this.arePartitionsIn(shard.shard, filter))) return null
      await this.addRecords(shard, filter, upload, noteRead)
      if ((await upload.install(shard.shard, shard.revision)) !== 'installed') return null
    }
    const { keys, expired, partitions } = filter
    return {
      counts: { keys, expired, records: partitions.reduce((sum, each) => sum + recordCount(each), 0) },
      ends: new Map(
        partitions.map(each => [`${streams.get(each.stream)!.name}/${each.partition}`, each.end]),
      ),
      lines: this.otherLines(shard, filter),
    }
  }

  /** A stream that an earlier release has created for this restore can have its partitions in other shards. */
  private async arePartitionsIn(shard: number, { partitions }: ImageFilter): Promise<boolean> {
    for (const { stream, partition } of partitions) {
      const { name } = this.options.streams.get(stream)!
      if (!this.placements.has(name)) this.placements.set(name, this.target.placementOf(name))
      const placement = await this.placements.get(name)!
      if (partition >= placement.partitions) return false
      if (shardOfSlot(slotOf(partitionKey(placement, partition)), this.options.shardCount) !== shard)
        return false
    }
    return true
  }

  private async addRecords(
    shard: ShardEntry,
    { partitions }: ImageFilter,
    upload: ImageUpload,
    noteRead: (bytes: number) => void,
  ): Promise<void> {
    const { directory, streams } = this.options
    const logs = new Map(
      partitions
        .filter(each => logStart(each) < each.end)
        .map(each => [
          partitionLog(each, each.birth),
          partitionLog({ ...each, stream: streams.get(each.stream)!.id }, each.birth),
        ]),
    )
    for (const part of shard.snapshot!.parts) {
      const file = parseRecordPartName(part.name)
      const log = logs.get(file?.log ?? '')
      if (file === null || log === undefined) continue
      const name = recordPartName({ log, baseOffset: file.baseOffset })
      for await (const chunk of freeing(readPart(directory, shard, part))) {
        await upload.add(name, [chunk])
        noteRead(chunk.length)
      }
      await upload.send(name)
    }
  }

  /** Geo objects and the offsets of groups come first among the rows, so reading them again is short. */
  private async *otherLines(shard: ShardEntry, { noted, groups }: ImageFilter): AsyncGenerator<string> {
    const { directory, streams, signal } = this.options
    const names = new Map([...streams].map(([old, { name }]) => [old, name]))
    const linesOf = (rows: RowStore) => dump(rows, names, { keys: 0, places: 0, records: 0, groups: 0 })
    const fail = (what: string) => new RoundhouseError('CORRUPT', { where: shard.file, what })
    const end = endOf(groups.size > 0 ? prefixes.field : prefixes.geoObject)
    const clock = noted.get(systemRows.clock)
    for await (const block of freeing(readRowBlocks(directory, shard))) {
      signal.throwIfAborted()
      const geoObjects = new MemoryRows()
      if (clock !== undefined) geoObjects.put(systemRows.clock, clock)
      let last = ''
      for (const { key, value } of unpackRows(block, fail)) {
        last = key
        if (key.startsWith(prefixes.geoObject)) geoObjects.put(key, value)
        else if (key.startsWith(prefixes.field) && groups.has(key.slice(1, generationEnd)))
          noted.put(key, Uint8Array.from(value))
      }
      yield* linesOf(geoObjects)
      if (last >= end) break
    }
    yield* linesOf(noted)
  }
}

/** Frees each frame of a backup once the consumer has moved on to a view of the next one (lib/disposable.ts). */
async function* freeing(views: AsyncIterable<Buffer>): AsyncGenerator<Buffer> {
  let last: ArrayBufferLike | null = null
  for await (const view of views) {
    if (last !== null && last !== view.buffer) dispose(disposable(new Uint8Array(last)))
    last = view.buffer
    yield view
  }
}
