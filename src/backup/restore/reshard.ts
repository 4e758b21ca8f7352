/**
 * Restores the keys of a physical backup into a cluster with another shard count, as one image (shard/catch-up/images.ts) per new shard.
 * Shard counts are powers of two and shards are ranges of slots, so an old shard is split, or several are merged. Either keeps
 * the rows sorted.
 *
 * This is only a faster way to write keys. Those of a shard that gets no image, for whatever reason, are restored with commands
 * afterward. So are all records, geo objects, fences and consumer groups.
 */
import { createHash } from 'node:crypto'
import { join } from 'node:path'
import { shardOfDatabase } from '../../api/databases.ts'
import { shardOfSlot, slotOf } from '../../api/slot.ts'
import { hasCode } from '../../errors.ts'
import { imageParts } from '../../keyspace/rows/image.ts'
import { emptyRow } from '../../keyspace/rows/rows.ts'
import { firstWhere } from '../../lib/bisect.ts'
import type { Bytes } from '../../lib/bytes.ts'
import { packedBytes, packRow } from '../../storage/state/row-codec.ts'
import type { DumpChoice } from '../dump/dump.ts'
import type { Manifest, ShardEntry } from '../format/manifest.ts'
import { readRowBlocks } from '../format/snapshot-file.ts'
import { ImageUpload, rowBytesMax } from './image-upload.ts'
import type { InstallTarget } from './install.ts'
import { MovedRows } from './moved-rows.ts'
import type { WrittenCounts } from './write-back.ts'

export interface ReshardOptions {
  readonly directory: string
  readonly manifest: Pick<Manifest, 'shard_count' | 'shards'>
  /** The same in all runs of one restore, and in no other. */
  readonly nonce: string
  readonly counts: Pick<WrittenCounts, 'keys' | 'expired'>
  readonly signal: AbortSignal
  /** Called with the bytes of an old shard that are done. */
  readonly onRead: (shard: ShardEntry, bytes: number) => void
}

/** An old shard is read again for every this many new ones. */
const imagesPerPass = 8
/** Beyond this ratio of the shard counts, a split reads a shard too often, and a merge holds too many blocks. */
const ratioMax = 256
const passesAtOnce = 4
const bufferBytes = 256 * 1024

/** Returns the keys that are left to restore with commands. */
export async function reshard(
  target: InstallTarget,
  options: ReshardOptions,
): Promise<Omit<DumpChoice, 'hasOthers'>> {
  const { shardCount } = await target.describe()
  const ratio = shardCount / options.manifest.shard_count
  if (Math.max(ratio, 1 / ratio) > ratioMax) return { hasKey: () => true }
  const resharder = new Resharder(target, options, shardCount)
  const width = Math.max(1, Math.min(ratio, imagesPerPass))
  const passes = Array.from({ length: shardCount / width }, (_, i) =>
    Array.from({ length: width }, (_, j) => i * width + j),
  )
  const take = async () => {
    for (let shards = passes.shift(); shards !== undefined; shards = passes.shift())
      await resharder.pass(shards).catch((error: unknown) => {
        if (hasCode(error, 'DENIED', 'NO_SPACE', 'NO_SUCH_TRANSFER', 'OVERLOADED', 'UNREACHABLE')) return
        passes.length = 0
        throw error
      })
  }
  const takers = Array.from({ length: ratio < 1 / 16 ? 1 : passesAtOnce }, take)
  for (const result of await Promise.allSettled(takers)) if (result.status === 'rejected') throw result.reason
  const { installed } = resharder
  if (installed.size === shardCount) return { hasKey: () => false, skips: 'keys' }
  return { hasKey: (key, database) => !installed.has(shardOfKey(key, database, shardCount)) }
}

const shardOfKey = (key: Bytes, database: number, shardCount: number) =>
  database === 0 ? shardOfSlot(slotOf(key), shardCount) : shardOfDatabase(database, shardCount)

class Resharder {
  readonly installed = new Set<number>()
  private readonly target: InstallTarget
  private readonly options: ReshardOptions
  private readonly shardCount: number
  private readonly restoreId: string
  private readonly readBytes = new Map<ShardEntry, number>()

  constructor(target: InstallTarget, options: ReshardOptions, shardCount: number) {
    this.target = target
    this.options = options
    this.shardCount = shardCount
    // An image of an earlier run does not count if that run has skipped other damaged shards.
    const identity = JSON.stringify([options.nonce, options.manifest.shards.map(({ shard }) => shard)])
    this.restoreId = createHash('sha256').update(identity).digest('hex').slice(0, 16)
  }

