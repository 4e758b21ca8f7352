import { shardOfDatabase } from '../../../base/api/databases.ts'
import { type Sharding, shardOfSlot, slotOf } from '../../../base/api/slot.ts'
import { RoundhouseError } from '../../../base/errors.ts'
import { type Bytes, quote } from '../../../base/lib/bytes.ts'
import { crc32Part } from '../../../base/lib/crc.ts'
import { flushedBefore } from '../../../core/keyspace/flushes.ts'
import { decode, encode, expiryIn } from '../../../core/keyspace/geo/object-rows.ts'
import { limits } from '../../../core/keyspace/limits.ts'
import { databasePrefix } from '../../../core/keyspace/rows/database-rows.ts'
import { isGenerationCode, rowsBesideHeader } from '../../../core/keyspace/rows/image.ts'
import {
  decodeField,
  decodeHeader,
  encodeField,
  encodeHeader,
  generationAt,
  generationBytes,
  hasExpiryAt,
  hasRows,
  hasRowsAt,
  isField,
  prefixes,
  readNumber,
  systemRows,
  typeBytes,
  writeNumber,
} from '../../../core/keyspace/rows/rows.ts'
import { soundHeader } from '../../../core/keyspace/rows/sound-header.ts'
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
  /** Moves the expiry times that are later than `afterMs`. The others have passed. */
  readonly extension?: { readonly afterMs: number; readonly byMs: number } | undefined
  /** A block is valid until the next one is requested. */
  readonly blocks: () => AsyncIterable<Buffer>
}

