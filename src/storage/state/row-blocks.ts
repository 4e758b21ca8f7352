/**
 * Moves packed rows (row-codec.ts) between blocks and LMDB without creating a string or an object for each.
 *
 * lmdb-js passes keys and values through a database's encoders, in buffers that it reuses. These encoders copy the bytes directly
 * to or from the block.
 */
import type { DatabaseOptions } from 'lmdb'
import { type Bytes, toLatin1 } from '../../lib/bytes.ts'
import { crc32OfView } from '../../lib/crc.ts'
import { checksumBytes, type Root } from './lmdb-env.ts'
import { ReadAhead } from './read-ahead.ts'
import { headBytes, keyBytesMax, type RowDigest } from './row-codec.ts'
import { blockBytes } from './snapshot-format.ts'

type Transaction = ReturnType<Root['useReadTransaction']>
type Fail = (what: string) => Error

/** Whether the row's `checksum` is the `rowChecksum` of its key and value. */
function isIntact(block: DataView, keyAt: number, keyEnd: number, end: number, checksum: number): boolean {
  const ofKey = crc32OfView(block, keyAt, keyEnd, keyEnd - keyAt)
  return crc32OfView(block, keyEnd + checksumBytes, end, ofKey) === checksum
}

function viewOf(bytes: Bytes): DataView {
  return new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
}

/** Reads a database in key order. */
export class BlockReader {
  private readonly rows: ReturnType<Root['openDB']>
  private readonly ahead: ReadAhead
  private block = new Uint8Array(2 * blockBytes)
  private view = viewOf(this.block)
  /** The row that is being read starts at `length`. */
  private length = 0
  private keyEnd = 0
  private end = 0

  /** Opening a database ends the thread's read transaction. */
  constructor(root: Root, name: string) {
    const keyEncoder = {
      // The only key that is written is the start of the range, which precedes all rows.
      writeKey: (_: unknown, target: Buffer, at: number) => target.writeUInt8(0, at),
      readKey: (source: Buffer, from: number, to: number) => this.takeKey(source, from, to),
    }
    const encoder = {
      encode: () => null,
      decode: (source: Bytes, size: number) => this.takeValue(source, size),
    }
    this.rows = root.openDB(name, { keyEncoder, encoder, cache: false } as DatabaseOptions)
    this.ahead = new ReadAhead(root, name)
  }

  /** Verifies each row, adds it to `digest`, and passes blocks of whole rows to `visit`. They are valid only during the call. */
  read(
    transaction: Transaction,
    salt: number,
    digest: RowDigest,
    fail: Fail,
    visit: (block: Bytes) => void,
  ): void {
    this.ahead.scan('')
    for (const _ of this.rows.getRange({ start: 0, transaction })) {
      const { view, length, keyEnd, end } = this
      const keyAt = length + headBytes
      const isWellFormed = keyEnd - keyAt <= keyBytesMax && end - keyEnd >= checksumBytes
      const checksum = isWellFormed ? (view.getUint32(keyEnd, true) ^ salt) >>> 0 : 0
      if (!isWellFormed || !isIntact(view, keyAt, keyEnd, end, checksum)) {
        const key = Buffer.from(this.block.subarray(keyAt, Math.min(keyEnd, keyAt + 64))).toString('latin1')
        throw fail(`row ${JSON.stringify(keyEnd - keyAt > 64 ? `${key}…` : key)}`)
      }
      view.setUint32(length, keyEnd - keyAt, true)
      view.setUint32(length + 4, end - keyEnd - checksumBytes, true)
      view.setUint32(keyEnd, checksum, true)
      digest.add(checksum)
      this.length = end < blockBytes ? end : 0
      if (end < blockBytes) continue
      this.ahead.scan(toLatin1(this.block.subarray(keyAt, keyEnd)))
      visit(this.block.subarray(0, end))
    }
    if (this.length > 0) visit(this.block.subarray(0, this.length))
  }

  /** A row starts in the first half of the block, and lmdb-js rejects a key of more than 20,000 bytes, so the key fits. */
  private takeKey(source: Bytes, from: number, to: number): number {
    const { block } = this
    let at = this.length + headBytes
    for (let i = from; i < to; i++) block[at++] = source[i]!
    this.keyEnd = at
    return 0
  }

  private takeValue(source: Bytes, size: number): void {
    this.end = this.keyEnd + size
    if (this.end > this.block.length) {
      const grown = new Uint8Array(this.end)
      grown.set(this.block)
      this.block = grown
      this.view = viewOf(grown)
    }
    this.block.set(new Uint8Array(source.buffer, source.byteOffset, size), this.keyEnd)
  }
}

const appending = { append: true }

/** Loads blocks whose rows are in key order into a new database. Create and use it in a write transaction. */
export class BlockAppender {
  private readonly rows: ReturnType<Root['openDB']>
  private block: Bytes = new Uint8Array(0)
  private keyAt = 0
  private keyEnd = 0

  constructor(root: Root, name: string) {
    const keyEncoder = {
      writeKey: (_: unknown, target: Buffer, at: number) => this.putKey(target, at),
      readKey: () => 0,
    }
    this.rows = root.openDB(name, { encoding: 'binary', keyEncoder, cache: false } as DatabaseOptions)
  }

  /** Verifies each row and adds it to `digest`. Salts the checksums in `block`, which cannot be used afterward. */
  append(block: Bytes, salt: number, digest: RowDigest, fail: Fail): void {
    const view = viewOf(block)
    // lmdb-js writes the range [start, end) of a value that has these fields, so a row needs no view of its own.
    const value = Object.assign(new Uint8Array(block.buffer), { start: 0, end: 0 })
    this.block = block
    for (let at = 0; at < block.length; ) {
      const keyAt = at + headBytes
      if (keyAt > block.length) throw fail('truncated row')
      const keyEnd = keyAt + view.getUint32(at, true)
      // This also rejects a tombstone, whose value length is 2^32 - 1.
      at = keyEnd + checksumBytes + view.getUint32(at + 4, true)
      if (keyEnd === keyAt || keyEnd - keyAt > keyBytesMax || at > block.length)
        throw fail('invalid row length')
      const checksum = view.getUint32(keyEnd, true)
      if (!isIntact(view, keyAt, keyEnd, at, checksum)) throw fail('row checksum mismatch')
      view.setUint32(keyEnd, checksum ^ salt, true)
      this.keyAt = keyAt
      this.keyEnd = keyEnd
      value.start = block.byteOffset + keyEnd
      value.end = block.byteOffset + at
      // The declared result is void, but it says whether the row was written.
      const isWritten: unknown = this.rows.putSync(0, value, appending)
      if (isWritten !== true) throw fail('rows are out of order')
      digest.add(checksum)
    }
  }

  private putKey(target: Bytes, position: number): number {
    const { block, keyEnd } = this
    let at = position
    for (let i = this.keyAt; i < keyEnd; i++) target[at++] = block[i]!
    return at
  }
}