  /** Installs the images of these new shards. */
  async pass(shards: readonly number[]): Promise<void> {
    const { target, restoreId, installed } = this
    const images = new Map<number, NewImage>()
    for (const shard of shards) {
      const known = await target.probe(shard, restoreId)
      if (known === 'installed') installed.add(shard)
      else if (known !== null && known !== 'occupied')
        images.set(shard, new NewImage(new ImageUpload(await target.nodeFor(shard), restoreId)))
    }
    const olds = this.options.manifest.shards.filter(old =>
      [...images.keys()].some(shard => this.feeds(old, shard)),
    )
    const { timeMs } = await target.describe()
    const sources = olds.map((old, position) =>
      this.rowsOf(old, images, { nowMs: timeMs, position, count: olds.length }),
    )
    for (const source of sources) if (!(await source.prepare())) return
    if (!(await merge(sources))) return
    const revision = Math.max(0, ...olds.map(old => old.revision))
    const { counts } = this.options
    const installs = [...images].map(async ([shard, image]) => {
      await image.flush(0)
      if ((await image.upload.install(shard, revision)) !== 'installed') return
      installed.add(shard)
      counts.keys += image.keys
      counts.expired += image.expired
    })
    for (const result of await Promise.allSettled(installs))
      if (result.status === 'rejected') throw result.reason
  }

  /** Whether the old shard can have keys of the new one. */
  private feeds({ shard: old, databases = [] }: ShardEntry, shard: number): boolean {
    const ratio = this.shardCount / this.options.manifest.shard_count
    if (ratio > 1 ? Math.floor(shard / ratio) === old : Math.floor(old * ratio) === shard) return true
    return databases.some(database => shardOfDatabase(database, this.shardCount) === shard)
  }

  private rowsOf(
    old: ShardEntry,
    images: ReadonlyMap<number, NewImage>,
    facts: { readonly nowMs: number; readonly position: number; readonly count: number },
  ): MovedRows<NewImage> {
    const { shardCount, readBytes } = this
    const { directory, manifest, signal, onRead } = this.options
    const passes = Math.max(1, shardCount / manifest.shard_count / imagesPerPass)
    async function* blocks(): AsyncGenerator<Buffer> {
      for await (const block of readRowBlocks(directory, old)) {
        signal.throwIfAborted()
        yield block
      }
    }
    return new MovedRows(
      { where: join(directory, old.file), blocks },
      {
        ...facts,
        targetOf: (key, database) => images.get(shardOfKey(key, database, shardCount)) ?? null,
        onKey: (image, dueRows) => image.noteKey(dueRows),
        onRead: bytes => {
          readBytes.set(old, (readBytes.get(old) ?? 0) + Math.floor(bytes / passes))
          onRead(old, readBytes.get(old)!)
        },
      },
    )
  }
}

/** Adds the rows of all sources to their images, in key order. Returns false if a row is too long for an image. */
async function merge(sources: readonly MovedRows<NewImage>[]): Promise<boolean> {
  /** The source with the lowest row is last. */
  const waiting: MovedRows<NewImage>[] = []
  const insert = (source: MovedRows<NewImage>) => {
    const at = firstWhere(0, waiting.length, i => waiting[i]!.cursor.compare(source.cursor) < 0)
    waiting.splice(at, 0, source)
  }
  for (const source of sources) if (await source.nextBlock()) insert(source)
  for (let source = waiting.pop(); source !== undefined; source = waiting.pop()) {
    const { block, start, end } = source.cursor
    if (end - start > rowBytesMax) return false
    const image = source.target
    image.rows.copy(block, start, end)
    if (image.isDue) await image.flush(bufferBytes)
    if (source.next() || (await source.nextBlock())) insert(source)
  }
  return true
}

/** The rows of a part of an image that are not passed to the upload yet. */
class PartBuffer {
  private buffer = Buffer.alloc(0)
  length = 0

  copy(block: Buffer, start: number, end: number): void {
    this.reserve(end - start)
    this.length += block.copy(this.buffer, this.length, start, end)
  }

  addEmpty(row: string): void {
    this.reserve(packedBytes(row, emptyRow))
    this.length = packRow(this.buffer, this.length, row, emptyRow)
  }

  private reserve(bytes: number): void {
    if (this.length + bytes <= this.buffer.length) return
    const grown = Buffer.allocUnsafe(this.length + bytes + bufferBytes)
    this.buffer.copy(grown, 0, 0, this.length)
    this.buffer = grown
  }

  /** The result is valid until the next row is added. */
  take(): Buffer {
    const taken = this.buffer.subarray(0, this.length)
    this.length = 0
    return taken
  }
}

class NewImage {
  readonly upload: ImageUpload
  readonly rows = new PartBuffer()
  /** The due index is not in the order of the keys. */
  private readonly patch = new PartBuffer()
  keys = 0
  expired = 0

  constructor(upload: ImageUpload) {
    this.upload = upload
  }

  noteKey(dueRows: readonly string[] | null): void {
    if (dueRows === null) this.expired++
    else this.keys++
    for (const row of dueRows ?? []) this.patch.addEmpty(row)
  }

  get isDue(): boolean {
    return this.rows.length > bufferBytes || this.patch.length > bufferBytes
  }

  /** Passes on each part that has more than `keptBytes`. */
  async flush(keptBytes: number): Promise<void> {
    if (this.rows.length > keptBytes) await this.upload.add(imageParts.rows, [this.rows.take()])
    if (this.patch.length > keptBytes) await this.upload.add(imageParts.patch, [this.patch.take()])
  }
}
