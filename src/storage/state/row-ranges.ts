/**
 * Reads ranges of checkpointed rows in chunks, so that no cursor of LMDB is open while the caller runs.
 *
 * lmdb-js passes each key and value to a database's decoders, in buffers that it reuses. These decoders copy both to transient
 * memory, and return nothing.
 */
import type { DatabaseOptions } from 'lmdb'
import {
  type Bytes,
  copyWords,
  emptyBytes,
  latin1Of,
  viewOf,
  wordsBytesMax,
  writeLatin1,
} from '../../base/lib/bytes.ts'
import { reserve, transient } from '../../base/lib/transient.ts'
import { Cursor, Row } from '../../core/keyspace/rows/cursor.ts'
import { corruptRow, type Root, type Rows, rowSalt, rowsName } from './lmdb/lmdb-env.ts'
import { checksumBytes, keyBytesMax, packedChecksum } from './row-codec.ts'

/** The size of a range's first chunk. Most ranges are short, so chunks start small and grow to the limits below. */
const rangeRowsFirst = 16
const rangeRowsMax = 512
export const rangeBytesMax = 256 * 1024

/** One edition of a replica's rows. Only `getBinaryFast` returns values, and only this file can read ranges. */
export interface Handle {
  readonly rows: Rows
  readonly replica: number
  readonly edition: number
  readonly salt: number
}

/** The row that was decoded last. Its key is followed by its stored value, which starts with the checksum. */
const decoded = { slab: transient, keyAt: 0, keyEnd: 0, end: 0 }

/** A view of a buffer that lmdb-js reuses. It has one buffer for keys and one for values, which it replaces only for a larger value. */
class Borrowed {
  private bytes = emptyBytes
  private view = viewOf(emptyBytes)

  viewOf(bytes: Bytes): DataView {
    if (bytes !== this.bytes) {
      this.bytes = bytes
      // The `length` of such a buffer is that of its current value.
      this.view = new DataView(bytes.buffer, bytes.byteOffset)
    }
    return this.view
  }
}

const [keys, values] = [new Borrowed(), new Borrowed()]
const key = { view: viewOf(emptyBytes), from: 0, to: 0 }

function readKey(source: Bytes, from: number, to: number): number {
  key.view = keys.viewOf(source)
  key.from = from
  key.to = to
  return 0
}

function decode(source: Bytes, size: number): void {
  const keyAt = reserve(key.to - key.from + size)
  const keyEnd = copyWords(key.view, key.from, key.to, transient.view, keyAt)
  if (size <= wordsBytesMax) copyWords(values.viewOf(source), 0, size, transient.view, keyEnd)
  else transient.bytes.set(new Uint8Array(source.buffer, source.byteOffset, size), keyEnd)
  decoded.slab = transient
  decoded.keyAt = keyAt
  decoded.keyEnd = keyEnd
  decoded.end = keyEnd + size
}

const decodedKey = () => latin1Of(decoded.slab.bytes, decoded.keyAt, decoded.keyEnd)

const handleOptions = {
  keyEncoder: { writeKey: writeLatin1, readKey },
  encoder: { encode: () => null, decode },
  cache: false,
} as DatabaseOptions

/** Opens or creates the database, like `openRows`. */
export function openHandle(root: Root, replica: number, edition: number): Handle {
  const rows = root.openDB<Bytes, string>(rowsName(replica, edition), handleOptions)
  return { rows, replica, edition, salt: rowSalt(replica, edition) }
}

function isDecodedIntact(salt: number): boolean {
  const { slab, keyAt, keyEnd, end } = decoded
  if (end - keyEnd < checksumBytes || keyEnd - keyAt > keyBytesMax) return false
  return packedChecksum(slab.view, keyAt, keyEnd, end) === (slab.view.getUint32(keyEnd, true) ^ salt) >>> 0
}

/** See `StateBase.lastBefore`. Throws the errors of LMDB. */
export function lastBefore({ rows, salt }: Handle, end: string): string {
  // The key of a corrupt row cannot be trusted. Only a reader of this row gets the error.
  for (const _ of rows.getRange({ start: end, end: '\x00', inclusiveEnd: true, reverse: true }))
    if (decodedKey() < end) return isDecodedIntact(salt) ? decodedKey() : end
  return ''
}

/**
 * Wraps the read of a chunk, and must call `read` once. `read` reads up to `rowsMax` rows of [start, end), and throws CORRUPT and LMDB's
 * errors.
 */
export type AroundChunk = (start: string, end: string, rowsMax: number, read: () => void) => void

export class ChunkCursor extends Cursor {
  private readonly row = new Row()
  private readonly handle: Handle
  private readonly around: AroundChunk
  private readonly end: string
  /** Where the next chunk starts. */
  private start: string
  private rowsMax = rangeRowsFirst
  /** For each row of the chunk: its bytes, and the start of its key, the end of its key and the end of its value. */
  private readonly sources: Bytes[] = [emptyBytes]
  private readonly bounds: number[] = []
  private count = 0
  private index = 0

  constructor(handle: Handle, from: string, to: string, around: AroundChunk) {
    super()
    this.handle = handle
    this.around = around
    this.start = from.length > keyBytesMax ? `${from.slice(0, keyBytesMax)}\x00` : from || '\x00'
    this.end = to.length > keyBytesMax ? `${to.slice(0, keyBytesMax)}\x00` : to
  }

  override willRead(rows: number): void {
    this.rowsMax = Math.min(rows, rangeRowsMax)
  }

  next(): Row | null {
    if (this.index === this.count && this.start < this.end)
      this.around(this.start, this.end, this.rowsMax, () => this.readChunk())
    if (this.index === this.count) return null
    const { row, bounds } = this
    const bytes = this.sources[this.index]!
    const at = 3 * this.index++
    row.setKey(bytes, bounds[at]!, bounds[at + 1]!)
    row.setValue(bytes, bounds[at + 1]! + checksumBytes, bounds[at + 2]!)
    return row
  }

  private readChunk(): void {
    const { handle, sources, bounds, start, end, rowsMax } = this
    let count = 0
    let bytes = 0
    let next = end
    for (const _ of handle.rows.getRange({ start, end })) {
      const { slab, keyAt, keyEnd, end: valueEnd } = decoded
      if (!isDecodedIntact(handle.salt)) throw corruptRow(handle.replica, decodedKey())
      sources[count] = slab.bytes
      bounds[3 * count] = keyAt
      bounds[3 * count + 1] = keyEnd
      bounds[3 * count + 2] = valueEnd
      bytes += valueEnd - keyEnd
      if (++count < rowsMax && bytes < rangeBytesMax) continue
      next = `${decodedKey()}\x00`
      // Leaving the loop closes LMDB's cursor.
      break
    }
    this.start = next
    this.rowsMax = Math.min(4 * rowsMax, rangeRowsMax)
    this.count = count
    this.index = 0
  }
}
