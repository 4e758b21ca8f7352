/**
 * Restores keys and geo objects: source → filter → sorted rows per shard of the cluster → image (docs/internals/images.md).
 *
 * Shard counts are powers of two and shards are ranges of slots, so a shard of the backup is kept, split, or merged with its
 * neighbors. A *job* restores some adjacent shards of the cluster from the shards of the backup that can have their keys.
 */
import { shardOfDatabase } from '../../../base/api/databases.ts'
import { type Sharding, slotsOfShard, tagOfSlot } from '../../../base/api/slot.ts'
import { nullIf, RoundhouseError } from '../../../base/errors.ts'
import { firstWhere } from '../../../base/lib/bisect.ts'
import type { Bytes } from '../../../base/lib/bytes.ts'
import { inParallel } from '../../../base/lib/in-parallel.ts'
import type { ImageOutcomes } from '../../../core/keyspace/open-image.ts'
import { type ImageDigest, imageParts } from '../../../core/keyspace/rows/image.ts'
import type { ShardEntry } from '../../format/manifest.ts'
import { CallWindow } from '../call-window.ts'
import type { Filter } from '../filter.ts'
import { ImageUpload, type InstallTarget, withRestarts } from '../image-upload.ts'
import type { CountExisting, KeptKeys } from '../kept-keys.ts'
import type { Report } from '../report.ts'
import { KeyImage } from './key-image.ts'
import { type RowKind, SourceRows, type SourceShard } from './source-rows.ts'

export type KeySource = SourceShard & Pick<ShardEntry, 'shard' | 'places' | 'databases'>

export interface KeyTarget {
  readonly images: InstallTarget
  run(command: string, args: readonly (Bytes | string)[]): Promise<unknown>
}

/** The hold of a rewind, which also deletes the selected keys and geo objects that the sources lack. */
export interface KeyHold {
  readonly number: number
  /** The databases that can have keys in the cluster. */
  readonly databases: readonly number[]
}

export interface KeyOptions {
  readonly hold?: KeyHold | undefined
  /** Sees each batch of keys in a dry run. */
  readonly onKeys?: (image: KeyImage, batch: Buffer, countExisting: CountExisting) => Promise<void>
  /** Makes a dry run report each batch that it would merge, and how much of it only replaces what the shard has. */
  readonly onRows?: (shard: number, batch: Buffer, replacedRows: number, replacedBytes: number) => void
  readonly sources: readonly KeySource[]
  readonly sourceCount: number
  readonly filter: Filter
  readonly overwrite: boolean
  readonly isDryRun: boolean
  /** Collects names for the report. */
  readonly keptKeys?: KeptKeys
  /** Lists a source whose keys are miscounted, instead of failing. */
  readonly skipsDamaged?: boolean | undefined
  /** The shards of the cluster that an earlier run has restored and checked. */
  readonly done: ReadonlySet<number>
  /** Called once a shard of the cluster is restored and checked. */
  readonly onDone: (shard: number, report: Partial<Report>) => Promise<void>
  /** Called with each further number of bytes of the sources' rows that is done. A repeated attempt counts again. */
  readonly onProgress: (bytes: number) => void
}

/** Each upload takes about 3 MiB, and a node accepts 64. */
const uploadsMax = 32
const jobsAtOnce = 8
/** A load reads its sources side by side, at about 2 MiB each, and a source that is divided among several jobs is read once per job. */
const ratioMax = 256
const sourcesAtOnce = 32
const chunkBytes = 256 * 1024
/** A client's write may wait for all batches that are in flight. A geo object can cause many events. */
const batches = {
  rowsMax: 1_000,
  geoObjectsMax: 200,
  bytesInFlightMax: 1024 * 1024,
  gatheredBytesMax: 32 * 1024 * 1024,
} as const
/** A node discards an upload after a minute without a request. */
const keepAliveMs = 15_000

