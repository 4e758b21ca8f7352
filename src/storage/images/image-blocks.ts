/**
 * The parts of an image that hold rows (keyspace/rows/image.ts). Each is a sequence of blocks:
 *
 *     length u32, little-endian | packed rows (state/row-codec.ts)
 */
import { crc32 } from '@node-rs/crc32'
import { RoundhouseError } from '../../base/errors.ts'
import { type Bytes, bufferOf } from '../../base/lib/bytes.ts'
import { crc32Combined, crc32Short } from '../../base/lib/crc.ts'
import { disposable } from '../../base/lib/disposable.ts'
import { type Image, imageParts, namespaceAt } from '../../core/keyspace/rows/image.ts'
import { prefixes, writeNumber } from '../../core/keyspace/rows/rows.ts'
import type { Disk, File } from '../log/ports.ts'
import { headBytes } from '../state/row-codec.ts'

const lengthBytes = 4
/** Where a key's header has its revision (keyspace/rows/rows.ts). */
const revisionAt = 2
export const headerBytesMin = revisionAt + 8
const headerCode = prefixes.header.charCodeAt(0)

export const imagesDirectory = 'images'
export const imageDirectory = (id: string) => `${imagesDirectory}/${id}`

/** Where the image's record files are linked as logs, with their indexes. No part has a capital letter in its name. */
export const checkedLogs = ({ id }: Image) => `${imageDirectory(id)}/Logs`

export function blockHead(block: Bytes): Bytes {
  const head = Buffer.alloc(lengthBytes)
  head.writeUInt32LE(block.length)
  return head
}

export function damagedImage({ id }: Image, what: string): RoundhouseError {
  return new RoundhouseError('CORRUPT', { where: imageDirectory(id), what })
}

/** Yields the sorted blocks, with `revision` in the header of every key. Throws CORRUPT, at the latest after the last one. */
export function* readRows(disk: Disk, image: Image, revision: number): Generator<Bytes> {
  for (const block of readBlocks(disk, image, imageParts.rows)) {
    setRevisions(block, revision)
    yield block
  }
}

export function readPatch(disk: Disk, image: Image): Generator<Bytes> {
  return readBlocks(disk, image, imageParts.patch)
}

function* readBlocks(disk: Disk, image: Image, name: string): Generator<Bytes> {
  const part = image.parts.find(each => each.name === name)
  if (part === undefined) return
  const path = `${imageDirectory(image.id)}/${name}`
  if (!disk.exists(path)) throw damagedImage(image, `${name} is missing`)
  const file = disk.open(path)
  try {
    let crc = 0
    for (let at = 0; at < part.bytes; ) {
      const head = readWhole(file, at, lengthBytes, part.bytes)
      const block = head && readWhole(file, at + lengthBytes, head.readUInt32LE(0), part.bytes)
      if (head === null || block === null) throw damagedImage(image, `${name} has a truncated block at ${at}`)
      crc = crc32(block, crc32(head, crc))
      at += lengthBytes + block.length
      yield block
    }
    if (crc !== part.crc) throw damagedImage(image, `checksum mismatch in ${name}`)
  } finally {
    file.close()
  }
}

function readWhole(file: File, position: number, length: number, end: number): Buffer | null {
  const bytes = position + length > end ? null : file.read(position, length)
  return bytes?.length === length ? disposable(bufferOf(bytes)) : null
}

/**
 * Adjusts each checksum by the difference that the new revision makes, which a CRC allows. That is faster than computing it
 * again, and a damaged row stays recognizable. A row with invalid lengths is left for the caller to report.
 */
function setRevisions(block: Bytes, revision: number): void {
  const view = new DataView(block.buffer, block.byteOffset, block.length)
  const wanted = new Uint8Array(8)
  writeNumber(wanted, 0, revision)
  const wantedCrc = crc32(wanted)
  for (let at = 0; at + headBytes <= block.length; ) {
    const keyAt = at + headBytes
    const keyEnd = keyAt + view.getUint32(at, true)
    const from = keyEnd + 4 + revisionAt
    at = keyEnd + 4 + view.getUint32(at + 4, true)
    if (at > block.length || from + 8 > at || block[namespaceAt(block, keyAt)] !== headerCode) continue
    const difference = crc32Short(block, from, from + 8) ^ wantedCrc
    view.setUint32(keyEnd, crc32Combined(difference, view.getUint32(keyEnd, true), at - from - 8), true)
    for (let i = 0; i < 8; i++) block[from + i] = wanted[i]!
  }
}
