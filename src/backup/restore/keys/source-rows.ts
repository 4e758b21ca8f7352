import { shardOfDatabase } from '../../../api/databases.ts'
import { shardOfSlot, slotOf } from '../../../api/slot.ts'
import { soundHeader } from '../../../commands/keys/image-slice.ts'
import { RoundhouseError } from '../../../errors.ts'
import { flushedBefore } from '../../../keyspace/flushes.ts'
import { expiryIn } from '../../../keyspace/geo/object-rows.ts'
import { limits } from '../../../keyspace/limits.ts'
import { databasePrefix } from '../../../keyspace/rows/database-rows.ts'
import { isGenerationCode, rowsBesideHeader } from '../../../keyspace/rows/image.ts'
import {
  decodeHeader,
  generationAt,
  generationBytes,
  type Header,
  hasExpiryAt,
  type ListHeader,
  prefixes,
  readNumber,
  systemRows,
  typeBytes,
  writeNumber,
} from '../../../keyspace/rows/rows.ts'
import { type Bytes, quote } from '../../../lib/bytes.ts'
import { crc32Part } from '../../../lib/crc.ts'
import { packedBytes, packRow } from '../../../storage/state/row-codec.ts'
import { RowCursor } from '../../format/row-cursor.ts'
import type { Filter } from '../filter.ts'
import { Collections } from './collections.ts'
import type { KeyImage } from './key-image.ts'

/** The sorted rows of one shard of a backup. */
export interface SourceShard {
  readonly where: string
  /** The number of keys that the manifest lists. */
  readonly keys: number
  /** A block is valid until the next one is requested. */
  readonly blocks: () => AsyncIterable<Buffer>
}

export interface Destinations {
  readonly filter: Filter
  readonly skipsDamaged: boolean
  readonly shardCount: number
  /** The time of the cluster. */
  readonly nowMs: number
  /** By shard. Rows of other shards are passed over. */
  readonly images: readonly (KeyImage | undefined)[]
  /** Which of how many sources of these images this is. */
  readonly position: number
  readonly sources: number
  /** The shard of all keys in database 0, if it is known without hashing them. */
  readonly onlyShard: number | null
  /** Called for the passes that include the headers. */
  readonly onRead: (bytes: number) => void
}

/** `keys` is the headers and the elements together. */
export type RowKind = 'keys' | 'headers' | 'elements' | 'geo objects'

const codeOf = (prefix: string) => prefix.charCodeAt(0)
const [headerCode, clockCode, geoCode] = [prefixes.header, prefixes.clock, prefixes.geoObject].map(codeOf)
const [garbageCode, listCode] = [prefixes.garbage, prefixes.element].map(codeOf)
const noRows = Buffer.alloc(0)
/** A row must fit into one request. Only a field whose name and value both have nearly the largest size does not. */
const rowBytesMax = 16 * 1024 * 1024 - 16 * 1024

/**
 * Passes the selected rows of one shard of a backup to the images of their new shards, in key order.
 *
 * An element's row names only a generation, and some elements precede the headers. An extra pass therefore finds the
 * generations of the selected keys, once the first collection is met. Rows of any other generation are dropped: those of
 * deleted, flushed and expired keys, of consumer groups and of partitions. The rest get the image's revision and their number
 * as a generation, which keeps them sorted. No value but a header contains a generation.
 */
export class SourceRows {
  cursor = new RowCursor(noRows, '')
  hasRow = false
  private readonly source: SourceShard
  private readonly to: Destinations
  private collections: Collections | null = null
  /** By collection: the positions that are left of a list whose trimmed rows are not swept yet. */
  private readonly trimmed = new Map<number, ListHeader>()
  private clockMs = 0
  private flushes: Bytes | undefined
  private kind: RowKind = 'keys'
  private blocks: AsyncIterator<Buffer> | null = null
  /** Why `next` has returned false. */
  private awaits: 'block' | 'collections' | 'nothing' = 'block'
  private headers = 0
  /** The image of the cursor's row, and its new name if it is a header. */
  private image!: KeyImage
  private name: Buffer | null = null

  constructor(source: SourceShard, to: Destinations) {
    this.source = source
    this.to = to
  }

  /** Starts a pass, and moves to its first row. Returns false if there is none. */
  start(kind: RowKind): Promise<boolean> {
    this.kind = kind
    this.blocks = this.source.blocks()[Symbol.asyncIterator]()
    this.awaits = 'block'
    this.headers = 0
    return this.resume()
  }

  /**
   * Adds the cursor's row to its image, and the following ones that precede `limit` and need no read. Returns early with an
   * image that is full. Unless `hasRow` is true afterward, call `resume`.
   */
  passUntil(limit: RowCursor | null): KeyImage | null {
    do {
      const { image } = this
      this.pass()
      this.hasRow = this.next()
      if (image.isFull) return image
    } while (this.hasRow && (limit === null || this.cursor.compare(limit) < 0))
    return null
  }