export async function restoreKeys(target: KeyTarget, options: KeyOptions): Promise<void> {
  const { shardCount, shardEpoch } = await target.images.describe()
  const ratio = shardCount / options.sourceCount
  // A renamed key can be in any slot, so each image would have too many sources to sort.
  const mayLoad = !options.filter.movesKeys && Math.max(ratio, 1 / ratio) <= ratioMax && !options.isDryRun
  const targets = options.filter.movesKeys ? shardCount : Math.max(1, ratio)
  // The jobs cover all shards only if this divides their number, which is a power of two.
  const width = mayLoad ? Math.min(targets, 2 ** Math.floor(Math.log2(uploadsMax))) : targets
  const jobs = Array.from({ length: shardCount / width }, (_, i) => {
    const shards = Array.from({ length: width }, (_, j) => i * width + j)
    return new Job(target, options, { shardCount, shardEpoch }, shards, width / targets)
  })
  const atOnce = Math.max(
    1,
    Math.min(jobsAtOnce, uploadsMax / width, mayLoad ? sourcesAtOnce * ratio : jobsAtOnce),
  )
  await inParallel(jobs, atOnce, job => withRestarts(() => job.run(mayLoad)))
}

class Job {
  private readonly target: KeyTarget
  private readonly options: KeyOptions
  private readonly layout: Sharding
  private readonly left: Set<number>
  /** The part of each source's rows that belongs to this job. */
  private readonly share: number
  private nowMs = 0
  private hasRun = false

  constructor(target: KeyTarget, options: KeyOptions, layout: Sharding, shards: number[], share: number) {
    this.target = target
    this.options = options
    this.layout = layout
    this.left = new Set(shards.filter(shard => !options.done.has(shard)))
    this.share = share
  }

  async run(mayLoad: boolean): Promise<void> {
    if (this.left.size === 0) return
    if (this.hasRun && this.options.keptKeys !== undefined) this.options.keptKeys.mayHaveOwn = true
    this.hasRun = true
    this.nowMs = (await this.target.images.describe()).timeMs
    if (mayLoad) await this.load()
    if (this.left.size > 0) await this.merge()
  }

  /**
   * A shard without keys loads its image as a whole. If the shard gets a key meanwhile, the image is not loaded, and `merge` restores that
   * shard.
   */
  private async load(): Promise<void> {
    const { images: nodes } = this.target
    const uploads = new Map<KeyImage, ImageUpload>()
    await inParallel([...this.left], uploadsMax, async shard => {
      if (!(await nodes.isVacant(shard))) return
      const image = await this.open(shard)
      const upload = new ImageUpload(await nodes.nodeFor(shard))
      image.sink = {
        rowsMax: Number.POSITIVE_INFINITY,
        bytesMax: chunkBytes,
        rows: packed => upload.add(imageParts.rows, packed),
        beside: packed => upload.add(imageParts.patch, packed),
      }
      uploads.set(image, upload)
    })
    const loaded: KeyImage[] = []
    const timer = setInterval(() => {
      for (const upload of uploads.values()) upload.keepAlive()
    }, keepAliveMs)
    try {
      const images = [...uploads.keys()]
      await pass([...this.readersFor(images)], 'keys', images)
      await inParallel(images, uploadsMax, async image => {
        // Loading needs the right to write all keys, whereas each batch of a merge needs only the right to write its own keys.
        const outcome = await uploads
          .get(image)!
          .install(image.shard, image.revision, 'keys')
          .catch(nullIf('DENIED'))
        if (outcome === 'installed') loaded.push(image)
      })
    } finally {
      clearInterval(timer)
    }
    await this.finish(loaded, 'loaded')
  }

  /** Sends the images in batches, which the shards apply between the calls of their clients. */
  private async merge(): Promise<void> {
    const { isDryRun, onRows } = this.options
    const images = await inParallel([...this.left], uploadsMax, shard => this.open(shard))
    for (const reader of this.readersFor(images)) {
      // All elements of a collection must be applied before its header.
      if (!isDryRun || onRows !== undefined) await this.sendInBatches(reader, 'elements', images)
      await this.sendInBatches(reader, 'headers', images)
    }
    await this.finish(images, 'merged')
  }

