import { crc32 } from '@node-rs/crc32'
import { RoundhouseError } from '../../base/errors.ts'
import { type Bytes, bufferOf } from '../../base/lib/bytes.ts'
import { crc32Combined, rowChecksum } from '../../base/lib/crc.ts'
import type { ImageStore, ImageUpload } from '../../cluster/shard/ports.ts'
import { databaseMax } from '../../core/keyspace/rows/database-rows.ts'
import {
  addToDigest,
  databaseAt,
  type Image,
  type ImageKind,
  imageParts,
  isGenerationCode,
  isImageRow,
  namespaceAt,
} from '../../core/keyspace/rows/image.ts'
import { generationAt, hasRowsAt, isPackedAt, prefixes, readNumber } from '../../core/keyspace/rows/rows.ts'
import { soundHeader } from '../../core/keyspace/rows/sound-header.ts'
import { decodePartition, partitionIdOf } from '../../core/keyspace/streams/partitions.ts'
import { parseRecordPartName } from '../records/record-logs.ts'
import { headBytes, keyBytesMax, packedChecksum, unpackRows } from '../state/row-codec.ts'
import { blockHead, headerBytesMin } from './image-blocks.ts'
import { describePartitions, type PartitionRows } from './image-partitions.ts'

/** Rejects with CORRUPT unless the image's files have all records of these partitions. */
export type CheckRecords = (image: Image, partitions: PartitionRows) => Promise<void>

const headerCode = prefixes.header.charCodeAt(0)
const partitionCode = prefixes.partition.charCodeAt(0)

/**
 * Stores an image that a client sends, and checks everything that loading it depends on. After its entry is committed, a
 * replica could not reject the image anymore, but only halt.
 */
export class CheckedUpload implements ImageUpload {
  private readonly id: string
  private readonly store: ImageStore
  private readonly checkRecords: CheckRecords
  private readonly parts = new Map<string, { name: string; bytes: number; crc: number }>()
  /** By database; -1 for one without rows. */
  private readonly keys = new Float64Array(databaseMax + 1).fill(-1)
  private readonly partitions = new Map<string, Bytes>()
  private hasOtherPatches = false
  private readonly digest = { rows: 0, checksum: 0 }
  /** The revision of all generations in the rows, or NaN if they have several. */
  private birthRevision: number | null = null
  private lastKey: Bytes = new Uint8Array(0)

  constructor(id: string, store: ImageStore, checkRecords: CheckRecords) {
    this.id = id
    this.store = store
    this.checkRecords = checkRecords
  }

  async write(name: string, chunk: Bytes, crc: number): Promise<void> {
    if (crc32(chunk) !== crc) throw corrupt(`checksum mismatch in ${name}`)
    const isBlock = name === imageParts.rows || name === imageParts.patch
    if (name === imageParts.rows) this.checkRows(chunk)
    else if (name === imageParts.patch) this.checkPatch(chunk)
    else if (parseRecordPartName(name) === null) throw corrupt(`unknown part ${JSON.stringify(name)}`)
    const part = this.parts.get(name) ?? { name, bytes: 0, crc: 0 }
    if (this.parts.set(name, part).size > imageParts.countMax)
      throw new RoundhouseError('OVERLOADED', { what: 'files of an image', max: imageParts.countMax })
    const head = isBlock ? blockHead(chunk) : new Uint8Array(0)
    await this.store.write(this.id, name, part.bytes, [head, chunk])
    part.crc = crc32Combined(crc32(head, part.crc), crc, chunk.length)
    part.bytes += head.length + chunk.length
  }

  async finish(revision: number, kind?: ImageKind): Promise<Image> {
    const partitions = [...this.partitions]
    const described: Image = {
      ...(kind === undefined ? {} : { kind }),
      id: this.id,
      parts: [...this.parts.values()],
      revision,
      keys: [...this.keys.entries()].filter(([, count]) => count >= 0),
      streams: [...new Set(partitions.map(([row]) => partitionIdOf(row).stream))],
      lastRecordMs: partitions.reduce((ms, [, value]) => Math.max(ms, decodePartition(value).timestampMs), 0),
    }
    const image =
      kind === 'partitions'
        ? this.ofPartitions(described, partitions)
        : kind === 'keys'
          ? this.ofKeys(described)
          : described
    await this.store.seal(this.id)
    if (partitions.length > 0) await this.checkRecords(image, partitions)
    return image
  }