  private next(): boolean {
    while (this.cursor.next()) {
      if (this.takes()) return true
      if (this.awaits !== 'block') break
    }
    return false
  }

  private get hasHeaders(): boolean {
    return this.kind === 'keys' || this.kind === 'headers'
  }

  /** Moves to the next row, and returns false at the end. No view of the earlier rows may be used afterward. */
  async resume(): Promise<boolean> {
    for (;;) {
      if (this.awaits === 'nothing') return false
      if (this.awaits === 'collections') {
        this.awaits = 'block'
        await this.findCollections()
        if (this.takes()) return true
      } else {
        const { done, value: block } = await this.blocks!.next()
        if (done) return this.end()
        if (this.hasHeaders) this.to.onRead(block.length)
        this.cursor = new RowCursor(block, this.source.where)
      }
      if (this.next()) return true
    }
  }

  /** The manifest has the count that the shard itself kept, so this notices a key that the pass has missed. */
  private end(): false {
    const { where, keys } = this.source
    if (!this.hasHeaders || this.headers === keys) return false
    const why = `it has ${this.headers} of its ${keys} keys`
    if (!this.to.skipsDamaged)
      throw new RoundhouseError('CORRUPT', { where, what: `${why}; --skip-damaged restores those` })
    this.to.images.find(image => image !== undefined)!.skipped.push({ what: where, why })
    return false
  }

  private pass(): void {
    const { cursor, image, name } = this
    const code = cursor.block[cursor.namespaceAt]
    if (code === headerCode || code === geoCode) image.counts[code === geoCode ? 'places' : 'keys']++
    if (name === null) {
      image.add(cursor.block, cursor.start, cursor.end)
      return
    }
    const row = databasePrefix(cursor.database) + prefixes.header + name.toString('latin1')
    const packed = Buffer.allocUnsafe(packedBytes(row, cursor.value))
    image.add(packed, 0, packRow(packed, 0, row, cursor.value))
  }

  private takes(): boolean {
    const { cursor, kind } = this
    const code = cursor.block[cursor.namespaceAt]!
    this.name = null
    if (code === clockCode) this.noteSystemRow(cursor)
    if (kind === 'geo objects') return this.takesGeoObject()
    if (code === headerCode) return kind !== 'elements' && this.takesHeader()
    return kind !== 'headers' && isGenerationCode[code]! && this.takesElement(code)
  }

  /** These rows precede all headers. */
  private noteSystemRow({ row, value }: RowCursor): void {
    if (row === systemRows.clock) this.clockMs = readNumber(value, 0)
    if (row === systemRows.flushed) this.flushes = Uint8Array.from(value)
  }

  private takesGeoObject(): boolean {
    const { cursor, to } = this
    const code = cursor.block[cursor.keyAt]!
    if (code > geoCode!) this.awaits = 'nothing'
    if (code !== geoCode) return false
    const id = cursor.name.subarray(2 + cursor.name.readUInt16BE(0))
    const image = to.images[shardOfSlot(slotOf(id), to.shardCount)]
    if (image === undefined) return false
    this.image = image
    const isLive = (expiryIn(cursor.value) ?? Number.POSITIVE_INFINITY) > to.nowMs
    if (!isLive) image.counts.expired++
    return isLive
  }

  /** Returns the image of a selected key, even if it has expired, and sets `name` if that changes. */
  private imageOf(cursor: RowCursor): KeyImage | undefined {
    const { filter, images, shardCount, onlyShard } = this.to
    const { database } = cursor
    if (filter.hasAllKeys && database === 0 && onlyShard !== null) return images[onlyShard]
    const name = filter.key(cursor.name, database)
    if (name === null) return undefined
    if (filter.renamesKeys) this.name = name
    if (database !== 0) return images[shardOfDatabase(database, shardCount)]
    return images[onlyShard ?? shardOfSlot(slotOf(name), shardCount)]
  }

  private isFlushed({ block, valueAt, database }: RowCursor): boolean {
    return (
      this.flushes !== undefined && readNumber(block, valueAt + 2) < flushedBefore(this.flushes, database)
    )
  }