  private async finish(images: readonly KeyImage[], way: 'loaded' | 'merged'): Promise<void> {
    for (const reader of this.options.filter.hasAllKeys ? this.readersFor(images, true) : [])
      await this.sendInBatches(reader, 'geo objects', images)
    await inParallel(images, uploadsMax, async image => {
      const deleted = await this.prune(image, way)
      const taken = this.options.isDryRun ? this.predict(image) : await this.close(image)
      const { counts, skipped, shard } = image
      await this.options.onDone(shard, {
        ...taken,
        deleted,
        expired: taken.expired + counts.expired,
        skipped,
        [way]: 1,
      })
      this.left.delete(shard)
    })
  }

  private async open(shard: number): Promise<KeyImage> {
    const { isDryRun, hold } = this.options
    const args = hold === undefined ? [] : [String(hold.number)]
    return new KeyImage(shard, isDryRun ? 0 : Number(await this.call('IMAGE.OPEN', shard, ...args)))
  }

  /** Returns the number of keys and geo objects deleted. Loaded keys keep their old revisions, and their shard had no others. */
  private async prune({ shard, revision }: KeyImage, way: 'loaded' | 'merged'): Promise<number> {
    const { hold, filter } = this.options
    if (hold === undefined) return 0
    const isHere = (database: number) => database === 0 || shardOfDatabase(database, this.layout) === shard
    const ranges = (way === 'loaded' ? [] : hold.databases)
      .filter(database => isHere(database) && filter.hasKeysIn(database))
      .flatMap(database => filter.newPrefixes.map(prefix => [String(database), prefix]))
    let deleted = 0
    for (const range of filter.hasAllKeys ? [...ranges, ['GEO', '']] : ranges)
      for (let from: Bytes | string | undefined = ''; from !== undefined; ) {
        const reply = (await this.call('IMAGE.PRUNE', shard, String(revision), ...range, from)) as Buffer[]
        deleted += Number(String(reply[0]))
        from = reply[1]
      }
    return deleted
  }

  /** Compares what the shard has taken with what the backup has for it. */
  private async close({ shard, revision, digest, counts }: KeyImage): Promise<ImageOutcomes> {
    const reply = await this.call('IMAGE.CLOSE', shard, String(revision))
    const { rows, checksum, ...taken }: ImageDigest & ImageOutcomes = JSON.parse(String(reply))
    const text = (items: number, { rows, checksum }: ImageDigest) =>
      `${items} keys and geo objects in ${rows} rows with checksum ${checksum.toString(16)}`
    const found = text(taken.keys + taken.places + taken.kept + taken.expired, { rows, checksum })
    const expected = text(counts.keys + counts.places, digest)
    if (found === expected) return taken
    const what = `it has taken ${found}, but the backup has ${expected} for it; repeat the command`
    throw new RoundhouseError('CORRUPT', { where: `the restore of shard ${shard}`, what })
  }

  private predict({ counts: { keys, places }, existing }: KeyImage): ImageOutcomes {
    const both = existing.keys + existing.places
    return this.options.overwrite
      ? { keys, places, replaced: both, kept: 0, expired: 0 }
      : { keys: keys - existing.keys, places: places - existing.places, replaced: 0, kept: both, expired: 0 }
  }