  private ofKeys(image: Image): Image {
    if (this.partitions.size > 0 || image.parts.some(({ name }) => parseRecordPartName(name) !== null))
      throw corrupt('it has more than keys')
    if ((this.birthRevision ?? image.revision) !== image.revision)
      throw corrupt('it has a collection that is not of its revision')
    return { ...image, digest: this.digest }
  }

  private ofPartitions(image: Image, partitions: PartitionRows): Image {
    if (this.parts.has(imageParts.rows) || this.hasOtherPatches) throw corrupt('it has more than partitions')
    return { ...image, keys: [], partitions: describePartitions(partitions, image.parts) }
  }

  /** Creates no string or object for a row, except for a packed collection. */
  private checkRows(block: Bytes): void {
    const view = new DataView(block.buffer, block.byteOffset, block.length)
    let last = this.lastKey
    let lastAt = 0
    let lastEnd = last.length
    for (let at = 0; at < block.length; ) {
      const keyAt = at + headBytes
      if (keyAt > block.length) throw corrupt('truncated row')
      const keyEnd = keyAt + view.getUint32(at, true)
      const valueAt = keyEnd + 4
      at = valueAt + view.getUint32(at + 4, true)
      if (keyEnd - keyAt > keyBytesMax || at > block.length) throw corrupt('invalid row length')
      const checksum = packedChecksum(view, keyAt, keyEnd, at)
      if (checksum !== view.getUint32(keyEnd, true)) throw corrupt('row checksum mismatch')
      if (!precedes(last, lastAt, lastEnd, block, keyAt, keyEnd)) throw corrupt('rows are out of order')
      const codeAt = namespaceAt(block, keyAt)
      const code = block[codeAt]!
      if (!isImageRow(block, keyAt, keyEnd) || code === partitionCode) throw misplaced(block, keyAt, keyEnd)
      if (code === headerCode && at - valueAt < headerBytesMin) throw corrupt('truncated header of a key')
      this.count(databaseAt(block, keyAt), code === headerCode ? 1 : 0)
      addToDigest(this.digest, checksum)
      if (
        code === headerCode &&
        isPackedAt(block, valueAt) &&
        soundHeader(block.subarray(valueAt, at)) === null
      )
        throw corrupt('invalid packed collection')
      const isCollection = code === headerCode && hasRowsAt(block, valueAt)
      if (isCollection || isGenerationCode[code]) {
        const revision = readNumber(block, isCollection ? generationAt(block, valueAt) : codeAt + 1)
        this.birthRevision = (this.birthRevision ?? revision) === revision ? revision : Number.NaN
      }
      last = block
      lastAt = keyAt
      lastEnd = keyEnd
    }
    this.lastKey = Uint8Array.from(last.subarray(lastAt, lastEnd))
  }

  /** A header is not allowed here, because it would be neither counted nor given a revision. */
  private checkPatch(block: Bytes): void {
    for (const { key, value, checksum, deleted } of unpackRows(block, corrupt)) {
      const name = Buffer.from(key, 'latin1')
      if (!isImageRow(name, 0, name.length) || name[namespaceAt(name, 0)] === headerCode)
        throw misplaced(name, 0, name.length)
      if (!deleted && rowChecksum(key, value) !== checksum) throw corrupt('row checksum mismatch')
      this.count(databaseAt(name, 0), 0)
      this.hasOtherPatches ||= name[0] !== partitionCode
      if (name[0] !== partitionCode) continue
      if (deleted) this.partitions.delete(key)
      else this.partitions.set(key, Uint8Array.from(value))
    }
  }

  private count(database: number, keys: number): void {
    this.keys[database] = Math.max(0, this.keys[database]!) + keys
  }
}

function precedes(a: Bytes, aAt: number, aEnd: number, b: Bytes, bAt: number, bEnd: number): boolean {
  const shared = Math.min(aEnd - aAt, bEnd - bAt)
  for (let i = 0; i < shared; i++) if (a[aAt + i] !== b[bAt + i]) return a[aAt + i]! < b[bAt + i]!
  return aEnd - aAt < bEnd - bAt
}

function corrupt(what: string): RoundhouseError {
  return new RoundhouseError('CORRUPT', { where: 'the upload of a restore', what })
}

function misplaced(bytes: Bytes, keyAt: number, keyEnd: number): RoundhouseError {
  const key = bufferOf(bytes).toString('latin1', keyAt, Math.min(keyEnd, keyAt + 64))
  return corrupt(`the row ${JSON.stringify(key)} does not belong there`)
}