  private takesHeader(): boolean {
    const { cursor } = this
    const { block, valueAt } = cursor
    const isString = block[valueAt] === typeBytes.string
    if (this.isFlushed(cursor)) return false
    if (!isString && this.collections === null) return this.awaitCollections()
    this.headers++
    const image = this.imageOf(cursor)
    if (image === undefined) return false
    this.image = image
    const expires = hasExpiryAt(block, valueAt)
    if (isString && !expires && this.name === null && cursor.end - valueAt >= 10) return true
    const header = soundHeader(cursor.value)
    if (header === null) return this.skip('its header is damaged')
    if (this.hasExpired(header)) {
      if (header.expiresAtMs! > this.clockMs) image.counts.expired++
      return false
    }
    const name = this.name ?? cursor.name
    if (!isKeyName(name)) return this.skip(`its new name would have ${name.length} bytes`)
    if (header.type !== 'string') {
      const number = this.numberAt(cursor, generationAt(block, cursor.valueAt))
      if (number < 0) return this.skip(`a field with its name has more than ${rowBytesMax} bytes`)
      if (this.collections!.isShared(number)) return this.skip('it shares its elements with another key')
      this.renumber(generationAt(block, cursor.valueAt), number)
    }
    if (expires || header.type === 'hash' || header.type === 'stream')
      for (const [row, value] of rowsBesideHeader(name.toString('latin1'), decodeHeader(cursor.value, false)))
        image.addBeside(databasePrefix(cursor.database) + row, value)
    return true
  }

  private hasExpired({ expiresAtMs }: Header): boolean {
    return expiresAtMs !== null && expiresAtMs <= this.to.nowMs
  }

  /** Finds the collections for which `takesHeader` reaches the generation. */
  private async findCollections(): Promise<void> {
    const collections = new Collections()
    const marked = new Set<string>()
    const tooLarge = new Set<string>()
    const lists: (readonly [header: ListHeader, database: number])[] = []
    for await (const block of this.source.blocks())
      for (const cursor = new RowCursor(block, this.source.where); cursor.next(); ) {
        const code = block[cursor.namespaceAt]
        if (code === garbageCode && cursor.end > cursor.valueAt) marked.add(cursor.row)
        if (cursor.end - cursor.start > rowBytesMax)
          tooLarge.add(`${cursor.database} ${cursor.name.toString('latin1', 0, generationBytes)}`)
        if (code !== headerCode || block[cursor.valueAt] === typeBytes.string || this.isFlushed(cursor))
          continue
        const image = this.imageOf(cursor)
        const header = image === undefined ? null : soundHeader(cursor.value)
        if (header === null || this.hasExpired(header) || !isKeyName(this.name ?? cursor.name)) continue
        const { database } = cursor
        if (header.type === 'hash' && tooLarge.size > 0 && tooLarge.has(`${database} ${header.generation}`))
          continue
        const at = generationAt(block, cursor.valueAt)
        collections.add(readNumber(block, at), block.readUInt32BE(at + 8), database, image!.shard)
        if (
          header.type === 'list' &&
          marked.has(databasePrefix(database) + prefixes.garbage + header.generation)
        )
          lists.push([header, database])
      }
    collections.sort()
    for (const [header, database] of lists) {
      const generation = Buffer.from(header.generation, 'latin1')
      this.trimmed.set(
        collections.find(readNumber(generation, 0), generation.readUInt32BE(8), database),
        header,
      )
    }
    this.collections = collections
  }

  private skip(why: string): false {
    const { name, database } = this.cursor
    this.image.skipped.push({
      what: `key ${quote(name)}${database === 0 ? '' : ` in database ${database}`}`,
      why,
    })
    return false
  }

  private takesElement(code: number): boolean {
    const { cursor, collections } = this
    if (collections === null) return this.awaitCollections()
    const at = cursor.namespaceAt + 1
    const restAt = at + generationBytes
    const number = restAt > cursor.keyEnd ? -1 : this.numberAt(cursor, at)
    // The image has no markers of trims. `rowsBesideHeader` restores that of a stream.
    if (number < 0 || (code === garbageCode && restAt === cursor.keyEnd) || collections.isShared(number))
      return false
    const left = code === listCode ? this.trimmed.get(number) : undefined
    const position = left === undefined ? 0 : readNumber(cursor.block, restAt)
    if (left !== undefined && (position < left.head || position >= left.tail)) return false
    this.image = this.to.images[collections.shardOf(number)]!
    this.renumber(at, number)
    return true
  }

  private awaitCollections(): false {
    this.awaits = 'collections'
    return false
  }

  private numberAt({ block, database }: RowCursor, at: number): number {
    return this.collections!.find(readNumber(block, at), block.readUInt32BE(at + 8), database)
  }

  private renumber(at: number, number: number): void {
    const { block, keyAt, keyEnd, valueAt, end } = this.cursor
    writeNumber(block, at, this.image.revision)
    block.writeUInt32BE(number * this.to.sources + this.to.position, at + 8)
    block.writeUInt32LE(
      crc32Part(block, valueAt, end, crc32Part(block, keyAt, keyEnd, keyEnd - keyAt)),
      keyEnd,
    )
  }
}

const isKeyName = ({ length }: Bytes) => length > 0 && length <= limits.keyBytesMax