  /** Each reader is created when it is needed, so that a merge holds the collections of only one source. */
  private *readersFor(images: readonly KeyImage[], isForGeo = false): Generator<SourceRows> {
    const { layout, nowMs } = this
    const { shardCount } = layout
    const { sources: all, sourceCount, filter, skipsDamaged = false } = this.options
    const ratio = shardCount / sourceCount
    const byShard: KeyImage[] = []
    for (const image of images) byShard[image.shard] = image
    const feeds = ({ shard: own, databases = [] }: KeySource, { shard }: KeyImage) =>
      filter.movesKeys ||
      (ratio > 1 ? Math.floor(shard / ratio) === own : Math.floor(own * ratio) === shard) ||
      databases.some(database => filter.hasKeysIn(database) && shardOfDatabase(database, layout) === shard)
    const sources = all.filter(
      source => source[isForGeo ? 'places' : 'keys'] > 0 && images.some(image => feeds(source, image)),
    )
    for (const [position, source] of sources.entries()) {
      const onlyShard = ratio > 1 || filter.movesKeys ? null : Math.floor(source.shard * ratio)
      const onRead = (bytes: number) => this.options.onProgress(Math.floor(bytes * this.share))
      const facts = { ...layout, filter, nowMs, position, sources: sources.length, onlyShard, onRead }
      yield new SourceRows(source, { ...facts, skipsDamaged, images: byShard })
    }
  }

  /** Returns once the shards have applied these rows. */
  private async sendInBatches(reader: SourceRows, kind: RowKind, images: readonly KeyImage[]): Promise<void> {
    const { overwrite, isDryRun, keptKeys, onKeys, onRows } = this.options
    const calls = new CallWindow(batches.bytesInFlightMax)
    const rule = overwrite ? 'OVERWRITE' : 'KEEP'
    const isGeo = kind === 'geo objects'
    for (const image of images) {
      const send = async (batch: Buffer) => {
        const { shard, revision } = image
        const countExisting = async (part: Buffer, ...unit: string[]) =>
          Number(await this.call('IMAGE.EXISTING', shard, part, ...unit))
        const found = isDryRun && kind !== 'elements' ? await countExisting(batch) : 0
        onRows?.(shard, batch, found, found && (await countExisting(batch, 'BYTES')))
        image.existing[isGeo ? 'places' : 'keys'] += found
        if (kind === 'headers') await onKeys?.(image, batch, countExisting)
        // A key that is created after this check, or that the user may write but not read, is counted without its name.
        if (kind === 'headers' && !overwrite)
          await keptKeys?.addExisting(batch, countExisting).catch(nullIf('DENIED'))
        // A shard stops early once its fences have emitted many events.
        for (let left = isDryRun ? 0 : batch.length; left > 0; )
          left = Number(await this.call('IMAGE.MERGE', shard, String(revision), rule, batch.subarray(-left)))
      }
      image.sink = {
        rowsMax: isGeo ? batches.geoObjectsMax : batches.rowsMax,
        bytesMax: Math.min(chunkBytes, batches.gatheredBytesMax / images.length),
        rows: async packed => {
          const batch = Buffer.from(packed)
          await calls.start(() => send(batch), batch.length, 0)
          if (calls.failure !== null) throw calls.failure
        },
      }
    }
    await pass([reader], kind, images).finally(() => calls.settled())
    if (calls.failure !== null) throw calls.failure
  }

  private call(command: string, shard: number, ...args: (Bytes | string)[]): Promise<unknown> {
    return this.target.run(command, [
      `{${tagOfSlot(slotsOfShard(shard, this.layout.shardCount).from)}}`,
      ...args,
    ])
  }
}

/** Adds the rows of all readers to their images, in key order. */
async function pass(
  readers: readonly SourceRows[],
  kind: RowKind,
  images: readonly KeyImage[],
): Promise<void> {
  /** The reader with the lowest row is last. */
  const waiting: SourceRows[] = []
  const insert = (reader: SourceRows) => {
    const at = firstWhere(0, waiting.length, i => waiting[i]!.cursor.compare(reader.cursor) < 0)
    waiting.splice(at, 0, reader)
  }
  for (const reader of readers) if (await reader.start(kind)) insert(reader)
  for (let reader = waiting.pop(); reader !== undefined; reader = waiting.pop()) {
    const full = reader.passUntil(waiting.at(-1)?.cursor ?? null)
    if (full !== null) await full.flush()
    if (!reader.hasRow) for (const image of images) image.release()
    if (reader.hasRow || (await reader.resume())) insert(reader)
  }
  for (const image of images) await image.flush()
}