export interface Destinations extends Sharding {
  readonly filter: Filter
  readonly skipsDamaged: boolean
  /** The time of the cluster. */
  readonly nowMs: number
  /** By shard. Rows of other shards are passed over. */
  readonly images: readonly (KeyImage | undefined)[]
  /** The index of this source among the sources of these images, and the number of those sources. */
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
const [garbageCode, listCode, fieldDueCode] = [prefixes.garbage, prefixes.element, prefixes.fieldDue].map(
  codeOf,
)
const noRows = Buffer.alloc(0)
/** A row must fit into one request. Only a hash field whose name and value both have nearly the largest size exceeds this. */
const rowBytesMax = 16 * 1024 * 1024 - 16 * 1024

/**
 * Passes the selected rows of one shard of a backup to the images of their new shards, in key order.
 *
 * An element's row names only a generation, not its key, and some elements precede the headers. So when the first collection that is stored
 * in rows appears, an extra pass finds the generations of the selected keys. Rows of any other generation are dropped: those of deleted,
 * flushed and expired keys, of consumer groups and of partitions. The remaining rows get a new generation, made of the image's revision and
 * the collection's number, which keeps them sorted. Only the value of a header contains a generation, so no other value must change.
 */
export class SourceRows {
  cursor = new RowCursor(noRows, '')
  hasRow = false
  private readonly source: SourceShard
  private readonly to: Destinations
  private collections: Collections | null = null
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
        if (done) return await this.end()
        if (this.hasHeaders) this.to.onRead(block.length)
        this.cursor = new RowCursor(block, this.source.where)
      }
      if (this.next()) return true
    }
  }

  /** The manifest has the count that the shard itself kept, so this notices a key that the pass has missed. */
  private async end(): Promise<false> {
    if (this.kind === 'keys' || this.kind === 'elements') await this.listDamaged()
    const { where, keys } = this.source
    if (!this.hasHeaders || this.headers === keys) return false
    const why = `it has ${this.headers} of its ${keys} keys`
    if (!this.to.skipsDamaged)
      throw new RoundhouseError('CORRUPT', { where, what: `${why}; --skip-damaged restores those` })
    this.to.images.find(image => image !== undefined)!.skipped.push({ what: where, why })
    return false
  }

  /** Reports the collections that have damaged elements. Such a key is restored as it is, because its other elements can still be read. */
  private async listDamaged(): Promise<void> {
    const { collections } = this
    const damaged = collections?.damaged() ?? new Set()
    for await (const block of damaged.size === 0 ? [] : this.source.blocks())
      for (const cursor = new RowCursor(block, this.source.where); cursor.next(); ) {
        const image = this.collectionAt(cursor)?.image
        const number =
          image === undefined ? -1 : collections!.find(cursor, generationAt(block, cursor.valueAt))
        if (damaged.has(number) && !collections!.isShared(number))
          skip(cursor, image!, 'its elements are damaged in the backup, and were restored as they are')
      }
  }

  private pass(): void {
    const { cursor, image, name } = this
    const code = cursor.block[cursor.namespaceAt]
    if (code === headerCode || code === geoCode) image.counts[code === geoCode ? 'places' : 'keys']++
    const database = this.to.filter.databaseFor(cursor.database)
    if (name === null && database === cursor.database) {
      image.add(cursor.block, cursor.start, cursor.end)
      return
    }
    const row =
      databasePrefix(database) + String.fromCharCode(code!) + (name ?? cursor.name).toString('latin1')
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
    const expiresAtMs = expiryIn(cursor.value)
    if (this.hasExpired(expiresAtMs)) {
      image.counts.expired++
      return false
    }
    if (this.extended(expiresAtMs) !== expiresAtMs)
      this.rewrite(encode({ ...decode(cursor.value), expiresAtMs: this.extended(expiresAtMs) }))
    return true
  }

  /** Returns the image of a selected key, even if it has expired, and sets `name` if that changes. */
  private imageOf(cursor: RowCursor): KeyImage | undefined {
    const { filter, images, shardCount, onlyShard } = this.to
    const database = filter.databaseFor(cursor.database)
    if (filter.hasAllKeys && database === 0 && onlyShard !== null && filter.hasKeysIn(0))
      return images[onlyShard]
    const name = filter.key(cursor.name, cursor.database)
    if (name === null) return undefined
    if (filter.renamesKeys) this.name = name
    if (database !== 0) return images[shardOfDatabase(database, this.to)]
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
    if (hasRowsAt(block, valueAt) && this.collections === null) return this.awaitCollections()
    this.headers++
    const image = this.imageOf(cursor)
    if (image === undefined) return false
    this.image = image
    const expires = hasExpiryAt(block, valueAt)
    if (isString && !expires && this.name === null && cursor.end - valueAt >= 10) return true
    const header = soundHeader(cursor.value)
    if (header === null) return skip(cursor, image, 'its header is damaged')
    if (this.hasExpired(header.expiresAtMs)) {
      if (header.expiresAtMs! > this.clockMs) image.counts.expired++
      return false
    }
    const name = this.name ?? cursor.name
    if (!isKeyName(name)) return skip(cursor, image, `its new name would have ${name.length} bytes`)
    if (this.source.extension !== undefined) {
      header.expiresAtMs = this.extended(header.expiresAtMs)
      if (header.type === 'hash' && hasRows(header)) header.fieldsDueMs = this.extended(header.fieldsDueMs)!
      this.rewrite(encodeHeader(header))
    }
    if (hasRows(header)) {
      const number = this.collections!.find(cursor, generationAt(block, valueAt))
      if (number < 0) return skip(cursor, image, `a field with its name has more than ${rowBytesMax} bytes`)
      if (this.collections!.isShared(number))
        return skip(cursor, image, 'it shares its elements with another key')
      this.renumber(generationAt(block, valueAt), number)
    }
    if (expires || hasRows(header))
      for (const [row, value] of rowsBesideHeader(name.toString('latin1'), decodeHeader(cursor.value, false)))
        image.addBeside(databasePrefix(cursor.database) + row, value)
    return true
  }

  /** Returns the extended expiry time. Extending preserves the order of times, so rows whose keys contain a time stay sorted. */
  private extended(ms: number | null): number | null {
    const { extension } = this.source
    if (extension === undefined || ms === null || ms <= extension.afterMs) return ms
    return Math.min(ms + extension.byMs, Number.MAX_SAFE_INTEGER)
  }

  private hasExpired(ms: number | null): boolean {
    return ms !== null && this.extended(ms)! <= Math.max(this.to.nowMs, this.source.extension?.afterMs ?? 0)
  }

  /** Returns the cursor's key if `takesHeader` reaches its generation. */
  private collectionAt(cursor: RowCursor) {
    const { block, namespaceAt, valueAt } = cursor
    if (block[namespaceAt] !== headerCode || !hasRowsAt(block, valueAt) || this.isFlushed(cursor)) return null
    const image = this.imageOf(cursor)
    const header = image === undefined ? null : soundHeader(cursor.value)
    if (header === null || this.hasExpired(header.expiresAtMs) || !isKeyName(this.name ?? cursor.name))
      return null
    return { image: image!, header }
  }

  private async findCollections(): Promise<void> {
    const collections = new Collections()
    const tooLarge = new Set<string>()
    for await (const block of this.source.blocks())
      for (const cursor = new RowCursor(block, this.source.where); cursor.next(); ) {
        if (cursor.end - cursor.start > rowBytesMax)
          tooLarge.add(`${cursor.database} ${cursor.name.toString('latin1', 0, generationBytes)}`)
        const { image, header } = this.collectionAt(cursor) ?? {}
        if (
          header?.type === 'hash' &&
          tooLarge.size > 0 &&
          tooLarge.has(`${cursor.database} ${header.generation}`)
        )
          continue
        if (image !== undefined) collections.add(cursor, image.shard)
      }
    collections.sort()
    this.collections = collections
  }

  private takesElement(code: number): boolean {
    const { cursor, collections } = this
    if (collections === null) return this.awaitCollections()
    const { block, namespaceAt, keyEnd, value } = cursor
    const restAt = namespaceAt + 1 + generationBytes
    const number = restAt > keyEnd ? -1 : collections.find(cursor, namespaceAt + 1)
    // The image has no markers of trims. `rowsBesideHeader` restores that of a stream.
    if (number < 0 || (code === garbageCode && restAt === keyEnd) || collections.isShared(number))
      return false
    const { header } = collections.open(number)
    const position = restAt + 8 > keyEnd ? Number.NaN : readNumber(block, restAt)
    if (code === listCode && header.type === 'list' && !(position >= header.head && position < header.tail))
      return false
    collections.weigh(number, block.toString('latin1', namespaceAt, keyEnd), value)
    if (header.type === 'hash' && header.expiringFields > 0 && this.source.extension !== undefined) {
      if (code === fieldDueCode && Number.isSafeInteger(position))
        writeNumber(block, restAt, this.extended(position)!)
      const field = code !== fieldDueCode && isField(value) ? decodeField(value) : null
      if (field !== null) value.set(encodeField(field.value, this.extended(field.expiresAtMs), field.name))
    }
    this.image = this.to.images[collections.shardOf(number)]!
    this.renumber(namespaceAt + 1, number)
    return true
  }

  private awaitCollections(): false {
    this.awaits = 'collections'
    return false
  }

  private renumber(at: number, number: number): void {
    writeNumber(this.cursor.block, at, this.image.revision)
    this.cursor.block.writeUInt32BE(number * this.to.sources + this.to.position, at + 8)
    this.rewrite(noRows)
  }

  /** Overwrites the start of the cursor's value, and computes the row's checksum again. */
  private rewrite(value: Bytes): void {
    const { block, keyAt, keyEnd, valueAt, end } = this.cursor
    block.set(value, valueAt)
    block.writeUInt32LE(
      crc32Part(block, valueAt, end, crc32Part(block, keyAt, keyEnd, keyEnd - keyAt)),
      keyEnd,
    )
  }
}

function skip({ name, database }: RowCursor, image: KeyImage, why: string): false {
  image.skipped.push({
    what: `key ${quote(name)}${database === 0 ? '' : ` in database ${database}`}`,
    why,
    isKey: true,
  })
  return false
}

const isKeyName = ({ length }: Bytes) => length > 0 && length <= limits.keyBytesMax
